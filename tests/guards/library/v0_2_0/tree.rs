//! Of `ringkeeper::tree`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::tree::AncestorAcls as _;
const _: () = { fn f<'this>(a0: &'this ringkeeper::tree::AncestorAcls, a1: &str) -> Is<impl Iterator<Item = &'this ringkeeper::base::AclList>> { call2(a0, a1, <ringkeeper::tree::AncestorAcls>::below) } };
const _: () = { fn f(it: Is<ringkeeper::tree::AncestorAcls>) -> Is<impl ?Sized + Clone + Default + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::tree::OwnerRules as _;
const _: () = { fn f(it: ringkeeper::tree::OwnerRules) { let _: Is<bool> = of(&raw const it.extended_types); } };
const _: () = { fn f(it: ringkeeper::tree::OwnerRules) { let _: Is<bool> = of(&raw const it.emulate_353); } };
const _: () = { fn f(it: ringkeeper::tree::OwnerRules) { let _: Is<ringkeeper::base::HashSecret> = of(&raw const it.secret); } };
const _: () = { fn f(a0: ringkeeper::tree::OwnerRules, a1: i64) -> Is<ringkeeper::tree::ZnodeKind> { call2(a0, a1, <ringkeeper::tree::OwnerRules>::kind) } };
const _: () = { fn f(it: Is<ringkeeper::tree::OwnerRules>) -> Is<impl ?Sized + Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::tree::Tree, a1: &str) -> Is<Option<ringkeeper::tree::ZnodeInfo>> { call2(a0, a1, <ringkeeper::tree::Tree>::info) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::tree::Tree, a1: &str) -> Is<Option<ringkeeper::tree::AncestorAcls>> { call2(a0, a1, <ringkeeper::tree::Tree>::guards) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::tree::Tree, a1: &str, a2: u32, a3: u32) -> Is<(Vec<ringkeeper::tree::ZnodeInfo>, Option<u32>)> { call4(a0, a1, a2, a3, <ringkeeper::tree::Tree>::scan) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::tree::Tree, a1: Option<(ringkeeper::base::SessionId, u32)>, a2: usize) -> Is<(Vec<ringkeeper::tree::ZnodeInfo>, Option<(ringkeeper::base::SessionId, u32)>)> { call3(a0, a1, a2, <ringkeeper::tree::Tree>::scan_ephemerals) } };
const _: () = { fn f(a0: ringkeeper::tree::OwnerRules) -> Is<ringkeeper::tree::TreeLoader> { call1(a0, <ringkeeper::tree::Tree>::loader) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::tree::Tree) -> Is<ringkeeper::tree::TreeImage> { call1(a0, <ringkeeper::tree::Tree>::image) } };
const _: () = { fn f(a0: ringkeeper::tree::OwnerRules) -> Is<ringkeeper::tree::Tree> { call1(a0, <ringkeeper::tree::Tree>::new) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::tree::Tree) -> Is<ringkeeper::tree::OwnerRules> { call1(a0, <ringkeeper::tree::Tree>::rules) } };
use ringkeeper::tree::TreeImage as _;
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::tree::TreeImage) -> Is<Option<ringkeeper::tree::SnapshotNode<'this>>> { call1(a0, <ringkeeper::tree::TreeImage>::next_znode) } };
const _: () = { fn f(it: Is<ringkeeper::tree::TreeImage>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: Is<ringkeeper::tree::TreeRules>) -> Is<ringkeeper::tree::OwnerRules> { it } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::tree::Znode, a1: ringkeeper::tree::OwnerRules) -> Is<ringkeeper::tree::ZnodeKind> { call2(a0, a1, <ringkeeper::tree::Znode>::kind) } };
use ringkeeper::tree::ZnodeInfo as _;
const _: () = { fn f(it: ringkeeper::tree::ZnodeInfo) { let _: Is<ringkeeper::tree::Znode> = of(&raw const it.znode); } };
const _: () = { fn f(it: ringkeeper::tree::ZnodeInfo) { let _: Is<ringkeeper::base::Stat> = of(&raw const it.stat); } };
const _: () = { fn f(it: ringkeeper::tree::ZnodeInfo) { let _: Is<ringkeeper::tree::ZnodeKind> = of(&raw const it.kind); } };
const _: () = { fn f(it: ringkeeper::tree::ZnodeInfo) { let _: Is<ringkeeper::base::AclList> = of(&raw const it.acl); } };
const _: () = { fn f(it: ringkeeper::tree::ZnodeInfo) { let _: Is<u32> = of(&raw const it.descendants); } };
const _: () = { fn f(it: ringkeeper::tree::ZnodeInfo) { let _: Is<u64> = of(&raw const it.bytes_below); } };
const _: () = { fn f(it: ringkeeper::tree::ZnodeInfo) { let _: Is<ringkeeper::tree::AncestorAcls> = of(&raw const it.guards); } };
const _: () = { fn f(it: Is<ringkeeper::tree::ZnodeInfo>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
