//! Applies a client's `reconfig` request to a view, and validates the result (parity CF-94, CF-95).
//!
//! Every member will write that view into its configuration. So a view is refused if a server could not start with it.

use std::net::IpAddr;

use ringkeeper_wire::base::{ServerId, limits};
use ringkeeper_wire::codec::request::ReconfigRequest;

use super::wildcards::is_local;
use super::{Member, View};

impl View {
    /// The view that results from the request, still with the old version.
    ///
    /// Errors: what is wrong with the request, for the log. The client is told "bad arguments".
    pub fn changed_by(&self, request: &ReconfigRequest<'_>) -> Result<View, String> {
        let texts = [&request.joining, &request.leaving, &request.members];
        let too_long = || format!("the list of servers exceeds the limit of {} bytes", limits::VIEW_BYTES_MAX);
        if texts.into_iter().flatten().map(|text| text.len()).sum::<usize>() > limits::VIEW_BYTES_MAX {
            return Err(too_long());
        }
        let next = match &request.members {
            Some(members) => View { version: self.version, ..View::parse(&members.replace(',', "\n"))? },
            None => self.with_changes(request.joining.as_deref(), request.leaving.as_deref())?,
        };
        if next.to_text().len() > limits::VIEW_BYTES_MAX {
            return Err(too_long());
        }
        if let Some(member) = next.unlocatable_member() {
            return Err(format!(
                "other members cannot reach server {} at a wildcard address; name its host",
                member.id
            ));
        }
        next.members.values().try_for_each(|member| self.check_client_ports(member))?;
        next.check()?;
        // The other members receive the view as text, so make sure that they can parse it.
        View::parse(&next.to_text()).map(|_| next)
    }

    /// Refuses a new or changed `server.N` line with a client port that is 0, or collides with another of its ports.
    /// Apache accepts such lines, so an unchanged line always passes.
    fn check_client_ports(&self, member: &Member) -> Result<(), String> {
        let is_wildcard = |host: &str| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        let is_unusable = |&(host, port): &(&str, u16)| {
            let overlaps = |it: &(&str, u16)| it.1 == port && (it.0 == host || is_wildcard(host));
            // Each listener overlaps itself.
            port == 0 || sockets(member).filter(overlaps).count() > 1
        };
        match client_sockets(member).find(is_unusable) {
            Some((_, port)) if self.members.get(&member.id) != Some(member) => Err(format!(
                "server {} cannot have the client port {port}: it is 0, or its line has that port twice",
                member.id
            )),
            _ => Ok(()),
        }
    }

    /// Applies an incremental reconfig: first removes the `leaving` ids, then adds or replaces the `joining` lines.
    fn with_changes(&self, joining: Option<&str>, leaving: Option<&str>) -> Result<View, String> {
        if self.is_hierarchical() {
            return Err(
                "incremental reconfig is not possible with groups; give the whole new list of servers".to_owned()
            );
        }
        let mut next = self.clone();
        for id in items(leaving) {
            next.members.remove(&ServerId(id.parse().map_err(|_| format!("{id:?} is not a server id"))?));
        }
        for line in items(joining) {
            let joiner = Member::parse(line)?;
            if client_sockets(&joiner).next().is_none() {
                return Err(format!("server {} has no client port", joiner.id));
            }
            next.members.insert(joiner.id, joiner);
        }
        Ok(next)
    }

    /// Errors: why this view must not be written into a configuration.
    pub fn check(&self) -> Result<(), String> {
        if let Some(id) = self.groups.keys().find(|id| !self.members.contains_key(id)) {
            return Err(format!("a group names server {id}, which is not listed"));
        }
        let mut owners = std::collections::BTreeMap::new();
        for member in self.members.values() {
            if member.id.0 < 0 {
                return Err(format!("{} is not a server id", member.id));
            }
            for (host, port) in sockets(member) {
                if host.is_empty() || !host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:%".contains(c)) {
                    return Err(format!("{host:?} is not a host name or IP address"));
                }
                let other = owners.insert((host.to_ascii_lowercase(), port), member.id);
                // Servers may share a loopback or wildcard address, because it means a different socket on each
                // machine.
                if let Some(other) = other.filter(|other| *other != member.id && !is_local(host)) {
                    return Err(format!("servers {other} and {} both use {host}:{port}", member.id));
                }
            }
        }
        Ok(())
    }
}

fn items(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn sockets(member: &Member) -> impl Iterator<Item = (&str, u16)> {
    let peers = member.addresses.iter().flat_map(|at| [(&*at.host, at.quorum_port), (&*at.host, at.election_port)]);
    peers.chain(client_sockets(member))
}

fn client_sockets(member: &Member) -> impl Iterator<Item = (&str, u16)> {
    member.client.iter().chain(&member.secure_client).map(|at| (&*at.host, at.port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(joining: &str, leaving: &str, members: Option<&str>) -> Result<String, String> {
        let (joining, leaving) = (Some(joining.into()), Some(leaving.into()));
        let request = ReconfigRequest { joining, leaving, members: members.map(Into::into), version: -1 };
        View::parse("server.1=a:1:2\nserver.2=b:1:2\nversion=7")?.changed_by(&request).map(|view| view.to_text())
    }

    #[test]
    fn servers_leave_first_and_then_join() {
        assert_eq!(
            change(" server.3=b:1:2;9 , 1=a:1:2:observer;9", "2,77", None).unwrap(),
            "server.1=a:1:2:observer;0.0.0.0:9\nserver.3=b:1:2:participant;0.0.0.0:9\nversion=7"
        );
        assert_eq!(
            change("x", "x", Some("server.5=e:1:2,version=f")).unwrap(),
            "server.5=e:1:2:participant\nversion=7"
        );
    }

    #[test]
    fn a_list_that_no_server_could_start_with_is_refused() {
        for joining in [
            "server.3=c:1:2",
            "server.3=B:2:3;9",
            "server.-3=c:1:2;9",
            "server.3=c\nd:1:2;9",
            "c:1:2;9",
            "server.3=c:1:2;[[x]:9",
        ] {
            assert!(change(joining, "", None).is_err(), "{joining}");
        }
        assert!(change("server.3=0.0.0.0:1:2;9", "", None).unwrap_err().contains("wildcard"));
        assert!(change("", "one", None).is_err());
        assert!(change("", &"9,".repeat(limits::VIEW_BYTES_MAX), None).is_err());
        assert!(change("", "", Some("server.1=a:1:2,group.1=1:2")).is_err());
    }

    #[test]
    fn a_member_keeps_a_port_for_its_clients() {
        for joining in ["server.1=a:1:2;0", "server.1=a:1:2;2", "server.1=a:1:2;a:1"] {
            assert!(change(joining, "", None).is_err(), "{joining}");
        }
        assert!(change("server.1=a:1:2;outside:2", "", None).is_ok());
        for end in [";;0", ";;2", ";9;9", ";a:9;9", ";9;a:9", ";;b:1", ";;"] {
            assert!(change(&format!("server.1=a:1:2{end}"), "", None).is_err(), "{end}");
        }
        assert_eq!(
            change("server.1=a:1:2;;9,server.2=b:1:2;x:9;y:9", "", None).unwrap(),
            "server.1=a:1:2:participant;;0.0.0.0:9\nserver.2=b:1:2:participant;x:9;y:9\nversion=7"
        );
    }
}
