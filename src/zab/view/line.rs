//! The value of a `server.N` line: `host:quorumPort:electionPort[:role][|...][;[host:]clientPort[;[host:]tlsPort]]`.
//!
//! This parser serves both configuration files and views. ZK: QuorumPeer.QuorumServer.

use ringkeeper_wire::base::PeerAddress;

use super::MemberAddress;

/// Where a line comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LineOrigin {
    /// Written by hand, so read as leniently as Java does: colons may trail, and a port may have a sign.
    File { multi_address: bool },
    /// From a peer or a `reconfig` request.
    View,
}

#[derive(PartialEq, Eq, Debug)]
pub struct ServerLine {
    pub addresses: Vec<MemberAddress>,
    pub observer: bool,
    pub client: Option<PeerAddress>,
    pub secure_client: Option<PeerAddress>,
}

/// What is wrong, with the piece of the line that shows it.
#[derive(PartialEq, Eq, Debug)]
pub enum LineError<'a> {
    TooManyParts,
    SeveralAddresses,
    MixedRoles,
    UnpairedBracket(&'a str),
    NoPorts(&'a str),
    Address(&'a str),
    Port { address: &'a str, port: &'a str },
    SamePorts { address: &'a str, port: u16 },
    Role(&'a str),
    Listener(&'a str),
    ListenerPort { listener: &'a str, port: &'a str },
}

impl ServerLine {
    pub fn parse(text: &str, origin: LineOrigin) -> Result<Self, LineError<'_>> {
        // Java's split drops trailing empty parts: "a;2181;" is "a;2181".
        let parts: Vec<&str> = text.trim_end_matches(';').splitn(4, ';').collect();
        if parts.len() > 3 {
            return Err(LineError::TooManyParts);
        }
        let listener = |at: usize| parts.get(at).filter(|it| !it.is_empty()).map(|it| origin.listener(it)).transpose();
        let (client, secure_client) = (listener(1)?, listener(2)?);
        if origin == (LineOrigin::File { multi_address: false }) && parts[0].contains('|') {
            return Err(LineError::SeveralAddresses);
        }
        let (mut addresses, mut observer) = (Vec::new(), None);
        for address in parts[0].split('|') {
            let (address, role) = origin.address(address)?;
            if role.is_some_and(|role| *observer.get_or_insert(role) != role) {
                return Err(LineError::MixedRoles);
            }
            addresses.push(address);
        }
        Ok(ServerLine { addresses, observer: observer.unwrap_or(false), client, secure_client })
    }
}

impl LineOrigin {
    /// The address and, if it names a role, whether that is `observer`.
    fn address(self, address: &str) -> Result<(MemberAddress, Option<bool>), LineError<'_>> {
        let fields = self.fields(address).ok_or(LineError::UnpairedBracket(address))?;
        let (host, quorum, election) = match fields[..] {
            [_] => return Err(LineError::NoPorts(address)),
            [host, quorum, election] | [host, quorum, election, _] if !host.is_empty() => (host, quorum, election),
            _ => return Err(LineError::Address(address)),
        };
        let port = |port| self.port(port).ok_or(LineError::Port { address, port });
        let (quorum_port, election_port) = (port(quorum)?, port(election)?);
        if quorum_port == election_port {
            return Err(LineError::SamePorts { address, port: quorum_port });
        }
        let observer = match fields.get(3) {
            None => None,
            Some(role) if role.trim().eq_ignore_ascii_case("participant") => Some(false),
            Some(role) if role.trim().eq_ignore_ascii_case("observer") => Some(true),
            Some(role) => return Err(LineError::Role(role)),
        };
        Ok((MemberAddress { host: host.to_owned(), quorum_port, election_port }, observer))
    }

    /// `port` or `host:port`. A port alone listens on every address.
    fn listener(self, listener: &str) -> Result<PeerAddress, LineError<'_>> {
        let (host, port) = match self.fields(listener).as_deref() {
            Some(&[port]) => ("0.0.0.0", port),
            Some(&[host, port]) => (host, port),
            _ => return Err(LineError::Listener(listener)),
        };
        Ok(PeerAddress {
            host: host.to_owned(),
            port: self.port(port).ok_or(LineError::ListenerPort { listener, port })?,
        })
    }

    /// Splits at colons. A valid address has at most four fields, so any excess stays together in a fifth, which the
    /// caller rejects. `None` for an unpaired bracket.
    fn fields(self, text: &str) -> Option<Vec<&str>> {
        let bracketed = text.starts_with('[');
        let text = if bracketed || self == LineOrigin::View { text } else { text.trim_end_matches(':') };
        match split_host(text) {
            Some((host, rest)) => Some([host].into_iter().chain(rest.splitn(4, ':')).collect()),
            None => (!bracketed).then(|| vec![text]),
        }
    }

    fn port(self, text: &str) -> Option<u16> {
        match self {
            LineOrigin::File { .. } => text.parse::<i64>().ok()?.try_into().ok(),
            LineOrigin::View => text.parse().ok(),
        }
    }
}

/// A host and the text after its colon; an IPv6 address is in brackets. `None` without a colon.
fn split_host(text: &str) -> Option<(&str, &str)> {
    match text.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) = rest.split_once(']')?;
            Some((host, rest.strip_prefix(':')?))
        }
        None => text.split_once(':'),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_origin_of_a_server_line_has_its_own_leniency() {
        for (text, in_file, in_view) in [
            ("h:1:2:Observer;2181;", true, true),
            ("h:1:2:", true, false),
            ("h:1:2;2181:", true, false),
            ("h:-0:2", true, false),
            ("h:1:2;2181;unknown", false, false),
            ("a:1:2|b:1:2", false, true),
            ("[::1]:1:2:", false, false),
            ("h:1:2:observer:x", false, false),
        ] {
            assert_eq!(ServerLine::parse(text, LineOrigin::File { multi_address: false }).is_ok(), in_file, "{text}");
            assert_eq!(ServerLine::parse(text, LineOrigin::View).is_ok(), in_view, "{text}");
        }
    }
}
