//! Finds the voters that follow the leader, but to whose ports the leader cannot connect, for example because of a
//! firewall. Such a voter cannot become the leader.

use std::collections::BTreeMap;

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::phrases::CANNOT_DIAL;

use crate::roll::Roll;

/// For each such voter, the addresses that the leader cannot reach.
#[derive(Clone, Debug, Default)]
pub struct Undialable(BTreeMap<ServerId, Vec<String>>);

impl Undialable {
    /// Parses the members' answers to `srvr`. Skips voters that are not in sync, because they have a more basic
    /// problem.
    pub fn of<'a>(roll: &Roll, answers: impl IntoIterator<Item = &'a str>) -> Undialable {
        let mut voters = BTreeMap::<ServerId, Vec<String>>::new();
        for line in answers.into_iter().flat_map(str::lines) {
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
        self.0
            .iter()
            .map(|(id, addresses)| format!("the leader cannot connect to server {id} at {}", addresses.join(", ")))
    }

    /// Checks that stopping the members `ids` does not cause an election that may fail.
    ///
    /// It fails if the leader is among them, and the remaining voters form a quorum only with an unreachable voter. If
    /// that voter has the longest log, it wins the election, but the others may be unable to connect to it.
    pub(crate) fn may_stop(&self, roll: &Roll, ids: &[ServerId]) -> Result<(), String> {
        let stops_leader = roll.leader().is_some_and(|(_, leader)| ids.contains(&leader));
        let counts = |id| roll.acknowledges(id) && !ids.contains(&id) && !self.0.contains_key(&id);
        if self.0.is_empty() || !stops_leader || roll.view.has_quorum_of(counts) {
            return Ok(());
        }
        let why = Vec::from_iter(self.sentences()).join(", and ");
        Err(format!("the election may fail, because {why}; open these ports, or run `ringkeeper handover` first"))
    }
}
