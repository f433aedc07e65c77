//! The fields and variants that the notes of 0.4.0 announce under hidden paths, which generate.py does not see.

use crate::exact::*;

const _: () = { fn f(it: ringkeeper::mail::MemberReport) { let _: Is<Vec<ringkeeper::base::ServerId>> = of(&raw const it.foreign_members); } };
const _: () = { fn f(it: ringkeeper::mail::MemberReport) { let _: Is<Vec<(ringkeeper::base::ServerId, u64)>> = of(&raw const it.round_trips_us); } };
const _: () = { fn f(it: ringkeeper::config::Config) { let _: Is<_> = of(&raw const it.server); } };
const _: () = { fn f(it: ringkeeper::replica::Effects) { let _: Is<Option<_>> = of(&raw const it.succession); } };
const _: () = { fn f(it: ringkeeper::replica::Effects) { let _: Is<Option<_>> = of(&raw const it.rewind); } };
const _: () = { fn f(it: ringkeeper::replica::Effects) { let _: Is<Option<_>> = of(&raw const it.room); } };
const _: () = { fn f(it: ringkeeper::sim::Violation) { let _: Is<Vec<ringkeeper::sim::Invariant>> = of(&raw const it.invariants); } };
const _: () = { fn f(it: &ringkeeper::mail::ToShard) { if let ringkeeper::mail::ToShard::MovePending(a0) = it { let _: Is<ringkeeper::base::ConnId> = of(a0); } } };
