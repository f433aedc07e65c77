//! How a reconfiguration changes the client ports of a running server (quorum 14). ZK: QuorumPeer.processReconfig.

use ringkeeper_wire::base::PeerAddress;

use super::Member;

/// Where a server is to listen for clients, according to its `server.N` line and zoo.cfg.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientPorts {
    pub plain: Option<PeerAddress>,
    pub tls: Option<PeerAddress>,
}

impl ClientPorts {
    /// Applies a change of the server's line. A port that neither line names comes from zoo.cfg, and stays.
    pub fn follow(&mut self, old: &Member, new: &Member) {
        let knows_tls = self.tls.is_some() || new.secure_client.is_some();
        if old.secure_client != new.secure_client {
            self.tls.clone_from(&new.secure_client);
        }
        // Operators sometimes write `secureClientPort` in the position of the plaintext port.
        let is_misplaced =
            |at: &PeerAddress| new.secure_client.is_none() && self.tls.as_ref().is_some_and(|tls| tls.port == at.port);
        let listed = new.client.clone().filter(|at| !is_misplaced(at));
        // A server without TLS keeps its only port, as ZooKeeper 3.9 does.
        if listed.is_some() || knows_tls && old.client != new.client {
            self.plain = listed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_follow_what_changes_in_the_line() {
        // The ports at the start, the ends of successive lines, and the ports afterwards. 0 means none.
        for (start, ends, expected) in [
            ([5, 0], &[";5", ";5;6"][..], [5, 6]),
            ([5, 6], &[";5;6", ";6;5"], [6, 5]),
            ([5, 6], &[";5;6", ";5"], [5, 0]),
            ([5, 6], &[";5;6", ";;6"], [0, 6]),
            ([5, 6], &[";5;6", ";6"], [6, 0]),
            ([5, 6], &[";5;6", ""], [0, 0]),
            ([5, 0], &[";5", ";;6"], [0, 6]),
            ([5, 0], &[";5", ""], [5, 0]),
            ([5, 6], &["", ";7"], [7, 6]),
            ([5, 6], &["", ";;7"], [5, 7]),
            ([5, 6], &["", ";5;6", ";;6"], [0, 6]),
            ([5, 6], &[";5", ";6"], [0, 6]),
            ([0, 6], &[";;6", ";x:6;y:6"], [6, 6]),
        ] {
            let [plain, tls] = start.map(|port| (port != 0).then(|| PeerAddress { host: "0.0.0.0".into(), port }));
            let mut ports = ClientPorts { plain, tls };
            let lines = Vec::from_iter(ends.iter().map(|end| Member::parse(&format!("server.1=a:1:2{end}")).unwrap()));
            lines.windows(2).for_each(|pair| ports.follow(&pair[0], &pair[1]));
            assert_eq!([ports.plain, ports.tls].map(|at| at.map_or(0, |at| at.port)), expected, "{ends:?}");
        }
    }
}
