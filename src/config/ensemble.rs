//! Parses the member list: `server.N`, `group.G` and `weight.N`, from zoo.cfg or the dynamic file (parity CF-80 to
//! CF-99).
//!
//! Parsed and validated completely before anything is started.
//! ZK: QuorumPeer.QuorumServer, QuorumPeerConfig.parseDynamicConfig, QuorumHierarchical.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use ringkeeper_wire::base::PeerAddress;
use ringkeeper_zab::{LineError, LineOrigin, MemberAddress, ServerLine};

use super::error::{ConfigError, ConfigErrorKind, ConfigNotice, NoticeLevel, Place};
use super::value;

/// The role of a member in a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Participant,
    Observer,
}

impl Role {
    pub(super) fn parse(text: &str) -> Option<Role> {
        match text.trim().to_lowercase().as_str() {
            "participant" => Some(Role::Participant),
            "observer" => Some(Role::Observer),
            _ => None,
        }
    }
}

/// One `server.N` line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: i64,
    /// At least one; several only with `multiAddress.enabled`.
    pub addresses: Vec<MemberAddress>,
    pub role: Role,
    /// Client listener named on the line.
    pub client: Option<PeerAddress>,
    /// TLS client listener named on the line.
    pub secure_client: Option<PeerAddress>,
    pub place: Place,
}

impl Member {
    pub fn has_wildcard(&self) -> bool {
        self.addresses.iter().any(|at| at.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()))
    }
}

/// Returns a warning if all of this member's hosts (`own`) resolve to loopback, while one of `others` is a remote host.
pub fn out_of_reach(own: &[&str], others: &[&str], resolve: impl Fn(&str) -> Option<IpAddr>) -> Option<String> {
    let at = own.iter().map(|host| resolve(host).filter(IpAddr::is_loopback)).collect::<Option<Vec<_>>>()?;
    let remote_host =
        others.iter().find(|host| resolve(host).is_some_and(|ip| !ip.is_loopback() && !ip.is_unspecified()))?;
    Some(format!(
        "this server's own host {} is {}, a loopback address, where the member on {remote_host} cannot reach it; correct the server \
         line or /etc/hosts, or set quorumListenOnAllIPs=true",
        own.first()?,
        at.first()?
    ))
}

/// A validated list of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnsembleConfig {
    /// From `<dataDir>/myid`.
    pub my_id: i64,
    /// This server's line. With `reconfigEnabled` it need not be among `members`.
    pub own: Member,
    /// The member list of a reconfig that was under way when the server stopped, from `zoo.cfg.dynamic.next`.
    /// `None` unless it is newer than `members`.
    pub next: Option<ringkeeper_zab::View>,
    pub members: BTreeMap<i64, Member>,
    /// Group of each voter; empty = plain majority.
    pub groups: BTreeMap<i64, i64>,
    /// Weights that were written; others are 1.
    pub weights: BTreeMap<i64, i64>,
    /// Version of the list: the hexadecimal suffix of the dynamic file's name, 0 without one (CF-88).
    pub version: i64,
    /// The dynamic file, where there is one.
    pub dynamic_config_file: Option<PathBuf>,
}

/// The content of the member lines, before it is known whether they make an ensemble.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberLines {
    pub members: BTreeMap<i64, Member>,
    pub groups: BTreeMap<i64, i64>,
    pub weights: BTreeMap<i64, i64>,
    /// Whether there is any `group` or `weight` line.
    pub hierarchical: bool,
    /// The location of the first member line, for error messages.
    pub first_place: Option<Place>,
}

const SERVER_FORM: &str =
    "write server.N=host:quorumPort:electionPort[:participant|observer][;[clientHost:]clientPort[;[tlsHost:]tlsPort]]";

impl MemberLines {
    /// Parses a `server`, `group` or `weight` line. Returns `false` for any other key.
    pub fn take(&mut self, key: &str, text: &str, multi_address: bool, place: &Place) -> Result<bool, ConfigError> {
        if key.starts_with("server.") {
            let member = parse_member(suffix_number(key, place)?, text, multi_address, place)?;
            self.members.insert(member.id, member);
        } else if key.starts_with("group") {
            self.take_group(key, text, place)?;
        } else if key.starts_with("weight") {
            let id = suffix_number(key, place)?;
            let weight = value::parse_long(text).ok_or_else(|| {
                value_error(
                    place,
                    format!("{key}={text} is not a whole number"),
                    "write a weight, for example weight.1=1",
                )
            })?;
            self.weights.insert(id, weight);
            self.hierarchical = true;
        } else {
            return Ok(false);
        }
        self.first_place.get_or_insert_with(|| place.clone());
        Ok(true)
    }

