//! What 0.2.0 adds to the public library. Written by generate.py; never edit it.

#[rustfmt::skip]
mod base;
#[rustfmt::skip]
mod codec;
#[rustfmt::skip]
mod config;
#[rustfmt::skip]
mod control;
#[rustfmt::skip]
mod convert;
#[rustfmt::skip]
mod journal;
#[rustfmt::skip]
mod mail;
#[rustfmt::skip]
mod prep;
#[rustfmt::skip]
mod replica;
#[rustfmt::skip]
mod runtime;
#[rustfmt::skip]
mod session;
#[rustfmt::skip]
mod shard;
#[rustfmt::skip]
mod sim;
#[rustfmt::skip]
mod snapshot;
#[rustfmt::skip]
mod tls;
#[rustfmt::skip]
mod tree;
#[rustfmt::skip]
mod zab;
