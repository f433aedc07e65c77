//! Passes the home of each session from a leader to its successor in a handover. Without the homes, the successor could
//! order a late request from a client's previous member after that client's newer requests.

use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{LinkId, ServerId, SessionId};
use ringkeeper_wire::codec::succession::Home;
use ringkeeper_zab::{Leader, Learners};

use crate::replica::EnsembleSettings;
use crate::replica::core::Core;
use crate::replica::member::events::Context;

/// The home of a session whose member is no longer known. No member may write for it until its client reconnects.
const NO_MEMBER: ServerId = ServerId(-1);

/// Tells the successor where the client of each session is.
pub(crate) fn send_session_homes(
    successor: ServerId,
    leader: &mut Leader,
    settings: &EnsembleSettings,
    cx: &mut Context<'_>,
) {
    let core = &*cx.core;
    let server_by_link = leader.learners().homes();
    let home = |(session, _)| {
        let server = match core.sessions.table.owner(session)? {
            Owner::Conn(_) => settings.me,
            Owner::Learner(link) => server_by_link.get(&link).copied().unwrap_or(NO_MEMBER),
            Owner::Member(server) => server,
        };
        Some(Home { session, server, timeout_ms: core.sessions.table.longest_timeout_ms(session)? })
    };
    let homes: Vec<Home> = core.sessions.table.iter().filter_map(home).collect();
    for part in homes.chunks(settings.field_bytes_max / Home::BYTES) {
        cx.steps.leader(|out| leader.send_session_homes(successor, part, out));
    }
}

/// On the successor, stores the homes and timeouts that the leader has sent.
pub(crate) fn take_session_homes(homes: &[Home], me: ServerId, core: &mut Core) {
    for &Home { session, server, timeout_ms } in homes {
        let is_connected_here = server == me && core.sessions.table.owner(session).is_some();
        // `touch` restarts the session's timeout. A client of this server may have just reconnected with a longer
        // timeout than the old leader knows, so use the longer of the two.
        let local_timeout_ms =
            if is_connected_here { core.sessions.table.live_timeout_ms(session).unwrap_or(0) } else { 0 };
        let is_alive = core.sessions.table.touch(session, core.sessions.clock.now(), timeout_ms.max(local_timeout_ms));
        // A connection of this server stays the owner. Every other session is assigned to its home.
        if is_alive && !is_connected_here {
            core.transfer_session(session, Owner::Member(server));
        }
    }
}

/// Makes `link` the session's owner if the link leads to the session's home. Returns whether it does.
///
/// Writes are accepted only from the link that owns the session. A handover or a reconnection closes that link, so the
/// session then has only its home's server id. Its first write on the home's new link must bind it again.
pub(crate) fn rebind_session_to_link(session: SessionId, link: LinkId, learners: &Learners, core: &mut Core) -> bool {
    let Some(Owner::Member(home)) = core.sessions.table.owner(session) else { return false };
    let is_home = learners.servers().any(|server| server == (link, home));
    if is_home {
        core.sessions.table.set_owner(session, Some(Owner::Learner(link)));
    }
    is_home
}
