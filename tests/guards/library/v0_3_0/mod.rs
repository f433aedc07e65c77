//! What 0.3.0 adds to the public library. Written by generate.py; never edit it.

#[rustfmt::skip]
mod base;
#[rustfmt::skip]
mod config;
#[rustfmt::skip]
mod mail;
#[rustfmt::skip]
mod shard;
#[rustfmt::skip]
mod sim;
