//! Of `ringkeeper::prep`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::prep as _;
use ringkeeper::prep::Judge as _;
const _: () = { fn f<'j>(it: ringkeeper::prep::Judge<'j>) { let _: Is<&'j ringkeeper::tree::Tree> = of(&raw const it.tree); } };
const _: () = { fn f<'j>(it: ringkeeper::prep::Judge<'j>) { let _: Is<&'j ringkeeper::prep::Rules> = of(&raw const it.rules); } };
const _: () = { fn f<'j>(it: ringkeeper::prep::Judge<'j>) { let _: Is<&'j [ringkeeper::base::Id]> = of(&raw const it.ids); } };
const _: () = { fn f<'j>(it: ringkeeper::prep::Judge<'j>) { let _: Is<std::result::Result<(), ringkeeper::base::ErrorCode>> = of(&raw const it.ephemerals); } };
const _: () = { fn f<'any, 'a, 'this>(a0: &'this ringkeeper::prep::Judge<'any>, a1: &ringkeeper::codec::request::Request<'a>) -> Is<Option<std::result::Result<ringkeeper::codec::txn::Txn<'a>, ringkeeper::base::ErrorCode>>> { call2(a0, a1, <ringkeeper::prep::Judge<'any>>::judge) } };
const _: () = { fn f<'any, 'a, 'this>(a0: &'this ringkeeper::prep::Judge<'any>, a1: &ringkeeper::codec::request::MultiOp<'a>) -> Is<std::result::Result<ringkeeper::codec::txn::Txn<'a>, ringkeeper::base::ErrorCode>> { call2(a0, a1, <ringkeeper::prep::Judge<'any>>::judge_op) } };
const _: () = { fn f<'any, 'this>(a0: &'this ringkeeper::prep::Judge<'any>, a1: &str) -> Is<std::result::Result<ringkeeper::codec::txn::Txn<'static>, ringkeeper::base::ErrorCode>> { call2(a0, a1, <ringkeeper::prep::Judge<'any>>::delete_container) } };
const _: () = { fn f<'any, 'this>(a0: &'this ringkeeper::prep::Judge<'any>, a1: String) -> Is<std::result::Result<ringkeeper::codec::txn::Txn<'static>, ringkeeper::base::ErrorCode>> { call2(a0, a1, <ringkeeper::prep::Judge<'any>>::reconfig) } };
const _: () = { fn f<'j>(it: Is<ringkeeper::prep::Judge<'j>>) -> Is<impl ?Sized + Unpin> { it } };
use ringkeeper::prep::Rules as _;
const _: () = { fn f(it: ringkeeper::prep::Rules) { let _: Is<ringkeeper::tree::auth::AuthRules> = of(&raw const it.auth); } };
const _: () = { fn f(it: ringkeeper::prep::Rules) { let _: Is<bool> = of(&raw const it.extended_types); } };
const _: () = { fn f(it: ringkeeper::prep::Rules) { let _: Is<bool> = of(&raw const it.enforce_quota); } };
const _: () = { fn f(it: Is<ringkeeper::prep::Rules>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
