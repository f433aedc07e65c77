//! Connections that ended while their mail waited for a leader. Their handshakes must not be granted any more: the
//! client may have resumed its session on another member, and would lose that connection.

use std::collections::BTreeSet;

use ringkeeper_state::mail::ToReplica;
use ringkeeper_wire::base::Origin;
use ringkeeper_wire::marks::mark;

pub struct Abandoned(BTreeSet<Origin>);

impl Abandoned {
    pub fn among<'a>(held: impl IntoIterator<Item = &'a ToReplica>) -> Abandoned {
        let gone = |mail: &ToReplica| if let ToReplica::Gone { origin, .. } = mail { Some(*origin) } else { None };
        Abandoned(held.into_iter().filter_map(gone).collect())
    }

    pub fn has(&self, origin: Origin) -> bool {
        self.0.contains(&origin) && mark("an abandoned handshake is dropped")
    }

    pub fn has_handshake(&self, mail: &ToReplica) -> bool {
        matches!(mail, ToReplica::Connect(connect) if self.has(connect.origin))
    }
}
