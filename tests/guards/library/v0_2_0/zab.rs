//! Of `ringkeeper::zab`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f<'this>(a0: &'this mut ringkeeper::zab::Election) -> Is<()> { call1(a0, <ringkeeper::zab::Election>::note_silent_leader) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::zab::Election, a1: std::collections::BTreeSet<ringkeeper::base::ServerId>, a2: ringkeeper::base::Instant, a3: &mut Vec<ringkeeper::zab::ElectionEffect>) -> Is<()> { call4(a0, a1, a2, a3, <ringkeeper::zab::Election>::on_unreachable) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::zab::Leader, a1: ringkeeper::base::ServerId, a2: &[ringkeeper::codec::succession::Home], a3: &mut Vec<ringkeeper::zab::LeaderEffect>) -> Is<()> { call4(a0, a1, a2, a3, <ringkeeper::zab::Leader>::send_session_homes) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::zab::Leader, a1: &std::collections::BTreeSet<ringkeeper::base::ServerId>) -> Is<bool> { call2(a0, a1, <ringkeeper::zab::Leader>::are_all_synced) } };
use ringkeeper::zab::link_to_evict as _;
const _: () = { fn f(a0: impl Iterator<Item = (ringkeeper::base::LinkId, std::net::IpAddr)>, a1: std::net::IpAddr) -> Is<Option<ringkeeper::base::LinkId>> { call2(a0, a1, ringkeeper::zab::link_to_evict) } };
