//! Of `ringkeeper::journal`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: &ringkeeper::journal::DiskEffect) { if let ringkeeper::journal::DiskEffect::SetAsideHistory { below: a0, .. } = it { let _: Is<ringkeeper::journal::SegmentId> = of(a0); } } };
use ringkeeper::journal::peek_records as _;
const _: () = { fn f(a0: ringkeeper::journal::SegmentId, a1: &[u8]) -> Is<impl Iterator<Item = &[u8]>> { call2(a0, a1, ringkeeper::journal::peek_records) } };
