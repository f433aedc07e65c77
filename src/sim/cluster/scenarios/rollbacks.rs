//! Scenarios in which two of three members are rolled back, so that only the third has some acknowledged writes.

use ringkeeper_wire::base::{Zxid, open_acl};

use super::script::{Script, Step, create, create_ephemeral, require, set};
use super::{fault_free_plan, must_pass, scenario, snapshot_plan};
use crate::cluster::rollbacks::LostWrites;
use crate::protocol::Op;
use crate::run::Invariant;

/// When the lost writes were made.
#[derive(Clone, Copy, PartialEq)]
enum Lost {
    /// At the end of the last epoch that the other members know.
    InKnownEpoch,
    /// In an epoch that the other members have never heard of, and therefore use again.
    InReusedEpoch,
    /// As `InReusedEpoch`, but all writes change one znode. A newer write then makes the trees equal.
    Overwritten,
    /// As `InReusedEpoch`, but no member has stored the ensemble identity.
    WithoutIdentity,
    /// As `InKnownEpoch`, but the intact member has also logged a later epoch, and has lost its progress files.
    BeforeLostProgress,
}

fn create_some(s: &mut Script, member: usize, name: &str, count: usize) -> Step {
    s.connect_to(member)?;
    (0..count).try_for_each(|number| s.request(create(&format!("/{name}{number}"), &open_acl())))?;
    s.wait_ms(500)
}

fn set_some(s: &mut Script, member: usize, value: &str, count: usize) -> Step {
    s.connect_to(member)?;
    (0..count).try_for_each(|_| s.write(value.as_bytes()))?;
    s.wait_ms(500)
}

/// Returns a second run that has begun like `s`, and the members in the order of [`Script::roles`].
fn fork(s: &mut Script, common: impl Fn(&mut Script, usize) -> Step) -> Step<(Script, [usize; 3])> {
    let mut before = Script::new(s.options, |_| s.plan.clone());
    before.start_all()?;
    let roles @ [_, intact, _] = s.roles();
    for run in [&mut before, &mut *s] {
        create_some(run, intact, "common", 2)?;
        common(run, intact)?;
    }
    Ok((before, roles))
}

/// Begins an epoch of which the first run has never heard.
fn change_epoch(before: &mut Script, [leader, intact, _]: [usize; 3]) -> Step {
    let epoch = before.epoch();
    before.stop(leader);
    before.until("the others serve", |it| it.epoch() > epoch && it.serves(intact))
}

/// Stops all members of `s`, and gives the intact member its disk from the second run.
fn take_disk(s: &mut Script, mut before: Script, intact: usize) {
    before.stop(intact);
    (0..3).for_each(|member| s.stop(member));
    let (from, to) = (&before.members[intact], &mut s.members[intact]);
    (to.disk, to.epochs) = (from.disk.clone(), from.epochs.clone());
    (to.durable, to.logged_zxid) = (from.durable, from.logged_zxid);
    to.file_faults.lost_writes = Some(LostWrites::default());
}

fn start_others(s: &mut Script, [leader, _, other]: [usize; 3]) -> Step {
    s.wait_ms(2_000)?;
    s.boot(leader)?;
    s.boot(other)?;
    s.await_all_serving()
}

/// Lets the ensemble commit five writes, and rolls all but one member back to the time before. Those then serve
/// `newer_count` other writes. Returns the intact member, which is still down, and the last commit that it knows of.
fn roll_back_majority(s: &mut Script, lost: Lost, newer_count: usize) -> Step<(usize, Zxid)> {
    let (mut before, roles @ [leader, intact, other]) = fork(s, |_, _| Ok(()))?;
    if matches!(lost, Lost::InReusedEpoch | Lost::Overwritten | Lost::WithoutIdentity) {
        change_epoch(&mut before, roles)?;
    }
    let change_some = if lost == Lost::Overwritten { set_some } else { create_some };
    change_some(&mut before, intact, "lost", 5)?;
    let last_known = Zxid(before.members[intact].durable);
    if lost == Lost::BeforeLostProgress {
        before.hand_over_to(other)?;
        before.await_all_serving()?;
        create_some(&mut before, intact, "unknown", 1)?;
        before.members[intact].epochs.progress_files = [None; 2];
    }
    take_disk(s, before, intact);
    if lost == Lost::WithoutIdentity {
        s.ground_truth.identity = None;
        s.members.iter_mut().for_each(|member| member.epochs.identity = None);
    }
    start_others(s, roles)?;
    if lost == Lost::BeforeLostProgress {
        // Skip the intact member's last epoch.
        s.make_leader(if s.roles() == [leader] { other } else { leader })?;
    }
    change_some(s, leader, "newer", newer_count)?;
    Ok((intact, last_known))
}

