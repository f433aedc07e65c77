//! Of `ringkeeper::console`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::console as _;
use ringkeeper::console::Effective as _;
const _: () = { fn f(it: Is<ringkeeper::console::Effective>) -> Is<std::sync::Arc<std::sync::Mutex<Vec<ringkeeper::config::EffectiveSetting>>>> { it } };
use ringkeeper::console::router as _;
const _: () = { fn f(a0: &ringkeeper::control::Control, a1: ringkeeper::console::Effective) -> Is<axum::Router> { call2(a0, a1, ringkeeper::console::router) } };
