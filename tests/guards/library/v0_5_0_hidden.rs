//! The fields that the notes of 0.5.0 announce under hidden paths, which generate.py does not see.

use crate::exact::*;

const _: () = { fn f(it: ringkeeper::mail::MemberReport) { let _: Is<Vec<(ringkeeper::base::ServerId, String)>> = of(&raw const it.undialable_voters); } };
const _: () = { fn f(it: ringkeeper::config::Config) { let _: Is<bool> = of(&raw const it.server.has_huge_pages); } };