/// Starts the intact member, which must report its writes up to `last`.
fn must_report(s: &mut Script, intact: usize, last: Zxid) -> Step {
    s.boot(intact)?;
    s.until_or_violate(&[80], "the member reports the missing writes", |s| {
        let missing = s.members[intact].server.as_ref().and_then(|it| it.machine.missing_writes());
        missing.is_some_and(|it| it.through == last && it.after.0 <= last.0 - 5)
    })?;
    s.wait_ms(3_000)
}

fn must_report_with_unchanged_log(s: &mut Script, intact: usize, last: Zxid) -> Step {
    must_report(s, intact, last)?;
    require(s.members[intact].durable == last.0, 80, "the member logs no other lineage over its own")?;
    rejoin(s, intact)?;
    must_serve_again(s, intact)
}

fn rejoin(s: &mut Script, intact: usize) -> Step {
    s.replica_turn(intact, |replica, now, out| _ = replica.rejoin(now, out))
}

/// The member must catch up, and then be an ordinary member, also after a restart.
fn must_serve_again(s: &mut Script, intact: usize) -> Step {
    s.await_all_serving()?;
    require(!s.has_lost_writes(intact), 80, "the member no longer serves its own lineage")?;
    s.restart(intact)?;
    s.await_all_serving()?;
    s.make_leader(intact)?;
    create_some(s, intact, "last", 1)
}

fn report_and_rejoin(lost: Lost, newer_count: usize) -> impl Fn(&mut Script) -> Step {
    move |s| {
        let (intact, last) = roll_back_majority(s, lost, newer_count)?;
        forget_epoch_ends(s, intact);
        must_report(s, intact, last)?;
        rejoin(s, intact)?;
        must_serve_again(s, intact)
    }
}

/// As after a time under an Apache leader. The member must be down.
fn forget_epoch_ends(s: &mut Script, member: usize) {
    s.members[member].epochs.progress_files.iter_mut().flatten().for_each(|it| it.epoch_ends = Default::default());
}

#[test]
fn a_member_keeps_the_writes_that_its_leader_wants_truncated() {
    let mark = "a member refuses a leader that is behind its commits";
    scenario(&fault_free_plan(), mark, Invariant(80), report_and_rejoin(Lost::InKnownEpoch, 1));
    scenario(&fault_free_plan(), mark, Invariant(80), report_and_rejoin(Lost::InReusedEpoch, 1));
}

#[test]
fn a_member_without_progress_files_keeps_the_writes_of_its_earlier_epochs() {
    let mark = "a proposal proves the earlier epochs";
    scenario(&fault_free_plan(), mark, Invariant(80), report_and_rejoin(Lost::BeforeLostProgress, 1));
}

/// The leader has more writes in the reused epoch, so it sends a DIFF. The digests differ, and a snapshot follows.
#[test]
fn a_member_keeps_the_writes_whose_zxids_were_given_out_again() {
    let mark = "a member refuses a snapshot that contradicts its commits";
    scenario(&fault_free_plan(), mark, Invariant(80), report_and_rejoin(Lost::InReusedEpoch, 9));
}

/// The digests of the DIFF match. If the member logged it, its files would end with the leader's values.
#[test]
fn a_member_logs_nothing_on_top_of_its_missing_writes() {
    for (mark, has_identity) in [
        ("a member checks the ends of the epochs before it logs a DIFF", true),
        ("every learner gets the ends before a DIFF", false),
    ] {
        scenario(&fault_free_plan(), mark, Invariant(80), |s| {
            let (intact, last) = roll_back_majority(s, Lost::Overwritten, 9)?;
            s.members[intact].epochs.identity.take_if(|_| !has_identity);
            must_report_with_unchanged_log(s, intact, last)
        });
    }
}

