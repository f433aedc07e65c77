//! Wildcard addresses (`0.0.0.0`, `::`) in a server's line. They tell that server where to listen, but do not tell the
//! others where it is.
//!
//! So a wildcard never replaces a known host. A view with a wildcard gets no version, which keeps other servers from
//! adopting it.

use std::net::IpAddr;

use super::{Member, MemberAddress, View};

fn is_wildcard(at: &MemberAddress) -> bool {
    at.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

/// Whether the host always refers to the local machine: `localhost`, a loopback address or a wildcard.
pub(super) fn is_local(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
}

impl Member {
    pub fn hosts_of(servers: &[Member]) -> Vec<String> {
        servers.iter().flat_map(Member::hosts).map(str::to_owned).collect()
    }

    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.addresses.iter().map(|at| &*at.host)
    }

    pub fn has_wildcard(&self) -> bool {
        self.addresses.iter().any(is_wildcard)
    }
}

impl View {
    /// A server that the others could not find with this view. If all servers are on one machine, a wildcard is good
    /// enough.
    pub fn unlocatable_member(&self) -> Option<&Member> {
        let is_one_machine = self.members.len() > 1 && self.members.values().flat_map(Member::hosts).all(is_local);
        self.members.values().find(|member| member.has_wildcard() && !is_one_machine)
    }

    /// This view, with each wildcard replaced by the host that `known` has for the same server.
    pub fn with_hosts_of(&self, known: &View) -> View {
        let mut named = self.clone();
        for member in named.members.values_mut().filter(|_| self.unlocatable_member().is_some()) {
            let Some(line) = known.members.get(&member.id) else { continue };
            for at in member.addresses.iter_mut().filter(|at| is_wildcard(at)) {
                let hosts = line.addresses.iter().filter(|other| !is_wildcard(other));
                // Prefer the address with the same quorum port.
                if let Some(other) = hosts.min_by_key(|other| other.quorum_port != at.quorum_port) {
                    at.host.clone_from(&other.host);
                }
            }
        }
        named
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(lines: &str) -> View {
        View::parse(&lines.replace(' ', "\n")).unwrap()
    }

    #[test]
    fn a_wildcard_is_shared_only_by_servers_on_one_machine() {
        let unlocatable_member = |lines| view(lines).unlocatable_member().map(|member| member.id.0);
        assert_eq!(unlocatable_member("server.1=a:1:2 server.2=0.0.0.0:1:2"), Some(2));
        assert_eq!(unlocatable_member("server.1=[::]:1:2"), Some(1), "the next one may be anywhere");
        assert_eq!(unlocatable_member("server.1=a:1:2;0.0.0.0:3 server.2=b:1:2;3"), None);
        assert_eq!(unlocatable_member("server.1=0.0.0.0:1:2 server.2=localhost:3:4"), None);
    }

    #[test]
    fn a_known_host_takes_the_place_of_a_wildcard_and_of_nothing_else() {
        let known = view("server.1=0.0.0.0:1:2 server.2=b:1:2 server.3=c:1:2");
        let named =
            view("server.1=a:1:2 server.2=[::]:5:6 server.3=moved:1:2 server.4=0.0.0.0:1:2").with_hosts_of(&known);
        assert_eq!(named, view("server.1=a:1:2 server.2=b:5:6 server.3=moved:1:2 server.4=0.0.0.0:1:2"));
    }
}
