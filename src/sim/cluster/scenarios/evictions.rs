//! Scripted simulations in which the operator ends a holder's session, with `end-session` or with a restore.

use super::script::{CLIENT, create_ephemeral};
use super::*;
use crate::client::ClientState;
use crate::failure::violation;
use crate::protocol::Op;

const TIMEOUT_MS: i32 = 10_000;

/// Where the holder's silence comes from.
#[derive(Clone, Copy)]
enum Fault {
    HolderIsCutOff,
    MemberIsPartitioned,
    MemberIsPaused,
}

const FAULTS: [Fault; 3] = [Fault::HolderIsCutOff, Fault::MemberIsPartitioned, Fault::MemberIsPaused];

/// Returns the holder's session.
fn take_lock(s: &mut Script, attached: usize) -> Step<i64> {
    s.connect_with_timeout(attached, TIMEOUT_MS)?;
    s.request(create_ephemeral("/lock"))?;
    s.wait_ms(50)?; // All members have the session.
    Ok(s.clients[CLIENT].session)
}

fn inject(s: &mut Script, fault: Fault, attached: usize) {
    match fault {
        Fault::HolderIsCutOff => {
            let link = s.clients[CLIENT].link.expect("the holder is connected");
            s.connections.get_mut(&link).expect("its link is open").link.is_black_holed = true;
        }
        Fault::MemberIsPartitioned => s.isolate(attached),
        Fault::MemberIsPaused => s.pause_ms(attached, 60_000),
    }
}

/// The client pings, and reconnects to one member after another, until `is_over`. That must take at most `ms`.
fn resist(s: &mut Script, ms: u64, is_over: impl Fn(&Script) -> bool) -> Step {
    for round in 0..ms as usize / 100 {
        if is_over(s) {
            return Ok(());
        }
        match s.clients[CLIENT].state {
            ClientState::Up => s.send_request(Op::Ping),
            _ if s.serves(round % 3) => s.start_handshake(round % 3, TIMEOUT_MS)?,
            _ => {}
        }
        s.wait_ms(100)?;
    }
    Err(violation!([59], "the client has kept the operator waiting for {ms} ms"))
}

fn begin_restore(s: &mut Script, leader: usize) -> Step {
    s.snapshot(leader)?;
    let backup = s.take_backup(leader).ok_or("the leader's state is not committed")?;
    s.send_backup(leader, backup)
}

/// The holder cannot see its connection close. Its lock must stay until it has had the time to notice the silence.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
fn the_operator_ends_a_holder_that_hears_nothing() {
    for (fault, asked) in FAULTS.into_iter().zip([0, 1, 0]) {
        scenario(&fault_free_plan(), "end-session waits for the holder", Invariant(49), |s| {
            let members: [usize; 3] = s.roles();
            let session = take_lock(s, members[2])?;
            inject(s, fault, members[2]);
            s.end_session_of(CLIENT, members[asked])?;
            s.until_or_violate(&[59], "the session ends", |s| !s.has_session(session))
        });
    }
}

/// As the previous test, with a restore.
/// Without the marked branch, invariant 49 fails (no session expires while its client feels connected).
#[test]
fn a_restore_ends_a_holder_that_hears_nothing() {
    for fault in FAULTS {
        scenario(&fault_free_plan(), "a restore waits for the holders", Invariant(49), |s| {
            let [leader, _, attached] = s.roles();
            take_lock(s, attached)?;
            inject(s, fault, attached);
            begin_restore(s, leader)?;
            s.until_or_violate(&[59], "the restore succeeds", |s| s.summary.restores == 1)
        });
    }
}

/// The session must end after its timeout and one tick, whatever its client does.
/// Without the marked branch, invariant 59 fails (a client cannot delay the end of its session).
#[test]
fn an_evicted_holder_pings_and_reconnects() {
    for attached in 0..2 {
        scenario(&fault_free_plan(), "an evicted client stays out", Invariant(59), |s| {
            let members: [usize; 2] = s.roles();
            let session = take_lock(s, members[attached])?;
            s.end_session_of(CLIENT, members[1])?;
            resist(s, 12_500, |s| !s.has_session(session))
        });
    }
}

/// The leader dies together with the operator's request. The next leader must end the session within promise 5.
/// Without the marked branch, invariant 59 fails (a client cannot delay the end of its session).
#[test]
fn the_leader_dies_while_an_evicted_holder_reconnects() {
    scenario(&fault_free_plan(), "an eviction is logged", Invariant(59), |s| {
        let [leader, attached] = s.roles();
        s.wait_ms(3_000)?;
        let session = take_lock(s, attached)?;
        s.end_session_of(CLIENT, leader)?;
        s.wait_ms(5_000)?;
        s.stop(leader);
        resist(s, 19_000, |s| !s.has_session(session))
    });
}

/// New clients keep taking locks while a restore waits for the first holder.
/// Without the marked branch, invariant 59 fails (a client cannot delay a restore).
#[test]
fn clients_ask_for_locks_while_a_restore_waits() {
    scenario(&fault_free_plan(), "a restore admits no new holder", Invariant(59), |s| {
        let members: [usize; 2] = s.roles();
        take_lock(s, members[1])?;
        begin_restore(s, members[0])?;
        for round in 0..8 {
            s.wait_ms(1_000)?;
            s.disconnect_client(CLIENT);
            s.clients[CLIENT].forget_session();
            s.connect_with_timeout(members[round % 2], TIMEOUT_MS)?;
            s.send_request(create_ephemeral(&format!("/lock{round}")));
        }
        s.within_ms_or_violate(5_000, 59, |s| s.until("the restore succeeds", |s| s.summary.restores == 1))
    });
}

/// A restore fails because leadership moves. The holder that it has evicted must get its session back, also when the
/// same member leads again.
#[test]
fn a_holder_returns_after_a_failed_restore() {
    must_pass(&fault_free_plan(), |s| {
        let [leader, successor] = s.roles();
        let session = take_lock(s, successor)?;
        begin_restore(s, leader)?;
        s.until("the holder is disconnected", |s| s.clients[CLIENT].state != ClientState::Up)?;
        s.make_leader(successor)?;
        s.make_leader(leader)?;
        s.connect_with_timeout(leader, TIMEOUT_MS)?;
        assert_eq!((s.clients[CLIENT].session, s.summary.restores), (session, 0));
        Ok(())
    });
}
