//! Of `ringkeeper::tls`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::tls::PeerKind as _;
const _: () = { fn f(it: &ringkeeper::tls::PeerKind) { if let ringkeeper::tls::PeerKind::Clients = it { } } };
const _: () = { fn f(it: &ringkeeper::tls::PeerKind) { if let ringkeeper::tls::PeerKind::Members = it { } } };
const _: () = { fn f(it: &ringkeeper::tls::PeerKind) { if let ringkeeper::tls::PeerKind::Operators = it { } } };
const _: () = { fn f(it: &ringkeeper::tls::PeerKind) { if let ringkeeper::tls::PeerKind::Scrapers = it { } } };
const _: () = { fn f(a0: ringkeeper::tls::PeerKind) -> Is<&'static str> { call1(a0, <ringkeeper::tls::PeerKind>::prefix) } };
const _: () = { fn f(a0: ringkeeper::tls::PeerKind) -> Is<&'static str> { call1(a0, <ringkeeper::tls::PeerKind>::unasked_by) } };
const _: () = { fn f(a0: ringkeeper::tls::PeerKind) -> Is<&'static str> { call1(a0, <ringkeeper::tls::PeerKind>::revoked_key) } };
const _: () = { fn f(it: Is<ringkeeper::tls::PeerKind>) -> Is<impl ?Sized + Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: ringkeeper::tls::Served) { let _: Is<ringkeeper::tls::PeerKind> = of(&raw const it.others); } };
const _: () = { fn f(it: ringkeeper::tls::Settings) { let _: Is<ringkeeper::tls::PeerKind> = of(&raw const it.others); } };
