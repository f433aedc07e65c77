//! Of `ringkeeper::base`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: Is<ringkeeper::base::Origin>) -> Is<impl ?Sized + Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash + std::panic::RefUnwindSafe + std::panic::UnwindSafe> { it } };
