//! Questions about the past.

use ringkeeper_wire::base::{Acl, Id, Perms, open_acl};

use super::script::create;
use super::*;
use crate::protocol::Op;

#[test]
fn a_multi_replaces_a_closed_znode_by_an_open_one() {
    scenario(&calm(), "a multi has replaced the znode", Invariant(55), |s| {
        let [leader] = s.roles();
        s.connect_to(leader)?;
        s.snapshot(leader)?;
        s.request(create("/a", &[Acl { perms: Perms::WRITE, id: Id::new("world", "anyone") }]))?;
        s.request(Op::Multi(vec![Op::Delete { path: "/a".into(), version: -1 }, create("/a", &open_acl())]))?;
        // A stranger may read the new znode, and must not see the deletion of the old one.
        s.question_the_past()
    });
}

#[test]
fn a_clock_goes_back_within_a_gap_of_the_history() {
    scenario(&calm(), "a gap may hide the same time", Invariant(55), |s| {
        let [leader] = s.roles();
        s.connect_to(leader)?;
        s.snapshot(leader)?;
        for (clock_ms, value) in [(0, "early"), (2_000, "late"), (1_000, "back in time"), (3_000, "latest")] {
            s.members[leader].clock.wall_offset_ms = clock_ms;
            s.write(value.as_bytes())?;
            s.wait(50)?;
        }
        s.damage_record(leader, b"back in time");
        s.question_the_past()
    });
}
