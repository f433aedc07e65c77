//! Of `ringkeeper::sim`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::sim::Options as _;
const _: () = { fn f(it: ringkeeper::sim::Options) { let _: Is<u64> = of(&raw const it.seed); } };
const _: () = { fn f(it: ringkeeper::sim::Options) { let _: Is<Option<_>> = of(&raw const it.sabotage); } };
const _: () = { fn f(it: ringkeeper::sim::Options) { let _: Is<bool> = of(&raw const it.trace); } };
const _: () = { fn f(it: Is<ringkeeper::sim::Options>) -> Is<impl ?Sized + Clone + Copy + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
