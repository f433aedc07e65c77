//! Of `ringkeeper::session`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::session::AwakeClock as _;
const _: () = { fn f(a0: u64, a1: ringkeeper::base::Instant) -> Is<ringkeeper::session::AwakeClock> { call2(a0, a1, <ringkeeper::session::AwakeClock>::new) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::session::AwakeClock) -> Is<ringkeeper::base::Instant> { call1(a0, <ringkeeper::session::AwakeClock>::last) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::session::AwakeClock, a1: ringkeeper::base::Instant) -> Is<ringkeeper::base::Instant> { call2(a0, a1, <ringkeeper::session::AwakeClock>::advance) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::session::AwakeClock) -> Is<ringkeeper::base::Instant> { call1(a0, <ringkeeper::session::AwakeClock>::now) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::session::AwakeClock, a1: ringkeeper::base::Instant) -> Is<ringkeeper::base::Instant> { call2(a0, a1, <ringkeeper::session::AwakeClock>::at) } };
const _: () = { fn f(it: Is<ringkeeper::session::AwakeClock>) -> Is<impl ?Sized + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::session::SessionIds, a1: &mut ringkeeper::base::SplitMix64) -> Is<()> { call2(a0, a1, <ringkeeper::session::SessionIds>::leave_gap) } };
use ringkeeper::session::password as _;
const _: () = { fn f(a0: ringkeeper::base::SessionId) -> Is<[u8; 16]> { call1(a0, ringkeeper::session::password) } };
use ringkeeper::session::password_is as _;
const _: () = { fn f(a0: ringkeeper::base::SessionId, a1: &[u8]) -> Is<bool> { call2(a0, a1, ringkeeper::session::password_is) } };
