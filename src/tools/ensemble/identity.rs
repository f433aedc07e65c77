//! The address of an admin port, and the request that finds out which server is behind it.
//!
//! Commands often guess the address, so the request sends no password.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, ToSocketAddrs};

use ringkeeper_client::{Error, Options, parse_address};
use ringkeeper_history::json::parse_hex;
use ringkeeper_remote::answers::{MemberReport, ZxidRange};
use ringkeeper_remote::http;
use ringkeeper_remote::http::Sender;
use ringkeeper_state::mail::MissingWrites;
use ringkeeper_state::snapshot::Provenance;
use ringkeeper_sys::socket_owner;
use ringkeeper_wire::base::{PeerAddress, ServerId, Zxid};
use ringkeeper_zab::{Member, View};
use serde_json::Value;

use super::{ask, route_or_commands};

/// Apache ZooKeeper's default for `jute.maxbuffer`.
const APACHE_DEFAULT_MAXBUFFER: u64 = 0xfffff;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct AdminAddress {
    /// `http://`, `https://`, or empty.
    pub scheme: &'static str,
    pub at: PeerAddress,
}

impl AdminAddress {
    pub(super) fn parse_list(list: &str) -> Result<Vec<AdminAddress>, String> {
        let ports = Vec::from_iter(list.split(',').map(str::trim).filter(|port| !port.is_empty()));
        if ports.is_empty() {
            return Err("--admin names no admin port".to_owned());
        }
        let mut ports = ports.into_iter().map(AdminAddress::parse).collect::<Result<Vec<_>, _>>()?;
        ports.dedup();
        Ok(ports)
    }

    pub(crate) fn parse(text: &str) -> Result<AdminAddress, String> {
        let scheme = ["http://", "https://"].into_iter().find(|it| text.starts_with(it)).unwrap_or_default();
        Ok(AdminAddress { scheme, at: parse_address(text[scheme.len()..].trim_end_matches('/'), http::ADMIN_PORT)? })
    }

    pub(crate) fn with_default_port(host: &str) -> AdminAddress {
        AdminAddress { scheme: "", at: PeerAddress { host: host.to_owned(), port: http::ADMIN_PORT } }
    }

    /// Converts an address that this server has reported into an address that works from here.
    /// If a remote server reports `localhost`, it means its own host.
    pub(crate) fn resolve_reported(&self, reported: PeerAddress) -> AdminAddress {
        let is_remote_localhost = http::is_on_this_host(&reported) && !http::is_on_this_host(&self.at);
        AdminAddress {
            scheme: self.scheme,
            at: if is_remote_localhost { PeerAddress { port: reported.port, ..self.at.clone() } } else { reported },
        }
    }

    pub(crate) fn with_host(&self, host: &str) -> AdminAddress {
        AdminAddress { scheme: self.scheme, at: PeerAddress { host: host.to_owned(), port: self.at.port } }
    }
}

impl fmt::Display for AdminAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.scheme, self.at)
    }
}

/// What a server reports about itself on its admin port.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    /// `None` for a standalone server, and for an Apache ZooKeeper server without a leader.
    pub id: Option<ServerId>,
    /// The ensemble's member list.
    pub list: Option<View>,
    /// False for Apache ZooKeeper, which reports only the member list that it started with.
    pub is_list_current: bool,
    /// The TLS client port if this command uses TLS, and otherwise the plain client port.
    pub client_port: Option<u16>,
    /// The members' admin addresses, as far as this server knows them.
    pub admin_ports: BTreeMap<ServerId, PeerAddress>,
    pub version: Option<String>,
    pub zxid: Option<String>,
    pub jute_maxbuffer: Option<u64>,
    pub not_ready_reason: Option<String>,
    /// The server's own explanation of why no leader is elected.
    pub no_quorum_reason: Option<String>,
    /// The voters that cannot vote because they have no usable data, as after a disk replacement.
    pub voters_without_data: Vec<ServerId>,
    /// The members whose data belongs to another ensemble than this server's data.
    pub foreign_members: Vec<ServerId>,
    /// The acknowledged writes that this server has, and that its leader lacks.
    pub missing_writes: Option<MissingWrites>,
    /// The file of the admin key, on the server's host.
    pub key_file: Option<String>,
    pub certificate_problems: Vec<String>,
    /// The settings that affect latency, by key.
    pub tuning: BTreeMap<String, String>,
    /// The placement of its threads, in words.
    pub placement: Option<String>,
    pub login_problems: Vec<String>,
    /// The unique id and the display name of the server's ensemble.
    pub ensemble: Provenance,
    /// The ages of the backups and the history in seconds, by metric name. -1 means that none exists.
    pub ages: BTreeMap<String, i64>,
    /// The plain and the TLS client port, as far as they are known.
    pub(super) client_ports: Vec<u16>,
    election_port: Option<u16>,
}