/// Only the digests show the other lineage. They would be mere advice if the leader were taken for Apache.
#[test]
fn a_member_logs_nothing_that_contradicts_a_leader_without_an_identity() {
    scenario(&fault_free_plan(), "every vote has an identity trailer", Invariant(20), |s| {
        let (intact, last) = roll_back_majority(s, Lost::WithoutIdentity, 9)?;
        forget_epoch_ends(s, intact);
        must_report_with_unchanged_log(s, intact, last)
    });
}

/// Later writes hide the loss, and the leader no longer knows where its epoch ended.
#[test]
fn a_member_sets_its_files_aside_after_many_epochs() {
    let mark = "a member keeps its files if the leader has forgotten its epoch";
    scenario(&snapshot_plan(), mark, Invariant(80), |s| {
        let (intact, _) = roll_back_majority(s, Lost::Overwritten, 9)?;
        for _ in 0..10 {
            let [leader] = s.roles();
            s.make_leader(3 - leader - intact)?;
            set_some(s, leader, "later", 1)?;
        }
        s.boot(intact)?;
        must_serve_again(s, intact)
    });
}

/// The client's session is in the snapshot, so no restore can explain the missing writes.
#[test]
fn a_member_keeps_the_writes_that_a_snapshot_of_a_later_epoch_lacks() {
    let mark = "a member refuses a snapshot that contradicts its commits";
    scenario(&snapshot_plan(), mark, Invariant(80), |s| {
        let (intact, last) = roll_back_majority(s, Lost::InKnownEpoch, 9)?;
        let others = Vec::from_iter((0..3).filter(|member| *member != intact));
        for member in &others {
            s.stop(*member);
            forget_epoch_ends(s, *member);
        }
        others.iter().try_for_each(|member| s.boot(*member))?;
        s.await_all_serving()?;
        must_report(s, intact, last)?;
        rejoin(s, intact)?;
        must_serve_again(s, intact)
    });
}

/// The lost writes have created znodes, and the ensemble has since created and deleted more of their siblings. The
/// snapshot alone looks as if the lost znodes had been deleted too.
#[test]
fn a_member_keeps_the_writes_whose_loss_later_writes_hide() {
    for lost in [Lost::InKnownEpoch, Lost::InReusedEpoch] {
        scenario(&snapshot_plan(), "a member refuses a leader that has skipped its commits", Invariant(80), |s| {
            let (intact, last) = roll_back_majority(s, lost, 0)?;
            for _ in 0..9 {
                s.request(create("/sibling", &open_acl()))?;
                s.request(Op::Delete { path: "/sibling".into(), version: -1 })?;
            }
            s.wait_ms(500)?;
            // The ends must survive a restart, and reach the next leader.
            let others = Vec::from_iter((0..3).filter(|member| *member != intact));
            others.iter().try_for_each(|member| s.restart(*member))?;
            s.await_all_serving()?;
            s.make_leader(if s.roles() == [others[0]] { others[1] } else { others[0] })?;
            must_report(s, intact, last)?;
            rejoin(s, intact)?;
            must_serve_again(s, intact)
        });
    }
}

/// The member has the highest zxid, and would win the election.
#[test]
fn a_member_with_missing_writes_is_never_elected() {
    for mark in ["a member stays out after a restart", "a released member has no vote"] {
        scenario(&fault_free_plan(), mark, Invariant(80), |s| {
            let (intact, last) = roll_back_majority(s, Lost::InReusedEpoch, 1)?;
            must_report(s, intact, last)?;
            let [leader] = s.roles();
            s.stop(leader);
            s.restart(intact)?;
            s.wait_ms(5_000)?;
            rejoin(s, intact)?;
            s.wait_ms(5_000)?;
            s.boot(leader)?;
            must_serve_again(s, intact)
        });
    }
}

