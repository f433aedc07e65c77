//! Of `ringkeeper::shard`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::shard::Authenticator as _;
const _: () = { fn f(it: &ringkeeper::shard::Authenticator) { if let ringkeeper::shard::Authenticator::DigestMd5 { users: a0, nonces: a1, .. } = it { let _: Is<ringkeeper::sasl::Users> = of(a0); let _: Is<ringkeeper::sasl::Nonces> = of(a1); } } };
const _: () = { fn f(it: &ringkeeper::shard::Authenticator) { if let ringkeeper::shard::Authenticator::Kerberos(a0) = it { let _: Is<ringkeeper::sasl::Principals> = of(a0); } } };
const _: () = { fn f(it: Is<ringkeeper::shard::Authenticator>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::shard::ChangeInfo as _;
const _: () = { fn f(it: ringkeeper::shard::ChangeInfo) { let _: Is<&'static str> = of(&raw const it.operation); } };
const _: () = { fn f(it: ringkeeper::shard::ChangeInfo) { let _: Is<Box<str>> = of(&raw const it.path); } };
const _: () = { fn f(it: ringkeeper::shard::ChangeInfo) { let _: Is<ringkeeper::base::Zxid> = of(&raw const it.zxid); } };
const _: () = { fn f(it: ringkeeper::shard::ChangeInfo) { let _: Is<ringkeeper::tree::AncestorAcls> = of(&raw const it.guards); } };
const _: () = { fn f(it: Is<ringkeeper::shard::ChangeInfo>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::shard::ClientInfo as _;
const _: () = { fn f(it: ringkeeper::shard::ClientInfo) { let _: Is<ringkeeper::mail::ConnReport> = of(&raw const it.conn); } };
const _: () = { fn f(it: ringkeeper::shard::ClientInfo) { let _: Is<ringkeeper::base::AuthIds> = of(&raw const it.ids); } };
const _: () = { fn f(it: ringkeeper::shard::ClientInfo) { let _: Is<usize> = of(&raw const it.watched_paths); } };
const _: () = { fn f(it: ringkeeper::shard::ClientInfo) { let _: Is<usize> = of(&raw const it.ephemerals); } };
const _: () = { fn f(it: Is<ringkeeper::shard::ClientInfo>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: ringkeeper::shard::Login) { let _: Is<ringkeeper::shard::Authenticator> = of(&raw const it.judge); } };
const _: () = { fn f(it: ringkeeper::shard::Samples) { let _: Is<Vec<(Box<str>, ringkeeper::tree::AncestorAcls)>> = of(&raw const it.reads); } };
const _: () = { fn f(it: ringkeeper::shard::Samples) { let _: Is<Vec<ringkeeper::shard::ChangeInfo>> = of(&raw const it.changes); } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::shard::Shard, a1: u32) -> Is<(Vec<ringkeeper::shard::ClientInfo>, Option<u32>)> { call2(a0, a1, <ringkeeper::shard::Shard>::show_clients) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::shard::Shard, a1: u32, a2: impl Fn(&str, ringkeeper::watch::Mode) -> bool) -> Is<(Vec<ringkeeper::shard::WatchInfo>, Option<u32>)> { call3(a0, a1, a2, <ringkeeper::shard::Shard>::show_watches) } };
const _: () = { fn f(it: Is<ringkeeper::shard::Shard>) -> Is<impl ?Sized + Send + Unpin + std::panic::UnwindSafe> { it } };
use ringkeeper::shard::WatchInfo as _;
const _: () = { fn f(it: ringkeeper::shard::WatchInfo) { let _: Is<ringkeeper::base::SessionId> = of(&raw const it.session); } };
const _: () = { fn f(it: ringkeeper::shard::WatchInfo) { let _: Is<std::net::SocketAddr> = of(&raw const it.peer); } };
const _: () = { fn f(it: ringkeeper::shard::WatchInfo) { let _: Is<ringkeeper::watch::Mode> = of(&raw const it.mode); } };
const _: () = { fn f(it: Is<ringkeeper::shard::WatchInfo>) -> Is<impl ?Sized + Clone + Copy + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