    fn take_group(&mut self, key: &str, text: &str, place: &Place) -> Result<(), ConfigError> {
        let group = suffix_number(key, place)?;
        for id in text.split(':') {
            let id = value::parse_long(id).ok_or_else(|| {
                value_error(
                    place,
                    format!("{key}={text}: {id:?} is not a server id"),
                    "write ids with colons between, for example group.1=1:2:3",
                )
            })?;
            if self.groups.insert(id, group).is_some_and(|other| other != group) {
                return Err(value_error(
                    place,
                    format!("server {id} is in more than one group"),
                    "put each server in exactly one group",
                ));
            }
        }
        self.hierarchical = true;
        Ok(())
    }

    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.role == Role::Participant)
    }

    /// Whether the lines describe an ensemble: several participants, or one with `standaloneEnabled=false` (CF-07).
    /// Fails if they describe neither an ensemble nor a standalone server, for example only observers (CF-08).
    pub fn is_ensemble(&self, standalone_enabled: bool, notices: &mut Vec<ConfigNotice>) -> Result<bool, ConfigError> {
        let voters = self.voters().count();
        let observers = self.members.len() - voters;
        let place = self.first_place.clone();
        let contradiction = |problem: &str, remedy: &str| {
            Err(ConfigError::new(ConfigErrorKind::Contradiction, place.clone(), problem, remedy))
        };
        self.check_groups()?;
        match voters {
            0 if !standalone_enabled => contradiction(
                "standaloneEnabled=false but no participant is listed",
                "add server.N lines, or remove standaloneEnabled=false",
            ),
            0 if observers > 0 => contradiction(
                "observers without a participant cannot form an ensemble",
                "list at least one participant",
            ),
            0 => Ok(false),
            1 if standalone_enabled && observers > 0 => contradiction(
                "observers need a quorum, but only one participant is listed",
                "list more participants, or set standaloneEnabled=false",
            ),
            1 if standalone_enabled => {
                notices.push(warning(
                    place,
                    "only one server is listed: the line is ignored and the server runs standalone",
                ));
                Ok(false)
            }
            _ => {
                notices.extend(size_warning(voters).map(|text| warning(place, text)));
                Ok(true)
            }
        }
    }

    fn check_groups(&self) -> Result<(), ConfigError> {
        if !self.hierarchical {
            return Ok(());
        }
        if let Some(member) = self.voters().find(|member| !self.groups.contains_key(&member.id)) {
            let problem = format!("server {} is in no group, but groups or weights are used", member.id);
            return Err(value_error(&member.place, problem, "name every participant in exactly one group.G line"));
        }
        if let Some(id) = self.groups.keys().find(|id| !self.members.contains_key(id)) {
            let place = self.first_place.clone();
            let problem = format!("a group names server {id}, which is not listed");
            return Err(ConfigError::new(
                ConfigErrorKind::Contradiction,
                place,
                problem,
                format!("add server.{id}=... or take it out of the group"),
            ));
        }
        Ok(())
    }
}

/// The version a dynamic file's name carries: `zoo.cfg.dynamic.1a` is 0x1a; `None` without one.
pub(super) fn version_of_file_name(name: &str) -> Option<i64> {
    i64::from_str_radix(name.rsplit_once('.')?.1, 16).ok()
}

fn parse_member(id: i64, text: &str, multi_address: bool, place: &Place) -> Result<Member, ConfigError> {
    let line = ServerLine::parse(text, LineOrigin::File { multi_address })
        .map_err(|error| bad_line(&format!("server.{id}"), text, &error, place))?;
    Ok(Member {
        id,
        addresses: line.addresses,
        role: if line.observer { Role::Observer } else { Role::Participant },
        client: line.client,
        secure_client: line.secure_client,
        place: place.clone(),
    })
}