/// The leader needs the member for its quorum, so the member keeps its vote and gets a TRUNC after `rejoin`.
#[test]
fn a_member_that_rejoins_a_leader_without_a_quorum_sets_its_files_aside() {
    scenario(&fault_free_plan(), "a released member does not truncate", Invariant(80), |s| {
        let (intact, last) = roll_back_majority(s, Lost::InKnownEpoch, 1)?;
        let other = (0..3).find(|member| *member != intact && s.roles() != [*member]).expect("there are three");
        s.stop(other);
        s.wait_ms(15_000)?;
        must_report(s, intact, last)?;
        rejoin(s, intact)?;
        s.await_all_serving()?;
        s.boot(other)?;
        must_serve_again(s, intact)
    });
}

#[test]
fn a_member_that_was_down_during_a_restore_rejoins_by_itself() {
    must_pass(&fault_free_plan(), |s| {
        let [leader, absent] = s.roles();
        create_some(s, leader, "kept", 2)?;
        let backup = s.take_backup(leader).expect("everything is committed");
        create_some(s, leader, "discarded", 5)?;
        s.stop(absent);
        s.send_backup(leader, backup)?;
        s.until("the backup is restored", |s| s.summary.restores == 1)?;
        s.boot(absent)?;
        s.await_all_serving()
    });
}

/// Commits every kind of transaction that changes no znode. The client's session must have no ephemerals.
fn change_nothing(s: &mut Script, member: usize) -> Step {
    let check = || Op::Check { path: "/".into(), version: -1 };
    s.connect_to(member)?;
    s.request(create("/common0", &open_acl()))?;
    s.request(Op::Multi(vec![]))?;
    s.request(Op::Multi(vec![check()]))?;
    s.request(Op::Multi(vec![set(b"undone"), create("/common0", &open_acl())]))?;
    end_session(s, member)?;
    s.connect_to(member)?;
    s.wait_ms(500)
}

fn end_session(s: &mut Script, member: usize) -> Step {
    s.connect_to(member)?;
    s.send_request(Op::CloseSession);
    s.wait_ms(500)
}

/// The intact member has only transactions that changed no znode, and a snapshot of them.
fn yield_by_itself(lost: Lost, newer_count: usize) -> impl Fn(&mut Script) -> Step {
    move |s| {
        let (mut before, roles @ [leader, intact, _]) = fork(s, |_, _| Ok(()))?;
        if lost == Lost::InReusedEpoch {
            change_epoch(&mut before, roles)?;
        }
        change_nothing(&mut before, intact)?;
        before.snapshot(intact)?;
        change_nothing(&mut before, intact)?;
        take_disk(s, before, intact);
        s.members[intact].file_faults.lost_writes = Some(LostWrites::that_changed_nothing());
        start_others(s, roles)?;
        create_some(s, leader, "newer", newer_count)?;
        s.boot(intact)?;
        must_serve_again(s, intact)
    }
}

/// With 30 newer writes, the leader has passed the member's zxid also in a reused epoch.
#[test]
fn transactions_that_changed_no_znode_keep_no_member_out() {
    let mark = "a member yields transactions that changed no znode";
    for lost in [Lost::InKnownEpoch, Lost::InReusedEpoch] {
        scenario(&fault_free_plan(), mark, Invariant(80), yield_by_itself(lost, 0));
        scenario(&fault_free_plan(), mark, Invariant(80), yield_by_itself(lost, 30));
        scenario(&snapshot_plan(), mark, Invariant(80), yield_by_itself(lost, 30));
    }
    let mark = "a member yields only to a snapshot";
    scenario(&fault_free_plan(), mark, Invariant(80), yield_by_itself(Lost::InKnownEpoch, 0));
    let mark = "a member forgets the commits that it has yielded";
    scenario(&fault_free_plan(), mark, Invariant(80), yield_by_itself(Lost::InReusedEpoch, 0));
}

