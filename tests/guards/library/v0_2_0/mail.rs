//! Of `ringkeeper::mail`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: &ringkeeper::mail::Audited) { if let ringkeeper::mail::Audited::Deed(a0) = it { let _: Is<ringkeeper::mail::AuditedWrite> = of(a0); } } };
const _: () = { fn f(it: &ringkeeper::mail::Audited) { if let ringkeeper::mail::Audited::Command { operation: a0, ids: a1, outcome: a2, .. } = it { let _: Is<&'static str> = of(a0); let _: Is<ringkeeper::base::AuthIds> = of(a1); let _: Is<ringkeeper::mail::Outcome> = of(a2); } } };
use ringkeeper::mail::AuditedWrite as _;
const _: () = { fn f(it: ringkeeper::mail::AuditedWrite) { let _: Is<ringkeeper::base::SessionId> = of(&raw const it.session); } };
const _: () = { fn f(it: ringkeeper::mail::AuditedWrite) { let _: Is<ringkeeper::codec::opcode::OpCode> = of(&raw const it.op); } };
const _: () = { fn f(it: ringkeeper::mail::AuditedWrite) { let _: Is<bytes::Bytes> = of(&raw const it.request); } };
const _: () = { fn f(it: ringkeeper::mail::AuditedWrite) { let _: Is<ringkeeper::base::AuthIds> = of(&raw const it.ids); } };
const _: () = { fn f(it: ringkeeper::mail::AuditedWrite) { let _: Is<Option<ringkeeper::base::ErrorCode>> = of(&raw const it.error); } };
const _: () = { fn f(it: ringkeeper::mail::AuditedWrite) { let _: Is<ringkeeper::mail::Body> = of(&raw const it.body); } };
const _: () = { fn f(it: Is<ringkeeper::mail::AuditedWrite>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::mail::Lease as _;
const _: () = { fn f(it: Is<ringkeeper::mail::Lease>) -> Is<impl ?Sized + Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: ringkeeper::mail::MemberReport) { let _: Is<Option<&'static str>> = of(&raw const it.trouble); } };
const _: () = { fn f(it: ringkeeper::mail::MemberReport) { let _: Is<Option<ringkeeper::base::Zxid>> = of(&raw const it.disk_lags_at); } };
const _: () = { fn f(it: ringkeeper::mail::Slow) { let _: Is<ringkeeper::mail::SlowRequestFacts> = of(&raw const it.request); } };
use ringkeeper::mail::SlowRequestFacts as _;
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<ringkeeper::codec::opcode::OpCode> = of(&raw const it.op); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<Option<Box<str>>> = of(&raw const it.path); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<Option<ringkeeper::base::ErrorCode>> = of(&raw const it.error); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<ringkeeper::base::SessionId> = of(&raw const it.session); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<std::net::SocketAddr> = of(&raw const it.peer); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<ringkeeper::base::Zxid> = of(&raw const it.zxid); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<ringkeeper::base::WallMs> = of(&raw const it.wall); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<ringkeeper::base::Instant> = of(&raw const it.arrived); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<ringkeeper::base::Instant> = of(&raw const it.answered); } };
const _: () = { fn f(it: ringkeeper::mail::SlowRequestFacts) { let _: Is<ringkeeper::base::Instant> = of(&raw const it.sent); } };
const _: () = { fn f(it: Is<ringkeeper::mail::SlowRequestFacts>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: &ringkeeper::mail::ToReplica) { if let ringkeeper::mail::ToReplica::TurnedAway(a0) = it { let _: Is<u64> = of(a0); } } };
const _: () = { fn f(it: &ringkeeper::mail::ToReplica) { if let ringkeeper::mail::ToReplica::Slow(a0) = it { let _: Is<Vec<ringkeeper::mail::SlowRequestFacts>> = of(a0); } } };
const _: () = { fn f(it: &ringkeeper::mail::ToReplica) { if let ringkeeper::mail::ToReplica::KeeperWord { origin: a0, word: a1, .. } = it { let _: Is<ringkeeper::base::Origin> = of(a0); let _: Is<[u8; 4]> = of(a1); } } };
const _: () = { fn f(it: &ringkeeper::mail::ToShard) { if let ringkeeper::mail::ToShard::Lease(a0) = it { let _: Is<ringkeeper::mail::Lease> = of(a0); } } };
const _: () = { fn f(it: &ringkeeper::mail::ToShard) { if let ringkeeper::mail::ToShard::Opened { conn: a0, timeout_ms: a1, .. } = it { let _: Is<ringkeeper::base::ConnId> = of(a0); let _: Is<i32> = of(a1); } } };
const _: () = { fn f(it: &ringkeeper::mail::ToShard) { if let ringkeeper::mail::ToShard::KeeperWrites(a0) = it { let _: Is<bool> = of(a0); } } };
