//! Translates a member's configuration into the settings for its replica and for its connections to other members.

use std::net::SocketAddr;
use std::sync::Arc;

use ringkeeper_config::{Config, EnsembleConfig, Role};
use ringkeeper_machines::replica::{EmptyDisk, EnsembleSettings, ReconfigSettings};
use ringkeeper_wire::base::{PeerAddress, ServerId};
use ringkeeper_zab::{ClientPorts, ElectionSettings, Member, View};

use super::serve::PeerSetup;
use crate::clients::accept::TlsMode;
use crate::clients::keyring::Keyring;
use crate::peers::host_names::HostNames;
use crate::peers::{Allowed, PeerPorts, PeerTlsSettings, RebindSetup};

/// The settings of a member's replica; `None` for a standalone server.
pub fn ensemble_settings(config: &Config) -> Option<EnsembleSettings> {
    let ensemble = config.ensemble.as_ref()?;
    let (quorum, tick_ms) = (&config.quorum, u64::from(config.client.tick_time_ms));
    let mut timeouts = quorum.member.timeouts;
    if timeouts.connect_ticks == 0 {
        timeouts.connect_ticks = timeouts.init_ticks;
    }
    if timeouts.preamble_ms == 0 {
        timeouts.preamble_ms = timeouts.sync_ticks * tick_ms;
    }
    let view = view(ensemble);
    let me = ServerId(ensemble.my_id);
    Some(EnsembleSettings {
        me,
        observer: view.is_observer(me),
        view: Arc::new(view),
        reconfig: (quorum.reconfig_enabled && config.config_file.is_some()).then(|| ReconfigSettings {
            // The fewest voters that a reconfiguration may leave.
            voters_min: if quorum.standalone_enabled { 2 } else { 1 },
            own: member(&ensemble.own),
            client_ports: client_ports(config, ensemble),
            can_serve_tls: config.client.secure.obstacle.is_none(),
            // A pending list of servers, from `zoo.cfg.dynamic.next`.
            offered: ensemble.next.clone().map(Arc::new),
        }),
        // How fast clients are sent to other members before a stop.
        drain_per_second: config.drain_per_second(),
        tick_ms,
        timeouts,
        election: ElectionSettings { has_oracle: quorum.oracle_path.is_some(), ..quorum.member.election },
        // Whether an empty data directory may mean a new member, rather than one that has lost its data.
        empty_disk: if config.journal.db_autocreate { EmptyDisk::MayBeNew } else { EmptyDisk::IsNotNew },
        // Connect back to unlisted servers only if `ringkeeper.peerAddresses` admits some (`None` admits all).
        dials_unlisted: quorum.peer_networks.as_ref().is_none_or(|networks| !networks.is_empty()),
        field_bytes_max: config.client.field_bytes_max(),
        ..quorum.member
    })
}

/// Where a member listens for the others, and how it speaks to them; `None` for a standalone server. `keyring` holds
/// the keys for [`Config::members_tls`].
pub(crate) fn peer_setup(config: &Config, keyring: Option<Arc<Keyring>>) -> Option<PeerSetup> {
    let ensemble = config.ensemble.as_ref()?;
    let (own, may_change) = (member(&ensemble.own), config.quorum.reconfig_enabled);
    // This member's line may have 0.0.0.0 as its host. A reconfiguration replaces that with a name, which may not
    // resolve to a local address. So such a member keeps listening on all interfaces.
    let had_wildcard = may_change && own.has_wildcard();
    let ports = PeerPorts {
        everywhere: config.quorum.quorum_listen_on_all_ips || had_wildcard,
        // An observer serves no other observers, but a reconfiguration may make it a voter.
        for_observers: config.quorum.member.observer_master_port.filter(|_| !own.observer || may_change),
    };
    let (client_ports, clients) = (client_ports(config, ensemble), client_listeners(config));
    let all = ensemble.members.values().chain([&ensemble.own]);
    let hosts: Vec<String> = all.flat_map(|member| member.addresses.iter().map(|at| at.host.clone())).collect();
    let zoo_cfg = config.config_file.clone().filter(|_| may_change).unwrap_or_default();
    Some(PeerSetup {
        listen: ports.of(&own),
        moving: Some(RebindSetup { zoo_cfg, had_wildcard, own, hosts: hosts.clone(), ports, client_ports, clients }),
        callers: Allowed { hosts, networks: config.quorum.peer_networks.clone() },
        servers: ensemble.members.values().map(member).collect(),
        bind_attempts: config.quorum.election_port_bind_retry,
        keepalive: config.quorum.tcp_keep_alive,
        oracle: config.quorum.oracle_path.clone(),
        // `guard` is the SASL configuration between members, and `manners` the TLS configuration.
        guard: config.quorum.guard.clone(),
        manners: keyring.map(|keyring| PeerTlsSettings {
            keyring,
            host_names: (config.quorum.secure.default_verification.filter(|_| config.quorum.secure.is_on))
                .map(|scope| Arc::new(HostNames::read(&config.journal.data_dir, scope))),
            dials_tls: config.quorum.secure.is_on,
            accepts_plain: config.quorum.secure.unified,
            detection_ms: u64::from(config.quorum.secure.detection_timeout_ms),
        }),
    })
}

