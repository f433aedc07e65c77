//! Scripted simulations in which the access rules change while a client is connected.

use ringkeeper_wire::base::{Acl, Id, Perms, open_acl};

use super::script::{CLIENT, create, read, set};
use super::*;
use crate::access_model::{RuleMode, RuleSet};
use crate::protocol::Op;

/// Everybody has `perms` on `/`, and all permissions on `/own`.
fn rules(perms: i32) -> RuleSet {
    let entries = |perms| vec![Acl { perms, id: Id::new("world", "anyone") }];
    RuleSet { mode: RuleMode::Enforce, subtrees: [("/", entries(perms)), ("/own", entries(Perms::ALL))].into() }
}

/// A client pipelines allowed and forbidden writes, in an ensemble and on a standalone server. Only the allowed writes
/// may commit.
/// Without the marked branch, invariant 76 fails (a forbidden write has no effect).
#[test]
fn forbidden_writes_come_between_allowed_ones() {
    for plan in [fault_free_plan(), voters_plan(1)] {
        scenario(&plan, "the access rules judge a write", Invariant(76), |s| {
            s.connect_to(0)?;
            s.set_access_file(0, rules(Perms::READ));
            let new = |path| create(path, &open_acl());
            let multi = Op::Multi(vec![new("/own/a"), new("/other"), new("/own/b")]);
            let parent = Op::Keeper(502, Box::new(new("/")));
            s.send_requests(CLIENT, vec![new("/own"), set(b"forbidden"), multi, new("/"), parent, new("/own/a")]);
            s.request(read())
        });
    }
}

/// A client has a recursive watch (mode 1) through three reloads. It must get an event in report mode, none without
/// read permission, and another once it may read.
/// Without the marked branch, invariant 77 fails (a client sees only what it may read).
#[test]
fn a_reload_silences_a_watch_until_the_next_reload() {
    scenario(&fault_free_plan(), "the access rules judge an event", Invariant(77), |s| {
        let [leader, attached] = s.roles();
        s.send_handshake(0, leader, 40_000)?;
        s.connect_to(attached)?;
        s.wait_ms(50)?;
        s.request(Op::AddWatch { path: "/".into(), mode: 1 })?;
        let reported = RuleSet { mode: RuleMode::Report, ..rules(Perms::WRITE) };
        for (file, event_count) in [(reported, 1), (rules(Perms::WRITE), 1), (rules(Perms::READ), 2)] {
            s.set_access_file(attached, file);
            s.send_requests(0, vec![set(b"fires the watch")]);
            s.wait_ms(100)?;
            assert_eq!(s.summary.events, event_count);
        }
        Ok(())
    });
}

/// Tests the checkers: a shard uses other rules than the file has. They must report a forbidden write (invariant 76), a
/// forbidden read (77), a wrong refusal (78), a missing event (9) or a wrong error (79).
#[test]
fn a_shard_with_outdated_rules_is_noticed() {
    // (permissions in the file, outdated permissions on the shard, request, invariant that must be reported)
    let cases = [
        (Perms::READ, Perms::ALL, set(b"forbidden"), 76),
        (Perms::WRITE, Perms::ALL, read(), 77),
        (Perms::WRITE, Perms::ALL, Op::MultiRead(vec![read()]), 77),
        (Perms::ALL, Perms::READ, set(b"allowed"), 78),
        (Perms::ALL, Perms::WRITE, read(), 78),
        (Perms::ALL, Perms::WRITE, set(b"its event is withheld"), 9),
        (Perms::READ, Perms::WRITE, create("/zookeeper", &open_acl()), 79),
    ];
    for (current, outdated, op, invariant) in cases {
        let violation = run_script(1, &fault_free_plan(), &|s: &mut Script| {
            s.connect_to(0)?;
            s.request(Op::AddWatch { path: "/".into(), mode: 0 })?;
            s.set_access_file(0, rules(current));
            s.give_rules_to_shard(0, 0, &rules(outdated));
            s.request(op.clone())?;
            s.wait_ms(100)
        });
        let violation = violation.unwrap_or_else(|| panic!("{op:?} breaks nothing"));
        assert!(violation.invariants.contains(&Invariant(invariant)), "{op:?}: {}", violation.what);
    }
}
