//! Of `ringkeeper::runtime`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f<'this>(a0: &'this mut ringkeeper::runtime::Host, a1: ringkeeper::runtime::TlsMode, a2: u16) -> Is<()> { call3(a0, a1, a2, <ringkeeper::runtime::Host>::set_port) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::runtime::Host, a1: &ringkeeper::runtime::IoBackend) -> Is<()> { call2(a0, a1, <ringkeeper::runtime::Host>::set_ways) } };
use ringkeeper::runtime::IoBackend as _;
const _: () = { fn f(it: ringkeeper::runtime::IoBackend) { let _: Is<&'static str> = of(&raw const it.engine); } };
const _: () = { fn f(it: ringkeeper::runtime::IoBackend) { let _: Is<&'static str> = of(&raw const it.host); } };
const _: () = { fn f(it: ringkeeper::runtime::IoBackend) { let _: Is<Option<String>> = of(&raw const it.missing); } };
const _: () = { fn f(a0: ringkeeper::config::EnginePreference, a1: &'static str) -> Is<std::result::Result<(impl Sized, ringkeeper::runtime::IoBackend), String>> { call2(a0, a1, <ringkeeper::runtime::IoBackend>::open) } };
const _: () = { fn f(a0: ringkeeper::config::EnginePreference) -> Is<std::result::Result<ringkeeper::runtime::IoBackend, String>> { call1(a0, <ringkeeper::runtime::IoBackend>::probe) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::runtime::IoBackend) -> Is<Option<String>> { call1(a0, <ringkeeper::runtime::IoBackend>::advice) } };
const _: () = { fn f(it: Is<ringkeeper::runtime::IoBackend>) -> Is<impl ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: ringkeeper::runtime::Setup) { let _: Is<Vec<(std::net::SocketAddr, ringkeeper::runtime::TlsMode)>> = of(&raw const it.listen); } };
const _: () = { fn f(it: ringkeeper::runtime::Setup) { let _: Is<ringkeeper::config::EnginePreference> = of(&raw const it.engine); } };
use ringkeeper::runtime::TlsMode as _;
const _: () = { fn f(it: &ringkeeper::runtime::TlsMode) { if let ringkeeper::runtime::TlsMode::Plain = it { } } };
const _: () = { fn f(it: &ringkeeper::runtime::TlsMode) { if let ringkeeper::runtime::TlsMode::Tls = it { } } };
const _: () = { fn f(it: &ringkeeper::runtime::TlsMode) { if let ringkeeper::runtime::TlsMode::Either = it { } } };
const _: () = { fn f(it: Is<ringkeeper::runtime::TlsMode>) -> Is<impl ?Sized + Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::runtime::run_server as _;
const _: () = { fn f(a0: &ringkeeper::config::Config, a1: &ringkeeper::config::Placement, a2: ringkeeper::runtime::Source) -> Is<std::result::Result<(), ringkeeper::runtime::ServeError>> { call3(a0, a1, a2, ringkeeper::runtime::run_server) } };
const _: () = { fn f<S: ringkeeper::runtime::ShardMachine, R: ringkeeper::runtime::ReplicaMachine>(a0: ringkeeper::runtime::Setup, a1: impl FnOnce(&ringkeeper::runtime::DataDirs, ringkeeper::base::Now) -> std::result::Result<ringkeeper::runtime::Booted<S, R>, ringkeeper::runtime::ServeError>, a2: impl FnOnce(ringkeeper::control::CallSender<R, ringkeeper::replica::Effects>, Vec<ringkeeper::control::CallSender<S, ringkeeper::shard::Effects>>), a3: impl FnOnce(&[(std::net::SocketAddr, ringkeeper::runtime::TlsMode)], &ringkeeper::runtime::IoBackend)) -> Is<std::result::Result<(), ringkeeper::runtime::ServeError>> { call4(a0, a1, a2, a3, ringkeeper::runtime::serve::<S, R>) } };