/// The plaintext port and the TLS port at startup: the address, if the server has that port, and the protocol.
pub(super) fn client_listeners(config: &Config) -> [(Option<SocketAddr>, TlsMode); 2] {
    let plain = if config.client.secure.unified { TlsMode::Either } else { TlsMode::Plain };
    [(config.client.client_addr, plain), (config.client.secure.addr, TlsMode::Tls)]
}

/// The same ports, with the hosts that the member's line gives them.
fn client_ports(config: &Config, ensemble: &EnsembleConfig) -> ClientPorts {
    let named = |bound: Option<SocketAddr>, listed: &Option<PeerAddress>| {
        let (ip, port) = bound.map(|at| (at.ip(), at.port()))?;
        listed.clone().filter(|at| at.port == port).or(Some(PeerAddress { host: ip.to_string(), port }))
    };
    ClientPorts {
        plain: named(config.client.client_addr, &ensemble.own.client),
        tls: named(config.client.secure.addr, &ensemble.own.secure_client),
    }
}

fn member(line: &ringkeeper_config::ensemble::Member) -> Member {
    let ringkeeper_config::ensemble::Member { id, addresses, role, client, secure_client, .. } = line.clone();
    Member { id: ServerId(id), addresses, observer: role == Role::Observer, client, secure_client }
}

