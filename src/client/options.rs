//! The options of a client: servers, chroot, TLS, login and timeouts.

use std::borrow::Cow;
use std::time::Duration;

use ringkeeper_auth::sasl::{Keytab, User};
use ringkeeper_auth::tls;
use ringkeeper_wire::base::{PeerAddress, path};

#[derive(Clone, Debug)]
pub struct Options {
    /// Never empty.
    pub servers: Vec<PeerAddress>,
    /// The znode that the client sees as `/`. Empty for the real root.
    pub chroot: String,
    pub tls: Option<tls::Client>,
    pub login: Option<Login>,
    pub session_timeout: Duration,
    /// How long a request waits for a connection to a server.
    pub connect_timeout: Duration,
    /// Whether to accept a read-only server, which has no quorum.
    pub accepts_read_only: bool,
}

#[derive(Clone, Debug)]
pub enum Login {
    /// The scheme `digest`.
    Digest(User),
    /// SASL with DIGEST-MD5.
    Sasl(User),
    /// Without a keytab, the tickets of `kinit` are used. If `service` has no slash, the server's host name is
    /// appended. The client tries the host name as given, and then its canonical form. `NAME/_HOST` tries the
    /// canonical name first, as Java does.
    Kerberos { keytab: Option<Keytab>, service: String },
}

impl Options {
    /// Plain connections without a login to `HOST[:PORT][,HOST[:PORT]...][/CHROOT]`.
    pub fn new(connect_string: &str) -> Result<Options, String> {
        refuse_dns_srv(connect_string).map_err(|why| format!("the connect string {why}"))?;
        let (hosts, chroot) = connect_string.split_at(connect_string.find('/').unwrap_or(connect_string.len()));
        if !chroot.is_empty() && !path::is_valid(chroot) {
            return Err(format!("the chroot `{chroot}` in the connect string is not a valid znode path"));
        }
        Ok(Options {
            servers: hosts
                .trim_end_matches(',')
                .split(',')
                .map(|host| parse_address(host.trim(), 2181))
                .collect::<Result<_, _>>()?,
            chroot: chroot.trim_end_matches('/').to_owned(),
            tls: None,
            login: None,
            session_timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(10),
            accepts_read_only: false,
        })
    }

    /// Returns the same options, restricted to one server.
    pub fn at(&self, server: &PeerAddress) -> Options {
        Options { servers: vec![server.clone()], ..self.clone() }
    }

    /// Prepends the chroot to a path.
    pub fn server_path(&self, path: &str) -> String {
        if path == "/" && !self.chroot.is_empty() { self.chroot.clone() } else { [&self.chroot, path].concat() }
    }

    /// As [`Options::server_path`]; `None` if `path` is relative or has an empty component. The server validates the
    /// characters, because ClickHouse Keeper allows more of them.
    pub(crate) fn checked_server_path<'a>(&self, path: &'a str, is_sequential: bool) -> Option<Cow<'a, str>> {
        // The server appends a number to a sequential path, so even "/" keeps its slash.
        let has_name = is_sequential || path == "/" || !path.ends_with('/');
        (path.starts_with('/') && has_name && !path.contains("//")).then(|| match &*self.chroot {
            "" => path.into(),
            chroot if is_sequential => [chroot, path].concat().into(),
            _ => self.server_path(path).into(),
        })
    }

    /// Strips the chroot from a path. A path outside the chroot stays as it is.
    pub fn client_path<'a>(&self, path: &'a str) -> &'a str {
        match path.strip_prefix(&self.chroot) {
            Some("") => "/",
            Some(rest) if rest.starts_with('/') => rest,
            _ => path,
        }
    }
}

/// Refuses the form `dns-srv://NAME` of ZooKeeper 3.10's client. The error lacks a subject, and quotes nothing.
#[doc(hidden)]
pub fn refuse_dns_srv(connect_string: &str) -> Result<(), &'static str> {
    match connect_string.to_ascii_lowercase().contains("dns-srv://") {
        true => Err("has dns-srv://, but ringkeeper does not look up DNS SRV records; list the servers as \
                     HOST:PORT,HOST:PORT"),
        false => Ok(()),
    }
}

/// `HOST`, `HOST:PORT`, or either with an IPv6 address in brackets.
pub fn parse_address(text: &str, default_port: u16) -> Result<PeerAddress, String> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok()),
        _ => (text, Some(default_port)),
    };
    match (host.trim_matches(['[', ']']), port) {
        (host, Some(port)) if !host.is_empty() => Ok(PeerAddress { host: host.to_owned(), port }),
        _ => Err(format!("`{text}` is not the address of a server; write HOST or HOST:PORT")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connect_string_has_servers_and_a_chroot() {
        let options = Options::new("a, b:1,[::1],[::2]:3/app").unwrap();
        let servers: Vec<String> = options.servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["a:2181", "b:1", "[::1]:2181", "[::2]:3"]);
        assert_eq!(["/", "/x"].map(|path| options.server_path(path)), ["/app", "/app/x"]);
        assert_eq!(["/app", "/app/x", "/apple"].map(|path| options.client_path(path)), ["/", "/x", "/apple"]);
        for wrong in ["", "a:b", ":1", "a/x/", "a:65536"] {
            assert!(Options::new(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn dns_srv_is_refused_with_the_cause() {
        for text in ["dns-srv://zk.example", "dns-srv://zk.example/app", " DNS-SRV://zk", "a:1,dns-srv://zk"] {
            assert!(Options::new(text).unwrap_err().contains("does not look up DNS SRV records"), "{text}");
        }
        assert!(Options::new("dns-srv:2181/dns-srv").is_ok());
    }
}
