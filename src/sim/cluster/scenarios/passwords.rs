//! Scripted simulations of the session secret that members generate. Each client has a right password, so a refused
//! reconnection violates invariant 50.

use super::script::{CLIENT, create_ephemeral};
use super::*;
use crate::client::ClientState;
use crate::protocol::password;

fn plan() -> Plan {
    Plan { shares_secret: true, ..fault_free_plan() }
}

/// Restarts a member without its stored secret.
fn reinstall(s: &mut Script, member: usize, is_old_release: bool) -> Step {
    s.stop(member);
    let files = &mut s.members[member].epochs;
    (files.secret, files.is_old_release) = (Default::default(), is_old_release);
    s.restart(member)?;
    s.await_all_serving()?;
    s.wait_ms(200)
}

fn is_guessable(s: &Script) -> bool {
    s.clients[CLIENT].password == password(s.clients[CLIENT].session)
}

/// Reconnects to each member in turn.
fn visit_all(s: &mut Script) -> Step {
    (0..3).try_for_each(|member| s.connect_to(member))
}

/// The session begins beside an old member. That member is upgraded, and then the others lose their files.
#[test]
fn a_session_is_older_than_the_secret() {
    scenario(&plan(), "older sessions keep their passwords", Invariant(50), |s| {
        let [leader, follower, old] = s.roles();
        reinstall(s, old, true)?;
        s.connect_to(old)?;
        reinstall(s, old, false)?;
        assert!(s.members.iter().all(|member| member.epochs.secret.is_in_force()));
        visit_all(s)?;
        reinstall(s, follower, false)?;
        reinstall(s, leader, false)?;
        visit_all(s)
    });
}

/// The follower stops before it learns that the secret is in force.
#[test]
fn a_local_session_is_upgraded_as_the_secret_comes_into_force() {
    let plan = Plan { local_sessions: true, ..plan() };
    scenario(&plan, "an upgraded session keeps its password", Invariant(50), |s| {
        let [leader, follower, old] = s.roles();
        reinstall(s, old, true)?;
        s.connect_to(follower)?;
        s.stop(old);
        s.members[old].epochs.is_old_release = false;
        s.boot(old)?;
        s.until("the secret is in force", |s| s.members[leader].epochs.secret.is_in_force())?;
        s.block_one_way(leader, follower);
        s.send_request(create_ephemeral("/owned"));
        s.wait_ms(50)?;
        s.stop(follower);
        s.connect_to(leader)
    });
}

#[test]
fn a_member_returns_with_an_old_release() {
    scenario(&plan(), "the secret is suspended for a member that cannot use it", Invariant(50), |s| {
        let [leader, _, old] = s.roles();
        reinstall(s, old, true)?;
        s.connect_to(leader)?;
        visit_all(s)?;
        s.make_leader(old)?;
        visit_all(s)
    });
}

/// The client is connected to a member that stays, and reconnects only if it has to.
#[test]
fn a_rollback_is_announced() {
    scenario(&plan(), "clients fetch Apache's passwords before a rollback", Invariant(50), |s| {
        let [leader, follower, old] = s.roles();
        s.connect_to(follower)?;
        assert!(!is_guessable(s));
        s.members[old].epochs.is_migrating = true;
        reinstall(s, old, false)?;
        if s.clients[CLIENT].state != ClientState::Up {
            s.connect_to(leader)?;
        }
        reinstall(s, old, true)?;
        s.connect_to(old)
    });
}

#[test]
fn the_first_session_is_unguessable_and_outlives_every_file() {
    must_pass(&plan(), |s| {
        s.connect_to(0)?;
        for member in 0..3 {
            reinstall(s, member, false)?;
            s.make_leader(member)?;
            visit_all(s)?;
            assert!(!is_guessable(s));
        }
        Ok(())
    });
}
