//! Where the admin ports of the other members are.

use ringkeeper_config::Config;
use ringkeeper_remote::http;
use ringkeeper_state::mail::ReplicaReport;
use ringkeeper_wire::base::{PeerAddress, ServerId};
use ringkeeper_zab::View;

/// Each member's admin address: its host with this server's port number, unless `ringkeeper.consoleMembers` overrides
/// it.
pub fn admin_ports(config: &Config, replica: &ReplicaReport) -> Vec<(ServerId, PeerAddress)> {
    let view = replica.member.as_ref().and_then(|it| View::parse(&it.view).ok()).unwrap_or_default();
    let port = config.http.admin.as_ref().map_or(http::ADMIN_PORT, |admin| admin.address.port());
    let ports = view.members.into_values().map(|member| {
        let guessed = PeerAddress { host: member.addresses[0].host.clone(), port };
        (member.id, config.console.members.get(&member.id).cloned().unwrap_or(guessed))
    });
    ports.collect()
}