pub(crate) fn missing_writes(range: ZxidRange) -> Option<MissingWrites> {
    Some(MissingWrites { after: Zxid(parse_hex(&range.after)?), through: Zxid(parse_hex(&range.through)?) })
}

impl Identity {
    /// Asks the port with `GET /member`, or with ZooKeeper's AdminServer commands if it does not have that path.
    pub(crate) fn ask(options: &Options, admin: &AdminAddress) -> Result<Identity, Error> {
        let route = || match MemberReport::of(ask::get(Sender::Anonymous, options, admin, "/member")?) {
            report if report.ready.is_some() => Ok(Identity::of(report, options.tls.is_some())),
            _ => Err(Error::Protocol(format!("{admin} does not serve /member"))),
        };
        let mut identity = route_or_commands(route, || Identity::by_commands(options, admin))?;
        if identity.claims_ports_of_another_user(&admin.at) {
            // Without these fields, the port matches no server, so only --admin can select it.
            identity =
                Identity { id: None, client_port: None, client_ports: Vec::new(), election_port: None, ..identity };
        }
        Ok(Identity { list: identity.list.map(|list| replace_wildcard_host(list, &admin.at.host)), ..identity })
    }

    /// Any user of this host can listen on a free port, and report the ports of somebody else's server.
    fn claims_ports_of_another_user(&self, admin: &PeerAddress) -> bool {
        if !http::is_on_this_host(admin) {
            return false;
        }
        let listener_owners = |port: u16| {
            let addresses = (&*admin.host, port).to_socket_addrs().into_iter().flatten();
            BTreeSet::from_iter(addresses.filter_map(socket_owner::of_listener))
        };
        let mut strangers = listener_owners(admin.port);
        strangers.retain(|uid| ![0, rustix::process::geteuid().as_raw()].contains(uid));
        let belongs_to_another = |port: &u16| {
            let owners = listener_owners(*port);
            !owners.is_empty() && !strangers.is_subset(&owners)
        };
        !strangers.is_empty() && self.client_ports.iter().chain(&self.election_port).any(belongs_to_another)
    }

    fn of(report: MemberReport, is_tls: bool) -> Identity {
        let parse_id = |id: &str| id.parse().ok().map(ServerId);
        let ids = |ids: Option<Vec<String>>| ids.iter().flatten().filter_map(|id| parse_id(id)).collect();
        let (id, list) = (report.id.as_deref().and_then(parse_id), report.list.and_then(|it| View::parse(&it).ok()));
        let admin_port =
            |(id, at): (&String, &Value)| Some((parse_id(id)?, parse_address(at.as_str()?, http::ADMIN_PORT).ok()?));
        Identity {
            election_port: id.and_then(|id| Some(list.as_ref()?.members.get(&id)?.addresses[0].election_port)),
            id,
            list,
            is_list_current: true,
            ensemble: Provenance { identity: report.ensemble, name: report.name },
            ages: serde_json::from_value(report.ages.into()).unwrap_or_default(),
            client_ports: report.client_port.into_iter().chain(report.secure_client_port).collect(),
            client_port: if is_tls { report.secure_client_port } else { report.client_port },
            admin_ports: report.admin_ports.iter().filter_map(admin_port).collect(),
            version: report.version,
            placement: report.placement,
            zxid: report.zxid,
            jute_maxbuffer: report.jute_maxbuffer,
            no_quorum_reason: report.no_quorum_reason,
            foreign_members: ids(report.foreign_members),
            missing_writes: report.missing_writes.and_then(missing_writes),
            key_file: report.key_file,
            voters_without_data: ids(report.voters_without_data),
            certificate_problems: report.certificate_problems,
            tuning: serde_json::from_value(report.tuning.into()).unwrap_or_default(),
            login_problems: report.login_problems,
            not_ready_reason: report.reason.filter(|_| report.ready == Some(false)),
        }
    }

