//! Of `ringkeeper::mail`. Written by generate.py; never edit it.

use crate::exact::*;

const _: () = { fn f(it: ringkeeper::mail::HostFacts) { let _: Is<Vec<String>> = of(&raw const it.certificate_problems); } };
const _: () = { fn f(it: ringkeeper::mail::HostFacts) { let _: Is<Option<String>> = of(&raw const it.first_expiring_certificate); } };
const _: () = { fn f(it: ringkeeper::mail::MemberReport) { let _: Is<Option<String>> = of(&raw const it.no_quorum_reason); } };
const _: () = { fn f(it: ringkeeper::mail::MemberReport) { let _: Is<Vec<ringkeeper::base::ServerId>> = of(&raw const it.voters_without_data); } };
const _: () = { fn f(it: ringkeeper::mail::MemberReport) { let _: Is<Vec<ringkeeper::base::ServerId>> = of(&raw const it.flapping_learners); } };
