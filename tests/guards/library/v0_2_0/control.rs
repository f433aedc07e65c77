//! Of `ringkeeper::control`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::control::CallSender as _;
const _: () = { fn f<M, E>(it: Is<ringkeeper::control::CallSender<M, E>>) -> Is<Box<dyn Fn(ringkeeper::control::MachineCall<M, E>) + Send + Sync>> { it } };
use ringkeeper::control::HttpListener as _;
const _: () = { fn f(it: ringkeeper::control::HttpListener) { let _: Is<std::net::TcpListener> = of(&raw const it.listener); } };
const _: () = { fn f(it: ringkeeper::control::HttpListener) { let _: Is<ringkeeper::control::Purpose> = of(&raw const it.purpose); } };
const _: () = { fn f(it: ringkeeper::control::HttpListener) { let _: Is<bool> = of(&raw const it.speaks_plain); } };
const _: () = { fn f(it: ringkeeper::control::HttpListener) { let _: Is<Option<ringkeeper::control::Keys>> = of(&raw const it.keys); } };
const _: () = { fn f(it: Is<ringkeeper::control::HttpListener>) -> Is<impl ?Sized + Send + Sync + Unpin> { it } };
use ringkeeper::control::MachineCall as _;
const _: () = { fn f<M, E>(it: Is<ringkeeper::control::MachineCall<M, E>>) -> Is<Box<dyn FnOnce(&mut M, ringkeeper::base::Now, &mut E) + Send>> { it } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::control::Machines, a1: ringkeeper::control::CallSender<ringkeeper::replica::Replica, ringkeeper::replica::Effects>, a2: Vec<ringkeeper::control::CallSender<ringkeeper::shard::Shard, ringkeeper::shard::Effects>>) -> Is<()> { call3(a0, a1, a2, <ringkeeper::control::Machines>::connect) } };
use ringkeeper::control::connection_to_evict as _;
const _: () = { fn f(a0: &[std::net::IpAddr]) -> Is<usize> { call1(a0, ringkeeper::control::connection_to_evict) } };
const _: () = { fn f(a0: Vec<ringkeeper::control::HttpListener>, a1: ringkeeper::control::Machines, a2: &ringkeeper::config::Config, a3: ringkeeper::tree::auth::AuthRules, a4: impl Fn(&ringkeeper::control::Control) -> axum::Router) -> Is<std::io::Result<()>> { call5(a0, a1, a2, a3, a4, ringkeeper::control::start) } };
