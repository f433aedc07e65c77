//! Of `ringkeeper::config`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: ringkeeper::config::CoresConfig) { let _: Is<ringkeeper::config::EnginePreference> = of(&raw const it.engine); } };
use ringkeeper::config::EnginePreference as _;
const _: () = { fn f(it: &ringkeeper::config::EnginePreference) { if let ringkeeper::config::EnginePreference::Auto = it { } } };
const _: () = { fn f(it: &ringkeeper::config::EnginePreference) { if let ringkeeper::config::EnginePreference::Ring = it { } } };
const _: () = { fn f(it: &ringkeeper::config::EnginePreference) { if let ringkeeper::config::EnginePreference::Epoll = it { } } };
const _: () = { fn f(it: Is<ringkeeper::config::EnginePreference>) -> Is<impl ?Sized + Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
const _: () = { fn f(it: ringkeeper::config::JournalConfig) { let _: Is<bool> = of(&raw const it.pack_journal); } };
const _: () = { fn f(it: ringkeeper::config::JournalConfig) { let _: Is<bool> = of(&raw const it.trust_empty); } };
const _: () = { fn f(it: ringkeeper::config::JournalConfig) { let _: Is<bool> = of(&raw const it.purge_when_full); } };
const _: () = { fn f(it: ringkeeper::config::ZnodeConfig) { let _: Is<u64> = of(&raw const it.tree_memory_bytes); } };
const _: () = { fn f(it: ringkeeper::config::ZnodeConfig) { let _: Is<ringkeeper::base::ErrorCode> = of(&raw const it.tree_full_error); } };
use ringkeeper::config::model::EnginePreference as _;
const _: () = { fn f(it: Is<ringkeeper::config::model::EnginePreference>) -> Is<ringkeeper::config::EnginePreference> { it } };
