//! Of `ringkeeper::sim`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::sim as _;
use ringkeeper::sim::Options as _;
const _: () = { fn f(it: ringkeeper::sim::Options) { let _: Is<u64> = of(&raw const it.seed); } };
const _: () = { fn f(it: ringkeeper::sim::Options) { let _: Is<Option<_>> = of(&raw const it.sabotage); } };
const _: () = { fn f(it: ringkeeper::sim::Options) { let _: Is<bool> = of(&raw const it.trace); } };
const _: () = { fn f(it: Is<ringkeeper::sim::Options>) -> Is<impl ?Sized + Clone + Copy + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::sim::Sabotage as _;
use ringkeeper::sim::Summary as _;
use ringkeeper::sim::Violation as _;
const _: () = { fn f(it: ringkeeper::sim::Violation) { let _: Is<&'static str> = of(&raw const it.test); } };
const _: () = { fn f(it: ringkeeper::sim::Violation) { let _: Is<u64> = of(&raw const it.seed); } };
const _: () = { fn f(it: ringkeeper::sim::Violation) { let _: Is<u64> = of(&raw const it.step); } };
const _: () = { fn f(it: ringkeeper::sim::Violation) { let _: Is<String> = of(&raw const it.what); } };
const _: () = { fn f(it: ringkeeper::sim::Violation) { let _: Is<Vec<String>> = of(&raw const it.trace); } };
const _: () = { fn f(it: Is<ringkeeper::sim::Violation>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::sim::run as _;
use ringkeeper::sim::run_alone as _;
