//! Of `ringkeeper::prep`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::prep::Prep as _;
const _: () = { fn f<'j>(it: ringkeeper::prep::Prep<'j>) { let _: Is<&'j ringkeeper::tree::Tree> = of(&raw const it.tree); } };
const _: () = { fn f<'j>(it: ringkeeper::prep::Prep<'j>) { let _: Is<&'j ringkeeper::prep::Rules> = of(&raw const it.rules); } };
const _: () = { fn f<'j>(it: ringkeeper::prep::Prep<'j>) { let _: Is<&'j [ringkeeper::base::Id]> = of(&raw const it.ids); } };
const _: () = { fn f<'j>(it: ringkeeper::prep::Prep<'j>) { let _: Is<std::result::Result<(), ringkeeper::base::ErrorCode>> = of(&raw const it.ephemerals); } };
const _: () = { fn f<'any, 'a, 'this>(a0: &'this ringkeeper::prep::Prep<'any>, a1: &ringkeeper::codec::request::Request<'a>) -> Is<Option<std::result::Result<ringkeeper::codec::txn::Txn<'a>, ringkeeper::base::ErrorCode>>> { call2(a0, a1, <ringkeeper::prep::Prep<'any>>::prepare) } };
const _: () = { fn f<'any, 'a, 'this>(a0: &'this ringkeeper::prep::Prep<'any>, a1: &ringkeeper::codec::request::MultiOp<'a>) -> Is<std::result::Result<ringkeeper::codec::txn::Txn<'a>, ringkeeper::base::ErrorCode>> { call2(a0, a1, <ringkeeper::prep::Prep<'any>>::prepare_op) } };
const _: () = { fn f<'any, 'this>(a0: &'this ringkeeper::prep::Prep<'any>, a1: &str) -> Is<std::result::Result<ringkeeper::codec::txn::Txn<'static>, ringkeeper::base::ErrorCode>> { call2(a0, a1, <ringkeeper::prep::Prep<'any>>::delete_container) } };
const _: () = { fn f<'any, 'this>(a0: &'this ringkeeper::prep::Prep<'any>, a1: String) -> Is<std::result::Result<ringkeeper::codec::txn::Txn<'static>, ringkeeper::base::ErrorCode>> { call2(a0, a1, <ringkeeper::prep::Prep<'any>>::reconfig) } };
const _: () = { fn f<'j>(it: Is<ringkeeper::prep::Prep<'j>>) -> Is<impl ?Sized + Unpin> { it } };
