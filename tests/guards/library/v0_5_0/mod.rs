//! What 0.5.0 adds to the public library. Written by generate.py; never edit it.

#[rustfmt::skip]
mod client;
