//! Of `ringkeeper::client`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(a0: &ringkeeper::client::Options) -> Is<std::result::Result<ringkeeper::client::Client, ringkeeper::client::Error>> { call1(a0, <ringkeeper::client::Client>::connect_in_order) } };
const _: () = { fn f(it: Is<ringkeeper::client::Client>) -> Is<impl ?Sized + Send + Sync + Unpin + std::fmt::Debug + std::ops::Drop> { it } };
const _: () = { fn f(it: &ringkeeper::client::Event) { if let ringkeeper::client::Event::Node { kind: a0, path: a1, zxid: a2, .. } = it { let _: Is<ringkeeper::client::EventKind> = of(a0); let _: Is<String> = of(a1); let _: Is<ringkeeper::base::Zxid> = of(a2); } } };
use ringkeeper::client::EventKind as _;
const _: () = { fn f(it: &ringkeeper::client::EventKind) { if let ringkeeper::client::EventKind::NodeCreated = it { } } };
const _: () = assert!(ringkeeper::client::EventKind::NodeCreated as i128 == 1);
const _: () = { fn f(it: &ringkeeper::client::EventKind) { if let ringkeeper::client::EventKind::NodeDeleted = it { } } };
const _: () = assert!(ringkeeper::client::EventKind::NodeDeleted as i128 == 2);
const _: () = { fn f(it: &ringkeeper::client::EventKind) { if let ringkeeper::client::EventKind::NodeDataChanged = it { } } };
const _: () = assert!(ringkeeper::client::EventKind::NodeDataChanged as i128 == 3);
const _: () = { fn f(it: &ringkeeper::client::EventKind) { if let ringkeeper::client::EventKind::NodeChildrenChanged = it { } } };
const _: () = assert!(ringkeeper::client::EventKind::NodeChildrenChanged as i128 == 4);
const _: () = { fn f(it: Is<ringkeeper::client::EventKind>) -> Is<impl ?Sized + Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
use ringkeeper::client::Keytab as _;
const _: () = { fn f(it: ringkeeper::client::Keytab) { let _: Is<std::path::PathBuf> = of(&raw const it.file); } };
const _: () = { fn f(it: ringkeeper::client::Keytab) { let _: Is<Option<String>> = of(&raw const it.principal); } };
const _: () = { fn f(it: Is<ringkeeper::client::Keytab>) -> Is<impl ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: &ringkeeper::client::Login) { if let ringkeeper::client::Login::Digest(a0) = it { let _: Is<ringkeeper::client::User> = of(a0); } } };
const _: () = { fn f(it: &ringkeeper::client::Login) { if let ringkeeper::client::Login::Sasl(a0) = it { let _: Is<ringkeeper::client::User> = of(a0); } } };
const _: () = { fn f(it: &ringkeeper::client::Login) { if let ringkeeper::client::Login::Kerberos { keytab: a0, service: a1, .. } = it { let _: Is<Option<ringkeeper::client::Keytab>> = of(a0); let _: Is<String> = of(a1); } } };
const _: () = { fn f(it: ringkeeper::client::Options) { let _: Is<Option<ringkeeper::client::TlsClient>> = of(&raw const it.tls); } };
use ringkeeper::client::Store as _;
const _: () = { fn f(it: Is<ringkeeper::client::Store>) -> Is<impl ?Sized + Default + Send + Sync + Unpin + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: ringkeeper::client::Stores) { let _: Is<Option<ringkeeper::client::TlsClient>> = of(&raw const it.client); } };
use ringkeeper::client::TlsClient as _;
const _: () = { fn f(a0: ringkeeper::client::Store, a1: Option<ringkeeper::client::Store>, a2: Option<&'static str>) -> Is<std::result::Result<ringkeeper::client::TlsClient, String>> { call3(a0, a1, a2, <ringkeeper::client::TlsClient>::new) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::client::TlsClient) -> Is<bool> { call1(a0, <ringkeeper::client::TlsClient>::has_key) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::client::TlsClient) -> Is<ringkeeper::client::TlsClient> { call1(a0, <ringkeeper::client::TlsClient>::resuming) } };
const _: () = { fn f(it: Is<ringkeeper::client::TlsClient>) -> Is<impl ?Sized + Clone + Send + Sync + Unpin + std::fmt::Debug> { it } };
use ringkeeper::client::User as _;
const _: () = { fn f(a0: &str, a1: &str) -> Is<ringkeeper::client::User> { call2(a0, a1, <ringkeeper::client::User>::new) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::client::User) -> Is<(&'this str, &'this str)> { call1(a0, <ringkeeper::client::User>::pair) } };
const _: () = { fn f(it: Is<ringkeeper::client::User>) -> Is<impl ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(a0: &std::path::Path, a1: &str) -> Is<std::result::Result<ringkeeper::client::Store, String>> { call2(a0, a1, ringkeeper::client::open_store) } };
