//! What 0.4.0 adds to the public library. Written by generate.py; never edit it.

#[rustfmt::skip]
mod client;
#[rustfmt::skip]
mod testing;
