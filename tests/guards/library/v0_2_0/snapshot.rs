//! Of `ringkeeper::snapshot`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: ringkeeper::snapshot::Frozen) { let _: Is<ringkeeper::tree::TreeImage> = of(&raw const it.znodes); } };
const _: () = { fn f(a0: ringkeeper::tree::OwnerRules, a1: usize) -> Is<ringkeeper::snapshot::StreamReader> { call2(a0, a1, <ringkeeper::snapshot::StreamReader>::new) } };
const _: () = { fn f(a0: ringkeeper::tree::OwnerRules, a1: usize) -> Is<ringkeeper::snapshot::StreamReader> { call2(a0, a1, <ringkeeper::snapshot::StreamReader>::within_file) } };
const _: () = { fn f(a0: impl std::io::Read, a1: ringkeeper::tree::OwnerRules, a2: usize) -> Is<std::result::Result<ringkeeper::snapshot::Loaded, ringkeeper::snapshot::SnapshotError>> { call3(a0, a1, a2, ringkeeper::snapshot::load) } };
