//! Of `ringkeeper::shard`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: ringkeeper::shard::ChangeInfo) { let _: Is<u64> = of(&raw const it.bytes); } };
const _: () = { fn f(it: ringkeeper::shard::ClientInfo) { let _: Is<u64> = of(&raw const it.bytes); } };
const _: () = { fn f(it: ringkeeper::shard::Samples) { let _: Is<Vec<u64>> = of(&raw const it.read_bytes); } };