/// Ends the second run with transactions that change nothing, and rolls the others back. Those hide the loss with
/// `hide`. The intact member must stay out nevertheless, also after a restart.
fn must_stay_out(
    s: &mut Script,
    mut before: Script,
    roles: [usize; 3],
    hide: impl Fn(&mut Script, usize) -> Step,
) -> Step {
    let [leader, intact, _] = roles;
    change_nothing(&mut before, intact)?;
    before.snapshot(intact)?;
    change_nothing(&mut before, intact)?;
    let last = Zxid(before.members[intact].durable);
    take_disk(s, before, intact);
    start_others(s, roles)?;
    hide(s, leader)?;
    must_report(s, intact, last)?;
    s.stop(intact);
    must_report_with_unchanged_log(s, intact, last)
}

/// The change is older than the member's last snapshot, so its start does not replay it.
#[test]
fn one_change_among_transactions_that_changed_nothing_keeps_a_member_out() {
    let set_acl = Op::SetAcl { path: "/common0".into(), acl: Some(open_acl().to_vec()), version: -1 };
    for change in [set_acl, Op::Multi(vec![set(b"in a multi")]), Op::CloseSession] {
        let make = |s: &mut Script, member| {
            s.connect_to(member)?;
            s.send_request(change.clone());
            s.wait_ms(500)
        };
        scenario(&fault_free_plan(), "a member yields no change of a znode", Invariant(80), |s| {
            let (mut before, roles) = fork(s, |s, _| match change {
                Op::CloseSession => s.request(create_ephemeral("/held")).and_then(|()| s.wait_ms(500)),
                _ => Ok(()),
            })?;
            make(&mut before, roles[1])?;
            must_stay_out(s, before, roles, |s, leader| make(s, leader).and_then(|()| make(s, leader)))
        });
    }
}

/// The member's last epoch has no change, and was given out again. The lineages have parted before that epoch.
#[test]
fn a_change_before_a_reused_epoch_keeps_a_member_out() {
    scenario(&fault_free_plan(), "a member yields only if the ends have its last change", Invariant(80), |s| {
        let (mut before, roles) = fork(s, |_, _| Ok(()))?;
        set_some(&mut before, roles[1], "lost", 1)?;
        change_epoch(&mut before, roles)?;
        must_stay_out(s, before, roles, |s, leader| set_some(s, leader, "newer", 30))
    });
}

/// Hands the leadership back and forth until `epoch`, with a transaction in each epoch.
fn reach_epoch(s: &mut Script, epoch: i64, [one, other]: [usize; 2]) -> Step {
    while s.epoch().0 < epoch {
        s.make_leader(if s.roles() == [one] { other } else { one })?;
        end_session(s, one)?;
    }
    Ok(())
}

/// Both lineages have had the change's epoch, but the lists of ends no longer show that its leaders differed.
#[test]
fn a_change_that_the_ends_have_forgotten_keeps_a_member_out() {
    scenario(&fault_free_plan(), "a member yields only with proof of its last change", Invariant(80), |s| {
        let (mut before, roles @ [_, intact, other]) = fork(s, |_, _| Ok(()))?;
        change_epoch(&mut before, roles)?;
        set_some(&mut before, intact, "lost", 1)?;
        let last_epoch = before.epoch().0 + 9;
        reach_epoch(&mut before, last_epoch, [intact, other])?;
        must_stay_out(s, before, roles, |s, leader| {
            set_some(s, leader, "newer", 30)?;
            reach_epoch(s, last_epoch, [leader, other])?;
            set_some(s, leader, "newest", 30)
        })
    });
}

/// No znode has the zxid of the restore, and the leader's tree descends from the backup.
#[test]
fn a_restore_that_the_others_lack_keeps_a_member_out() {
    scenario(&fault_free_plan(), "a restore is a change", Invariant(80), |s| {
        let (mut before, roles @ [leader, intact, _]) = fork(s, |_, _| Ok(()))?;
        let backup = before.take_backup(leader).expect("everything is committed");
        for run in [&mut before, &mut *s] {
            set_some(run, intact, "discarded", 1)?;
        }
        before.send_backup(leader, backup)?;
        before.until("the backup is restored", |it| it.summary.restores == 1)?;
        before.await_all_serving()?;
        before.start_handshake(intact, 40_000)?; // The client learns that its session has ended.
        before.wait_ms(500)?;
        must_stay_out(s, before, roles, |s, leader| set_some(s, leader, "newer", 30))
    });
}
