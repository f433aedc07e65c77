//! Rejects a configuration in which two listeners of this server would bind the same address and port.

use std::net::{IpAddr, SocketAddr};

use super::assemble::place_of;
use super::draft::Draft;
use super::error::{ConfigError, ConfigErrorKind, Place};

/// A listener's name, the location of its setting, its IP address (`None` for a host name), and its port.
type Listener = (String, Place, Option<IpAddr>, u16);

fn listeners(draft: &Draft) -> Vec<Listener> {
    let config = &draft.config;
    let of = |key: &str, at: SocketAddr| (key.to_owned(), place_of(draft, key), Some(at.ip()), at.port());
    let own = config.ensemble.as_ref().map(|it| &it.own);
    let mut all = Vec::new();
    for (key, setting, name, address) in [
        ("clientPort", &draft.client_port, "client", config.client.client_addr),
        ("secureClientPort", &draft.secure_client_port, "TLS", config.client.secure.addr),
    ] {
        all.extend(address.map(|at| match own.filter(|_| setting.is_none()) {
            Some(own) => (format!("the {name} port of server.{}", own.id), own.place.clone(), Some(at.ip()), at.port()),
            None => of(key, at),
        }));
    }
    let http = config.http.admin.iter().chain(&config.http.metrics);
    // The server starts even if an optional HTTP port cannot be bound, so such a port is not a conflict.
    all.extend(http.filter(|port| port.is_required).map(|port| of(port.key, port.address)));
    for (own, at) in own.iter().flat_map(|own| own.addresses.iter().map(move |at| (own, at))) {
        let ip = if config.quorum.quorum_listen_on_all_ips { Some([0; 4].into()) } else { at.host.parse().ok() };
        for (name, port) in [("quorum", at.quorum_port), ("election", at.election_port)] {
            all.push((format!("the {name} port of server.{}", own.id), own.place.clone(), ip, port));
        }
    }
    all
}

pub(super) fn check_conflicts(draft: &Draft) -> Result<(), ConfigError> {
    let all = listeners(draft);
    for (at, (name, place, ip, port)) in all.iter().enumerate() {
        let is_everywhere = |ip: &Option<IpAddr>| ip.is_some_and(|ip| ip.is_unspecified());
        let overlaps =
            |other: &Option<IpAddr>| is_everywhere(ip) || is_everywhere(other) || ip.is_some() && ip == other;
        // Port 0 lets the kernel pick a free port. Equal names are one listener with several addresses.
        if let Some((other, ..)) =
            all[..at].iter().find(|it| it.0 != *name && it.3 == *port && *port != 0 && overlaps(&it.2))
        {
            let problem = format!("{other} and {name} are both {port}");
            let remedy = match name == "secureClientPort" {
                true => "give each its own port, or accept TLS on clientPort too with client.portUnification=true",
                false => "give each its own port",
            };
            return Err(ConfigError::new(ConfigErrorKind::Contradiction, place.clone(), problem, remedy));
        }
    }
    Ok(())
}
