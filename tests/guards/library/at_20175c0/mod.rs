//! The public library of 0.1.0. Written by generate.py; never edit it.

#[rustfmt::skip]
mod admin;
#[rustfmt::skip]
mod base;
#[rustfmt::skip]
mod bench;
#[rustfmt::skip]
mod client;
#[rustfmt::skip]
mod codec;
#[rustfmt::skip]
mod config;
#[rustfmt::skip]
mod console;
#[rustfmt::skip]
mod control;
#[rustfmt::skip]
mod convert;
#[rustfmt::skip]
mod journal;
#[rustfmt::skip]
mod mail;
#[rustfmt::skip]
mod operate;
#[rustfmt::skip]
mod prep;
#[rustfmt::skip]
mod replica;
#[rustfmt::skip]
mod runtime;
#[rustfmt::skip]
mod sasl;
#[rustfmt::skip]
mod session;
#[rustfmt::skip]
mod shard;
#[rustfmt::skip]
mod shell;
#[rustfmt::skip]
mod sim;
#[rustfmt::skip]
mod snapshot;
#[rustfmt::skip]
mod tls;
#[rustfmt::skip]
mod tree;
#[rustfmt::skip]
mod watch;
#[rustfmt::skip]
mod zab;
