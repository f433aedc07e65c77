//! The voters that follow their leader, but that the leader cannot dial. Such a voter cannot lead.

use std::collections::BTreeMap;

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::phrases::CANNOT_DIAL;

use crate::roll::Roll;

/// Each voter with its closed ports.
#[derive(Clone, Debug, Default)]
pub struct Undialable(BTreeMap<ServerId, Vec<String>>);

impl Undialable {
    /// From the members' answers to `srvr`. A voter that is not in step has a trouble that explains more.
    pub fn of<'a>(roll: &Roll, answers: impl IntoIterator<Item = &'a String>) -> Undialable {
        let mut voters = BTreeMap::<ServerId, Vec<String>>::new();
        for line in answers.into_iter().flat_map(|srvr| srvr.lines()) {
            if let Some((id, address)) = line.strip_prefix(CANNOT_DIAL).and_then(|rest| rest.split_once(" at "))
                && let Ok(id) = id.parse().map(ServerId)
                && roll.is_in_step(id)
            {
                voters.entry(id).or_default().push(address.escape_debug().to_string());
            }
        }
        Undialable(voters)
    }

    /// A sentence for each voter.
    pub fn sentences(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(id, addresses)| format!("the leader cannot dial server {id} at {}", addresses.join(", ")))
    }

    /// Errors: the leader is among `ids`, and the next quorum would need one of these voters. If that voter has the
    /// longest log, nobody can lead.
    pub fn may_stop(&self, roll: &Roll, ids: &[ServerId]) -> Result<(), String> {
        let stops_leader = roll.leader().is_some_and(|(_, leader)| ids.contains(&leader));
        let counts = |id| roll.acknowledges(id) && !ids.contains(&id) && !self.0.contains_key(&id);
        if self.0.is_empty() || !stops_leader || roll.view.has_quorum_of(counts) {
            return Ok(());
        }
        let why = Vec::from_iter(self.sentences()).join(", and ");
        Err(format!("the election may fail, because {why}; open these ports, or run `ringkeeper handover` first"))
    }
}