fn bad_line(key: &str, text: &str, error: &LineError<'_>, place: &Place) -> ConfigError {
    let (problem, remedy) = match error {
        LineError::TooManyParts => (format!("{key}={text} has more than two semicolons"), SERVER_FORM),
        LineError::SeveralAddresses => {
            (format!("{key} lists several addresses"), "set multiAddress.enabled=true, or list one")
        }
        LineError::MixedRoles => {
            (format!("the addresses of {key} have different roles"), "give all of them the same role")
        }
        LineError::UnpairedBracket(address) => (format!("{key}: {address:?} has an unmatched bracket"), SERVER_FORM),
        LineError::NoPorts(address) | LineError::Address(address) => {
            (format!("{key}: {address:?} is not host:quorumPort:electionPort"), SERVER_FORM)
        }
        LineError::Port { port, .. } | LineError::ListenerPort { port, .. } => return bad_port(key, port, place),
        LineError::SamePorts { port, .. } => (
            format!("{key} uses port {port} for quorum and for election"),
            "give it two different ports, by convention 2888 and 3888",
        ),
        LineError::Role(role) => (format!("{key}: {role:?} is not a role"), "write participant or observer"),
        LineError::Listener(listener) => (format!("{key}: {listener:?} is not [clientHost:]clientPort"), SERVER_FORM),
    };
    value_error(place, problem, remedy)
}

/// A port number, 0 to 65535.
pub(super) fn parse_port(key: &str, text: &str, place: &Place) -> Result<u16, ConfigError> {
    value::parse_long(text).and_then(|port| u16::try_from(port).ok()).ok_or_else(|| bad_port(key, text, place))
}

fn bad_port(key: &str, text: &str, place: &Place) -> ConfigError {
    value_error(place, format!("{key}: {text:?} is not a port"), "write a number from 0 to 65535")
}

fn suffix_number(key: &str, place: &Place) -> Result<i64, ConfigError> {
    let suffix = key.split_once('.').map_or("", |(_, suffix)| suffix);
    value::parse_long(suffix).ok_or_else(|| {
        value_error(
            place,
            format!("{key}: {suffix:?} is not a number"),
            "write the id after the dot, for example server.1",
        )
    })
}

fn value_error(place: &Place, problem: impl Into<String>, remedy: impl Into<String>) -> ConfigError {
    ConfigError::new(ConfigErrorKind::Value, place.clone(), problem, remedy)
}

const TOO_FEW_VOTERS: &str = "with fewer than three participants no failure is tolerated; list at least three";
const EVEN_VOTER_COUNT: &str =
    "an even number of participants tolerates no more failures than the odd number below it; prefer an odd number";

/// The warning for an ensemble with this number of voters.
pub fn size_warning(voters: usize) -> Option<&'static str> {
    match voters {
        0 => None,
        1 | 2 => Some(TOO_FEW_VOTERS),
        _ => voters.is_multiple_of(2).then_some(EVEN_VOTER_COUNT),
    }
}

