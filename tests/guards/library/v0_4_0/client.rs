//! Of `ringkeeper::client`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::client::ChildrenPage as _;
const _: () = { fn f(it: ringkeeper::client::ChildrenPage) { let _: Is<Vec<String>> = of(&raw const it.names); } };
const _: () = { fn f(it: ringkeeper::client::ChildrenPage) { let _: Is<Vec<Option<ringkeeper::base::Stat>>> = of(&raw const it.stats); } };
const _: () = { fn f(it: ringkeeper::client::ChildrenPage) { let _: Is<bool> = of(&raw const it.has_more); } };
const _: () = { fn f(it: Is<ringkeeper::client::ChildrenPage>) -> Is<impl ?Sized + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::client::Client, a1: &str, a2: &str, a3: usize, a4: ringkeeper::client::Details) -> Is<ringkeeper::client::Pending<ringkeeper::client::ChildrenPage>> { call5(a0, a1, a2, a3, a4, <ringkeeper::client::Client>::children_page) } };
use ringkeeper::client::Details as _;
const _: () = { fn f(it: ringkeeper::client::Details) { let _: Is<bool> = of(&raw const it.stat); } };
const _: () = { fn f(it: ringkeeper::client::Details) { let _: Is<bool> = of(&raw const it.data); } };
const _: () = { fn f(it: Is<ringkeeper::client::Details>) -> Is<impl ?Sized + Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: Is<ringkeeper::client::Error>) -> Is<impl ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: &ringkeeper::client::Event) { if let ringkeeper::client::Event::Node { kind: a0, path: a1, zxid: a2, .. } = it { let _: Is<_> = of(a0); let _: Is<String> = of(a1); let _: Is<ringkeeper::base::Zxid> = of(a2); } } };
const _: () = { fn f(it: &ringkeeper::client::Login) { if let ringkeeper::client::Login::Digest(a0) = it { let _: Is<_> = of(a0); } } };
const _: () = { fn f(it: &ringkeeper::client::Login) { if let ringkeeper::client::Login::Sasl(a0) = it { let _: Is<_> = of(a0); } } };
const _: () = { fn f(it: &ringkeeper::client::Login) { if let ringkeeper::client::Login::Kerberos { keytab: a0, service: a1, .. } = it { let _: Is<Option<_>> = of(a0); let _: Is<String> = of(a1); } } };
const _: () = { fn f(it: ringkeeper::client::Options) { let _: Is<Option<_>> = of(&raw const it.tls); } };
const _: () = { fn f(it: ringkeeper::client::Stores) { let _: Is<Option<_>> = of(&raw const it.client); } };
const _: () = { fn f(a0: std::net::TcpStream) -> Is<ringkeeper::client::Stream> { call2(a0, any::<Option<_>>(), <ringkeeper::client::Stream>::new) } };
const _: () = { fn f(a0: &std::path::Path, a1: &str) -> Is<std::result::Result<impl Sized, String>> { call2(a0, a1, ringkeeper::client::open_store) } };
const _: () = { fn f(it: ringkeeper::client::roll::Roll) { let _: Is<_> = of(&raw const it.view); } };
const _: () = { fn f(a1: &[ringkeeper::base::ServerId], a2: impl Fn(ringkeeper::base::ServerId) -> ringkeeper::client::roll::Answer + Sync) -> Is<ringkeeper::client::roll::Roll> { call3(any::<_>(), a1, a2, <ringkeeper::client::roll::Roll>::call) } };
const _: () = { fn f<'this>(a0: &'this ringkeeper::client::roll::Roll, a2: &[ringkeeper::base::ServerId]) -> Is<std::result::Result<(), String>> { call3(a0, any::<&_>(), a2, <ringkeeper::client::roll::Roll>::has_quorum) } };
const _: () = { fn f(a1: u16, a2: bool) -> Is<ringkeeper::base::PeerAddress> { call3(any::<&_>(), a1, a2, ringkeeper::client::roll::client_address) } };
