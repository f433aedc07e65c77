//! Of `ringkeeper::base`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::base::SplitMix64 as _;
const _: () = { fn f(it: ringkeeper::base::SplitMix64) { let _: Is<u64> = of(&raw const it.0); } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::base::SplitMix64) -> Is<u64> { call1(a0, <ringkeeper::base::SplitMix64>::next_u64) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::base::SplitMix64, a1: u64) -> Is<u64> { call2(a0, a1, <ringkeeper::base::SplitMix64>::below) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::base::SplitMix64, a1: u64) -> Is<bool> { call2(a0, a1, <ringkeeper::base::SplitMix64>::chance) } };
const _: () = { fn f<'a, 'this, T>(a0: &'this mut ringkeeper::base::SplitMix64, a1: &'a [T]) -> Is<&'a T> { call2(a0, a1, <ringkeeper::base::SplitMix64>::pick::<T>) } };
const _: () = { fn f<'this, T>(a0: &'this mut ringkeeper::base::SplitMix64, a1: &mut [T]) -> Is<()> { call2(a0, a1, <ringkeeper::base::SplitMix64>::shuffle::<T>) } };
const _: () = { fn f(it: Is<ringkeeper::base::SplitMix64>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::base::limits::MACHINE_CALLS_MAX as _;
const _: () = { fn f() -> Is<usize> { of(&ringkeeper::base::limits::MACHINE_CALLS_MAX) } };
use ringkeeper::base::limits::MACHINE_CALL_MS as _;
const _: () = { fn f() -> Is<u64> { of(&ringkeeper::base::limits::MACHINE_CALL_MS) } };
use ringkeeper::base::limits::PEER_HANDSHAKE_MS as _;
const _: () = { fn f() -> Is<u64> { of(&ringkeeper::base::limits::PEER_HANDSHAKE_MS) } };
use ringkeeper::base::limits::TLS_HANDSHAKE_BYTES_MAX as _;
const _: () = { fn f() -> Is<usize> { of(&ringkeeper::base::limits::TLS_HANDSHAKE_BYTES_MAX) } };
use ringkeeper::base::limits::TURN_HANDSHAKE_MICROS as _;
const _: () = { fn f() -> Is<u64> { of(&ringkeeper::base::limits::TURN_HANDSHAKE_MICROS) } };
