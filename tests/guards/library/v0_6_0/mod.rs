//! What 0.6.0 adds to the public library. Written by generate.py; never edit it.

#[rustfmt::skip]
mod base;