    /// Uses ZooKeeper's AdminServer commands, for a server without the route `/member`.
    /// Apache's system properties contain passwords, so only the member list and a size limit are kept from them.
    fn by_commands(options: &Options, admin: &AdminAddress) -> Result<Identity, Error> {
        let state = ask::get(Sender::Anonymous, options, admin, "/commands/zabstate")?;
        let optional = |target| ask::get(Sender::Anonymous, options, admin, target).unwrap_or_default();
        let properties = optional("/commands/system_properties");
        let lines = properties.as_object().into_iter().flatten().filter_map(|(key, value)| {
            let key = key.strip_prefix("zookeeper.")?;
            let (kind, id) = key.split_once('.')?;
            let is_membership_key = matches!(kind, "server" | "group" | "weight") && id.parse::<i64>().is_ok();
            is_membership_key.then_some(format!("{key}={}\n", value.as_str()?))
        });
        let plain_port = || port(&optional("/commands/configuration")["client_port"]);
        // The fallback is a route of ringkeeper's web console, which also reports the client port.
        let console_reported_port = || port(&optional("/api/own/pulse")["answer"]["client_port"]);
        let client_port = options.tls.is_none().then(|| plain_port().or_else(console_reported_port)).flatten();
        Ok(Identity {
            id: server_id(&state["myid"]),
            list: View::parse(&lines.collect::<String>()).ok().filter(|list| !list.members.is_empty()),
            client_port,
            client_ports: client_port.into_iter().collect(),
            version: text(&optional("/commands/environment")["zookeeper.version"]),
            zxid: text(&state["last_zxid"]),
            jute_maxbuffer: match properties["jute.maxbuffer"].as_str() {
                Some(text) => text.parse().ok(),
                // The property is not set. Assume Apache's default only if the server runs in a JVM.
                None => properties["java.vm.name"].is_string().then_some(APACHE_DEFAULT_MAXBUFFER),
            },
            election_port: state["election_address"]["all_ports"].get(0).and_then(port),
            ..Identity::default()
        })
    }

    /// Whether this server is `member`. Also compares the election port, because ensembles on one host may share ids.
    pub(crate) fn is_member(&self, member: &Member) -> bool {
        self.id == Some(member.id) && member.addresses.iter().any(|it| Some(it.election_port) == self.election_port)
    }

    /// Whether this server could be `member`, going by its member list.
    /// Apache ZooKeeper reports no id while it has no leader.
    pub(crate) fn may_be_member(&self, member: &Member) -> bool {
        let own = self.list.as_ref().and_then(|list| list.members.get(&member.id));
        self.id.is_none() && own.is_some_and(|own| own.election_addresses() == member.election_addresses())
    }
}

/// Replaces `0.0.0.0`, which a server may have in its own `server.N` line, with the `host` at which it was reached.
pub(crate) fn replace_wildcard_host(mut list: View, host: &str) -> View {
    let addresses = list.members.values_mut().flat_map(|member| &mut member.addresses);
    for address in addresses.filter(|it| it.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())) {
        host.clone_into(&mut address.host);
    }
    list
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn port(value: &Value) -> Option<u16> {
    value.as_u64()?.try_into().ok()
}

fn server_id(value: &Value) -> Option<ServerId> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok()).map(ServerId)
}
