//! Of `ringkeeper::codec`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::codec::reply::data_and_stat as _;
const _: () = { fn f(a0: &mut Vec<u8>, a1: ringkeeper::base::Xid, a2: ringkeeper::base::Zxid, a3: Option<&[u8]>, a4: &ringkeeper::base::Stat) -> Is<()> { call5(a0, a1, a2, a3, a4, ringkeeper::codec::reply::data_and_stat) } };
use ringkeeper::codec::request::PlainRead as _;
const _: () = { fn f<'a>(it: ringkeeper::codec::request::PlainRead<'a>) { let _: Is<ringkeeper::base::Xid> = of(&raw const it.xid); } };
const _: () = { fn f<'a>(it: ringkeeper::codec::request::PlainRead<'a>) { let _: Is<ringkeeper::codec::opcode::OpCode> = of(&raw const it.op); } };
const _: () = { fn f<'a>(it: ringkeeper::codec::request::PlainRead<'a>) { let _: Is<&'a [u8]> = of(&raw const it.path); } };
const _: () = { fn f<'any>(a0: &[u8]) -> Is<Option<ringkeeper::codec::request::PlainRead<'_>>> { call1(a0, <ringkeeper::codec::request::PlainRead<'any>>::decode) } };
const _: () = { fn f<'a>(it: Is<ringkeeper::codec::request::PlainRead<'a>>) -> Is<impl ?Sized + Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
