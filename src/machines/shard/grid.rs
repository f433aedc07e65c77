//! Tests the state transitions of a connection. In the table, each row is a phase, each column is an event, and each
//! cell is the resulting phase.
//!
//! The phases are those of [`Phase`], and `Gone` means that the connection's state has been freed:
//!
//! - `Accepted`: the client has sent nothing yet.
//! - `Connecting`: the handshake waits for the replica.
//! - `Live`: the connection has a session.
//! - `Asking`: a four-letter word waits for its reply.
//! - `Closing`: the connection is closed, but has unsent output.
//!
//! The events:
//!
//! - `word`, `handshake`, `request`: the client sends `srvr`, a connect request, or a ping.
//! - `reply`: the replica answers a write that this client never sent.
//! - `granted`, `refused`: the replica grants or refuses a session.
//! - `hangup`: the replica orders the connection closed.
//! - `report`: the statistics for a four-letter word arrive.
//! - `service`: the server stops serving clients.
//! - `peer_gone`: the client closes its socket.
//!
//! `=`: nothing changes. `.`: ignored, because the connection is closed already. `x`: the connection is closed.

use ringkeeper_state::mail::{AnswerKind, ReplicaReport, Service, SurveyKind, ToShard};
use ringkeeper_wire::base::{ConnId, SessionId, assert_grid};

use super::clients::conn::Phase;
use super::tests::rig::*;
use crate::admin::Survey;

const GRID: &str = "            word        handshake   request     reply       granted     refused     hangup      report      service     peer_gone
Accepted    Asking      Connecting  x           x           x           x           x           =           =           Gone
Connecting  =           =           =           x           Live        x           x           =           x           Gone
Live        x           x           =           x           =           x           x           =           x           Gone
Asking      =           =           =           x           x           x           x           x           =           Gone
Closing     .           .           .           .           .           .           .           .           .           Gone
";

#[test]
fn the_grid_is_as_printed() {
    assert_grid(GRID, table_cell);
}

/// Makes a connection in that phase.
fn conn_in_phase(phase: &str) -> (Rig, ConnId) {
    let mut rig = Rig::new();
    let conn = if matches!(phase, "Live" | "Closing") { rig.connect() } else { rig.accept() };
    match phase {
        "Connecting" => rig.send(conn, &handshake(SessionId::NONE, &[0; 16], 10_000)),
        "Asking" => rig.send(conn, b"srvr"),
        // The unknown opcode 99 closes the connection. The unsent error reply keeps it from being freed.
        "Closing" => rig.send(conn, &raw_request(1, 99, |_| {})),
        _ => {}
    }
    assert_eq!(phase_name(&rig, conn), phase);
    (rig, conn)
}

fn table_cell(phase: &str, event: &str) -> String {
    let (mut rig, conn) = conn_in_phase(phase);
    // A panic shows up as `!` in the table.
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| apply_event(&mut rig, conn, event)));
    let next_phase = phase_name(&rig, conn);
    match (result, next_phase) {
        (Err(_), _) => "!",
        (Ok(()), "Gone") if event == "peer_gone" => "Gone",
        (Ok(()), next_phase) if next_phase == phase => {
            if phase == "Closing" {
                "."
            } else {
                "="
            }
        }
        (Ok(()), "Closing" | "Gone") => "x",
        (Ok(()), next_phase) => next_phase,
    }
    .to_owned()
}

fn apply_event(rig: &mut Rig, conn: ConnId, event: &str) {
    let session = SessionId(0x0100_0000_0000_0009);
    match event {
        "word" => {
            rig.send(conn, b"srvr");
            rig.await_rest_of_oversized();
        }
        "handshake" => rig.send(conn, &handshake(SessionId::NONE, &[0; 16], 10_000)),
        "request" => rig.send(conn, &ping()),
        "reply" => rig.answer(conn, ok(1)),
        "granted" => rig.answer(conn, AnswerKind::Granted { session, timeout_ms: 10_000 }),
        "refused" => rig.answer(conn, AnswerKind::Refused),
        "hangup" => rig.answer(conn, AnswerKind::Hangup),
        "report" => {
            let asker = ringkeeper_wire::base::Origin { shard: SHARD, conn };
            let host = SurveyKind::Host;
            let gathered = Survey::new(1).on_ask(asker, host, &mut Vec::new()).expect("needs no shard");
            let (_, mail): (_, ToShard) = gathered.into_mail(ReplicaReport::default());
            rig.shard.on_mail(mail, rig.now, &mut rig.out);
        }
        "service" => rig.serve(Service::Nobody),
        _ => rig.shard.on_hangup(conn, &mut rig.out),
    }
}

/// The name a phase has in the grid.
fn phase_name(rig: &Rig, conn: ConnId) -> &'static str {
    match rig.shard.clients.conns.get(conn).map(|c| c.phase) {
        None => "Gone",
        Some(Phase::Accepted) => "Accepted",
        Some(Phase::Connecting { .. }) => "Connecting",
        Some(Phase::Live) => "Live",
        Some(Phase::Asking(_)) => "Asking",
        Some(Phase::Closing) => "Closing",
    }
}
