//! The leader periodically test-connects to the quorum and election ports of each voter that runs ringkeeper
//! (`zab/links.md`, rule P1). A follower only makes outbound connections, so a firewall in front of it would otherwise
//! go unnoticed until that follower is elected. A check sends no data.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Instant, LinkId, PeerAddress, ServerId};
use ringkeeper_zab::Leader;
use ringkeeper_zab::detector::timers::{PORT_CHECK_INTERVAL_MS, PORT_CHECK_MS};

use crate::replica::PeerEffect;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::links::{LinkKind, Links};

const FAILURES_UNTIL_CLOSED: u32 = 2;

/// The checks of each voter's two ports. Keyed by its quorum link, so that a restart of the voter clears its failures.
/// Empty unless this server leads.
#[derive(Default)]
pub(crate) struct PortChecks(BTreeMap<LinkId, (ServerId, [PortCheck; 2])>);

#[derive(Default)]
struct PortCheck {
    /// The addresses used by the last attempt.
    addresses: Vec<PeerAddress>,
    /// The connection attempt in flight.
    link: Option<LinkId>,
    next_attempt_at: Instant,
    consecutive_failures: u32,
}

impl PortChecks {
    pub(crate) fn tick(
        &mut self,
        leader: &mut Leader,
        ensemble: &mut Ensemble,
        links: &mut Links,
        cx: &mut Context<'_>,
    ) {
        let view = &ensemble.settings.view;
        self.0.retain(|link, (voter, _)| leader.learners().has(*link) && view.is_voter(*voter));
        for (quorum_link, voter) in leader.ringkeeper_voters().filter(|(_, voter)| view.is_voter(*voter)) {
            let (_, checks) = self.0.entry(quorum_link).or_insert_with(|| (voter, Default::default()));
            let ports = [ringkeeper_zab::Member::quorum_addresses, ringkeeper_zab::Member::election_addresses];
            for (check, addresses_of) in checks.iter_mut().zip(ports) {
                if check.link.is_some() || cx.now.mono < check.next_attempt_at {
                    continue;
                }
                let link = ensemble.voting.link_ids().next();
                links.set(link, LinkKind::PortCheck);
                check.link = Some(link);
                check.next_attempt_at = cx.now.mono.plus_ms(PORT_CHECK_MS);
                check.addresses = addresses_of(&view.members[&voter]);
                // `distance_ms` is an allowance for the measured network latency.
                let timeout_ms = PORT_CHECK_MS + ensemble.voting.mesh().distance_ms();
                cx.out.peer.push(PeerEffect::Dial { link, to: check.addresses.clone(), timeout_ms });
            }
        }
        // A voter with a closed port is the last choice for a handover, and its leader priority is ignored.
        leader.set_undialable(self.closed_ports().map(|(voter, _)| voter).collect());
    }

    pub(crate) fn on_connected(&mut self, link: LinkId, now: Instant) {
        if let Some(check) = self.finish_attempt(link) {
            check.consecutive_failures = 0;
            check.next_attempt_at = now.plus_ms(PORT_CHECK_INTERVAL_MS);
        }
    }

    pub(crate) fn on_failed(&mut self, link: LinkId) {
        if let Some(check) = self.finish_attempt(link) {
            check.consecutive_failures = check.consecutive_failures.saturating_add(1);
        }
    }

    fn finish_attempt(&mut self, link: LinkId) -> Option<&mut PortCheck> {
        let check = self.0.values_mut().flat_map(|(_, checks)| checks).find(|check| check.link == Some(link))?;
        check.link = None;
        Some(check)
    }

    /// Each address at which a voter cannot be reached.
    pub(crate) fn closed_ports(&self) -> impl Iterator<Item = (ServerId, &PeerAddress)> {
        self.0.values().flat_map(|(voter, checks)| {
            let closed = checks.iter().filter(|check| check.consecutive_failures >= FAILURES_UNTIL_CLOSED);
            closed.flat_map(|check| &check.addresses).map(|address| (*voter, address))
        })
    }
}
