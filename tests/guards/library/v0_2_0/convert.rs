//! Of `ringkeeper::convert`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: ringkeeper::convert::ImportOptions) { let _: Is<ringkeeper::tree::OwnerRules> = of(&raw const it.rules); } };
const _: () = { fn f(a0: impl std::io::Read, a1: ringkeeper::tree::OwnerRules, a2: usize, a3: &mut dyn FnMut(&str)) -> Is<std::result::Result<(ringkeeper::tree::Tree, ringkeeper::base::Zxid), ringkeeper::convert::ConvertError>> { call4(a0, a1, a2, a3, ringkeeper::convert::read_backup) } };
