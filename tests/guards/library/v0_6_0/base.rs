//! Of `ringkeeper::base`. Written by generate.py; never edit it.

use crate::exact::*;

use ringkeeper::base::limits::ACCESS_REFUSAL_ROWS_MAX as _;
const _: () = { fn f() -> Is<usize> { of(&ringkeeper::base::limits::ACCESS_REFUSAL_ROWS_MAX) } };
use ringkeeper::base::limits::ACCESS_REFUSAL_ROWS_PER_ADDRESS_MAX as _;
const _: () = { fn f() -> Is<usize> { of(&ringkeeper::base::limits::ACCESS_REFUSAL_ROWS_PER_ADDRESS_MAX) } };
