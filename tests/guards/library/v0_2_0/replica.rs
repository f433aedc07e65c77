//! Of `ringkeeper::replica`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::replica::CheckedEpochs as _;
const _: () = { fn f(it: ringkeeper::replica::CheckedEpochs) { let _: Is<i64> = of(&raw const it.accepted); } };
const _: () = { fn f(it: ringkeeper::replica::CheckedEpochs) { let _: Is<i64> = of(&raw const it.current); } };
const _: () = { fn f(it: ringkeeper::replica::CheckedEpochs) { let _: Is<bool> = of(&raw const it.is_ahead); } };
const _: () = { fn f(it: ringkeeper::replica::CheckedEpochs) { let _: Is<Vec<(ringkeeper::replica::EpochFile, i64)>> = of(&raw const it.write); } };
const _: () = { fn f(it: Is<ringkeeper::replica::CheckedEpochs>) -> Is<impl ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::replica::Guard, a1: &ringkeeper::replica::PeerNews<'_>, a2: ringkeeper::base::Instant, a3: &mut Vec<ringkeeper::replica::PeerEffect>) -> Is<ringkeeper::replica::GuardedNews> { call4(a0, a1, a2, a3, <ringkeeper::replica::Guard>::on_news) } };
const _: () = { fn f<'this>(a0: &'this mut ringkeeper::replica::Guard, a1: ringkeeper::base::LinkId, a2: ringkeeper::sasl::TicketNews, a3: ringkeeper::base::Instant, a4: &mut Vec<ringkeeper::replica::PeerEffect>) -> Is<ringkeeper::replica::GuardedNews> { call5(a0, a1, a2, a3, a4, <ringkeeper::replica::Guard>::on_ticket) } };
use ringkeeper::replica::GuardedNews as _;
const _: () = { fn f(it: &ringkeeper::replica::GuardedNews) { if let ringkeeper::replica::GuardedNews::Same = it { } } };
const _: () = { fn f(it: &ringkeeper::replica::GuardedNews) { if let ringkeeper::replica::GuardedNews::Nothing = it { } } };
const _: () = { fn f(it: &ringkeeper::replica::GuardedNews) { if let ringkeeper::replica::GuardedNews::Bytes(a0, a1) = it { let _: Is<ringkeeper::base::LinkId> = of(a0); let _: Is<Vec<u8>> = of(a1); } } };
const _: () = { fn f(it: &ringkeeper::replica::GuardedNews) { if let ringkeeper::replica::GuardedNews::Closed(a0) = it { let _: Is<ringkeeper::base::LinkId> = of(a0); } } };
const _: () = { fn f(it: Is<ringkeeper::replica::GuardedNews>) -> Is<impl ?Sized + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: Is<ringkeeper::replica::Replica>) -> Is<impl ?Sized + Send + Unpin> { it } };
const _: () = { fn f(a0: ringkeeper::tree::OwnerRules) -> Is<ringkeeper::replica::State> { call1(a0, <ringkeeper::replica::State>::empty) } };
use ringkeeper::replica::check_epochs as _;
const _: () = { fn f(a0: &ringkeeper::replica::Epochs, a1: i64, a2: ringkeeper::base::Zxid) -> Is<std::result::Result<ringkeeper::replica::CheckedEpochs, ringkeeper::replica::EpochError>> { call3(a0, a1, a2, ringkeeper::replica::check_epochs) } };
const _: () = { fn f(a0: &dyn ringkeeper::replica::BootMedia, a1: &ringkeeper::replica::Inventory, a2: ringkeeper::tree::OwnerRules, a3: Option<ringkeeper::base::Zxid>, a4: u64, a5: impl FnMut(ringkeeper::base::Zxid, &[u8])) -> Is<std::result::Result<ringkeeper::replica::Rebuilt, ringkeeper::replica::BootError>> { call6(a0, a1, a2, a3, a4, a5, ringkeeper::replica::rebuild) } };
const _: () = { fn f(a0: &ringkeeper::replica::Settings) -> Is<ringkeeper::tree::OwnerRules> { call1(a0, ringkeeper::replica::tree_rules) } };
