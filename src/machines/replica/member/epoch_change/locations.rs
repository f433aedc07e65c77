//! Passes the location of each session from a leader to its successor in a handover. Without the locations, the
//! successor could order a late request from a client's previous member after that client's newer requests.

use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{LinkId, ServerId, SessionId};
use ringkeeper_wire::codec::succession::SessionLocation;
use ringkeeper_zab::{Leader, Learners};

use crate::replica::EnsembleSettings;
use crate::replica::core::Core;
use crate::replica::member::events::Context;

/// The location of a session whose member is no longer known. No member may write for it until its client reconnects.
const NO_MEMBER: ServerId = ServerId(-1);

/// Tells the successor where the client of each session is.
pub(crate) fn send_session_locations(
    successor: ServerId,
    leader: &mut Leader,
    settings: &EnsembleSettings,
    cx: &mut Context<'_>,
) {
    let core = &*cx.core;
    let server_by_link = leader.learners().server_by_link();
    let location = |(session, _)| {
        let server = match core.session_table().owner(session)? {
            Owner::Conn(_) => settings.me,
            Owner::Learner(link) => server_by_link.get(&link).copied().unwrap_or(NO_MEMBER),
            Owner::Member(server) => server,
        };
        Some(SessionLocation { session, server, timeout_ms: core.session_table().longest_timeout_ms(session)? })
    };
    let locations: Vec<SessionLocation> = core.session_table().iter().filter_map(location).collect();
    for part in locations.chunks(settings.field_bytes_max / SessionLocation::BYTES) {
        cx.steps.leader(|out| leader.send_session_locations(successor, part, out));
    }
}

/// On the successor, stores the locations and timeouts that the leader has sent.
pub(crate) fn take_session_locations(locations: &[SessionLocation], me: ServerId, core: &mut Core) {
    for &SessionLocation { session, server, timeout_ms } in locations {
        let is_connected_here = server == me && core.session_table().owner(session).is_some();
        // `touch` restarts the session's timeout. A client of this server may have just reconnected with a longer
        // timeout than the old leader knows, so use the longer of the two.
        let local_timeout_ms =
            if is_connected_here { core.session_table().live_timeout_ms(session).unwrap_or(0) } else { 0 };
        let is_alive = core.touch_session(session, timeout_ms.max(local_timeout_ms));
        // A connection of this server stays the owner. Every other session is assigned to its location.
        if is_alive && !is_connected_here {
            core.transfer_session(session, Owner::Member(server));
        }
    }
}

/// Makes `link` the session's owner if the link leads to the session's location. Returns whether it does.
///
/// Writes are accepted only from the link that owns the session. A handover or a reconnection closes that link, so the
/// session then has only that member's server id. Its first write on the member's new link must bind it again.
pub(crate) fn rebind_session_to_link(session: SessionId, link: LinkId, learners: &Learners, core: &mut Core) -> bool {
    let Some(Owner::Member(location)) = core.session_table().owner(session) else { return false };
    let is_located_there = learners.servers().any(|server| server == (link, location));
    if is_located_there {
        core.set_owner(session, Some(Owner::Learner(link)));
    }
    is_located_there
}
