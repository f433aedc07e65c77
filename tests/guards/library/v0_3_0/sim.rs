//! Of `ringkeeper::sim`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::sim::Invariant as _;
const _: () = { fn f(it: ringkeeper::sim::Invariant) { let _: Is<u8> = of(&raw const it.0); } };
const _: () = { fn f(it: Is<ringkeeper::sim::Invariant>) -> Is<impl ?Sized + Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::sim::Violation) -> Is<Vec<ringkeeper::sim::Invariant>> { call1(a0, <ringkeeper::sim::Violation>::invariants) } };
