//! Of `ringkeeper::config`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: Is<ringkeeper::config::CpuSet>) -> Is<impl ?Sized + Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display + std::iter::FromIterator<usize> + std::panic::RefUnwindSafe + std::panic::UnwindSafe + std::str::FromStr<Err = String>> { it } };