fn warning(place: Option<Place>, text: &str) -> ConfigNotice {
    ConfigNotice { level: NoticeLevel::Warning, place, text: text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> Place {
        Place::Line { file: "zoo.cfg".into(), line: 4 }
    }

    fn lines(text: &str) -> Result<MemberLines, ConfigError> {
        let mut lines = MemberLines::default();
        for line in text.split(' ').filter(|line| !line.is_empty()) {
            let (key, value) = line.split_once('=').unwrap();
            assert!(lines.take(key, value, false, &place())?);
        }
        Ok(lines)
    }

    fn member(text: &str) -> Member {
        parse_member(1, text, true, &place()).unwrap()
    }

    #[test]
    fn every_form_of_a_server_line_is_read() {
        let plain = member("zk1:2888:3888");
        assert_eq!(plain.addresses, vec![MemberAddress { host: "zk1".into(), quorum_port: 2888, election_port: 3888 }]);
        assert_eq!((plain.role, plain.client, plain.secure_client), (Role::Participant, None, None));

        let full = member("h:1:2:OBSERVER;c:2181;s:2281");
        assert_eq!(full.role, Role::Observer);
        assert_eq!(full.client, Some(PeerAddress { host: "c".into(), port: 2181 }));
        assert_eq!(full.secure_client, Some(PeerAddress { host: "s".into(), port: 2281 }));

        assert_eq!(member("h:1:2;2181").client, Some(PeerAddress { host: "0.0.0.0".into(), port: 2181 }));
        let secure_only = member("h:1:2;;2281");
        assert_eq!((secure_only.client, secure_only.secure_client.map(|at| at.port)), (None, Some(2281)));

        let v6 = member("[2001:db8::1]:2888:3888;[::]:2181");
        assert_eq!(v6.addresses[0].host, "2001:db8::1");
        assert_eq!(v6.client, Some(PeerAddress { host: "::".into(), port: 2181 }));

        assert_eq!(member("a:1:2:observer|b:3:4:observer").addresses.len(), 2);
    }

    #[test]
    fn wrong_server_lines_say_what_would_be_right() {
        for (text, part) in [
            ("h:1", "not host:quorumPort:electionPort"),
            ("h:1:2:boss", "\"boss\" is not a role"),
            ("h:1:1", "for quorum and for election"),
            ("h:x:2", "\"x\" is not a port"),
            ("h:1:70000", "\"70000\" is not a port"),
            ("[::1:1:2", "bracket"),
            ("h:1:2;a:b:c", "[clientHost:]clientPort"),
            ("h:1:2;1;2;3", "more than two semicolons"),
            ("a:1:2:observer|b:3:4:participant", "different roles"),
            ("", "not host"),
        ] {
            let error = parse_member(1, text, true, &place()).unwrap_err().to_string();
            assert!(error.contains(part) && error.starts_with("zoo.cfg:4: "), "{text}: {error}");
        }
        let several = parse_member(1, "a:1:2|b:3:4", false, &place()).unwrap_err().to_string();
        assert!(several.contains("multiAddress.enabled=true"), "{several}");
    }

    #[test]
    fn what_is_an_ensemble_follows_cf_07_and_cf_08() {
        let one = "server.1=a:1:2";
        let two = "server.1=a:1:2 server.2=b:1:2";
        let observer = "server.9=o:1:2:observer";
        for (text, standalone_enabled, expected) in [
            ("", true, Ok(false)),
            (one, true, Ok(false)),
            (one, false, Ok(true)),
            (two, true, Ok(true)),
            (&format!("{two} {observer}"), true, Ok(true)),
            (&format!("{one} {observer}"), true, Err("observers need a quorum")),
            (&format!("{one} {observer}"), false, Ok(true)),
            (observer, true, Err("observers without a participant")),
            ("", false, Err("no participant is listed")),
        ] {
            let result = lines(text).unwrap().is_ensemble(standalone_enabled, &mut Vec::new());
            match (result, expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{text}"),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{text}: {error}"),
                (found, _) => panic!("{text} {standalone_enabled}: {found:?}"),
            }
        }
    }

    #[test]
    fn groups_must_be_disjoint_and_cover_every_voter() {
        let three = "server.1=a:1:2 server.2=b:1:2 server.3=c:1:2";
        for (more, part) in [
            ("group.1=1:2", "server 3 is in no group"),
            ("group.1=1:2 group.2=2:3", "more than one group"),
            ("group.1=1:x", "\"x\" is not a server id"),
            ("group=1", "is not a number"),
            ("weight.1=heavy", "not a whole number"),
            ("weight.1=2", "is in no group"),
            ("group.1=1:2:3:4", "server 4, which is not listed"),
            ("server.x=a:1:2", "\"x\" is not a number"),
        ] {
            let error = lines(&format!("{three} {more}"))
                .and_then(|lines| lines.is_ensemble(true, &mut Vec::new()))
                .unwrap_err()
                .to_string();
            assert!(error.contains(part), "{more}: {error}");
        }
        let whole = lines(&format!("{three} group.1=1:2 group.2=3 weight.3=0")).unwrap();
        assert!(whole.is_ensemble(true, &mut Vec::new()).unwrap());
        assert_eq!(whole.weights[&3], 0);
    }

    #[test]
    fn a_member_on_loopback_is_out_of_reach_only_of_other_machines() {
        let warns = |own, others| out_of_reach(own, others, |host| host.parse().ok()).is_some();
        assert!(warns(&["127.0.1.1"], &["unknown", "10.0.0.2"]));
        assert!(!warns(&["127.0.1.1"], &["127.0.0.2", "::1", "0.0.0.0", "unknown"]));
        assert!(!warns(&["127.0.1.1", "10.0.0.1"], &["10.0.0.2"]) && !warns(&["unknown"], &["10.0.0.2"]));
    }

    #[test]
    fn file_names_carry_versions() {
        assert_eq!(version_of_file_name("zoo.cfg.dynamic.1a"), Some(0x1a));
        assert_eq!(version_of_file_name("/x/zoo.cfg.dynamic"), None);
        assert_eq!(version_of_file_name("plain"), None);
    }
}
