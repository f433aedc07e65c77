//! The public library of each release is still there: this test compiles.
//!
//! An error here means that a program written for a release would break. Bring back what the failing line names; a new
//! form can stand beside it. Additions need no change here. `generate.py` writes the folder of a new release.

// The checks are never called, and spell out types that nobody would write by hand.
#![allow(dead_code, unused_imports, irrefutable_let_patterns, deprecated, unsafe_code, clippy::all)]

mod at_20175c0;
mod at_83794d1;
pub mod exact;
mod v0_2_0;
mod v0_3_0;
mod v0_4_0;
#[rustfmt::skip]
mod v0_4_0_hidden;
mod v0_5_0;
#[rustfmt::skip]
mod v0_5_0_hidden;
mod v0_6_0;