fn view(ensemble: &EnsembleConfig) -> View {
    let members = ensemble.members.values().map(|line| (ServerId(line.id), member(line)));
    let by_server = |numbers: &std::collections::BTreeMap<i64, i64>| {
        numbers.iter().map(|(id, number)| (ServerId(*id), *number)).collect()
    };
    View {
        members: members.collect(),
        groups: by_server(&ensemble.groups),
        weights: by_server(&ensemble.weights),
        version: ensemble.version,
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use ringkeeper_config::{Outside, Request, assemble};
    use ringkeeper_machines::replica::PeerPort;

    use super::*;
    use crate::peers::PeerListen;

    /// A zoo.cfg, and myid 2 in every data directory.
    struct Files(String);

    impl Outside for Files {
        fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
            match path.file_name().and_then(|name| name.to_str()) {
                Some("zoo.cfg") => Ok(self.0.clone().into_bytes()),
                Some("myid") => Ok(b"2\n".to_vec()),
                _ => Err(io::ErrorKind::NotFound.into()),
            }
        }
    }

    fn config(text: &str) -> Config {
        let text = format!("tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=/d\n{text}");
        assemble(&Request::file("zoo.cfg"), &Files(text)).unwrap()
    }

    const THREE: &str = "server.1=zk1:2888:3888;2181\nserver.2=[2001:db8::2]:2889:3889;127.0.0.1:2182\n\
                         server.3=zk3:2888:3888\nserver.4=zk4:2888:3888:observer;2181\n";

    #[test]
    fn a_member_is_told_its_limits_and_who_the_others_are() {
        let config = config(&format!(
            "{THREE}connectToLearnerMasterLimit=0\nleaderServes=no\ncnxTimeout=700\nlocalSessionsEnabled=true\n"
        ));
        let settings = ensemble_settings(&config).unwrap();
        assert_eq!((settings.me, settings.observer, settings.leader_serves), (ServerId(2), false, false));
        let sessions = (settings.local_sessions, settings.local_sessions_upgrading, settings.read_only_mode);
        assert_eq!(sessions, (true, false, false));
        assert_eq!(
            settings.view.to_text().lines().collect::<Vec<_>>(),
            [
                "server.1=zk1:2888:3888:participant;0.0.0.0:2181",
                "server.2=[2001:db8::2]:2889:3889:participant;127.0.0.1:2182",
                "server.3=zk3:2888:3888:participant",
                "server.4=zk4:2888:3888:observer;0.0.0.0:2181",
                "version=0",
            ]
        );
        assert_eq!(View::parse(&settings.view.to_text()).unwrap(), *settings.view);
        let limits = settings.timeouts;
        assert_eq!((limits.init_ticks, limits.sync_ticks, limits.connect_ticks), (10, 5, 10));
        assert_eq!((settings.tick_ms, limits.cnx_ms, limits.preamble_ms), (2000, 700, 10_000));
        assert_eq!((settings.catch_up.commit_log_count, settings.catch_up.snapshot_size_factor), (500, Some(0.33)));
        let own = PeerAddress { host: "2001:db8::2".into(), port: 3889 };
        assert_eq!(settings.own().election_addresses(), [own]);
        // The client address comes from the member's own `server.N` line.
        assert_eq!(config.client.client_addr, Some("127.0.0.1:2182".parse().unwrap()));
    }

    #[test]
    fn an_observer_knows_it_has_no_vote_and_groups_are_kept() {
        let text = "server.1=a:1:2\nserver.2=b:1:2:observer\nserver.3=c:1:2\nserver.5=d:1:2\n\
                    group.1=1\ngroup.2=3:5\nweight.5=3\n";
        let settings = ensemble_settings(&config(text)).unwrap();
        assert!(settings.observer && settings.view.is_hierarchical());
        assert_eq!(settings.view.groups[&ServerId(5)], 2);
        assert_eq!([1, 2, 5].map(|id| settings.view.weight(ServerId(id))), [1, 0, 3]);
    }

    #[test]
    fn a_member_listens_at_its_own_line_or_everywhere() {
        let setup = peer_setup(&config(&format!("{THREE}electionPortBindRetry=7\ntcpKeepAlive=true\n")), None).unwrap();
        let listener = |port, number| PeerListen { port, host: Some("2001:db8::2".into()), number };
        assert_eq!(setup.listen, [listener(PeerPort::Election, 3889), listener(PeerPort::Quorum, 2889)]);
        assert_eq!((setup.bind_attempts, setup.keepalive), (7, true));

        let several = "multiAddress.enabled=true\nquorumListenOnAllIPs=true\nserver.1=a:1:2\nserver.3=c:1:2\n\
                       server.2=b:2888:3888|b2:2888:3888|b3:2890:3890\n";
        let setup = peer_setup(&config(several), None).unwrap();
        let listener = |port, number| PeerListen { port, host: None, number };
        assert_eq!(
            setup.listen,
            [
                listener(PeerPort::Election, 3888),
                listener(PeerPort::Quorum, 2888),
                listener(PeerPort::Election, 3890),
                listener(PeerPort::Quorum, 2890),
            ]
        );
    }

    #[test]
    fn a_voter_serves_observers_where_it_serves_learners_and_an_observer_serves_nobody() {
        let config = config(&format!("{THREE}observerMasterPort=2191\nobserverMaster.sizeLimit=5000\n"));
        let settings = ensemble_settings(&config).unwrap();
        assert_eq!((settings.observer_master_port, settings.observer_master_bytes_max), (Some(2191), 5000));
        let listener = PeerListen { port: PeerPort::Observers, host: Some("2001:db8::2".into()), number: 2191 };
        assert_eq!(peer_setup(&config, None).unwrap().listen.last(), Some(&listener));
        assert_eq!(peer_setup(&config, None).unwrap().listen.len(), 3);
        let text = "observerMasterPort=2191\nserver.1=a:1:2\nserver.2=b:1:2:observer\nserver.3=c:1:2\n";
        let config = self::config(text);
        assert_eq!(ensemble_settings(&config).unwrap().observer_master_port, Some(2191));
        assert!(peer_setup(&config, None).unwrap().listen.iter().all(|listener| listener.port != PeerPort::Observers));
    }

    #[test]
    fn a_standalone_server_has_no_peers() {
        let config = config("clientPort=2181\nserver.2=localhost:2888:3888\n");
        assert!(ensemble_settings(&config).is_none() && peer_setup(&config, None).is_none());
    }
}
