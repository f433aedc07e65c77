//! The origin of a request, by its headers: the host name that it used, and whether a proxy forwarded it.
//!
//! Another site's page can point its own name at this server (DNS rebinding), but then `Host` has that name.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use ringkeeper_config::ConsoleConfig;

pub(crate) const FORWARDED_FOR: &str = "x-forwarded-for";

pub fn is_proxied(headers: &HeaderMap) -> bool {
    [FORWARDED_FOR, "forwarded", "x-real-ip"].iter().any(|name| headers.contains_key(*name))
}

/// The header `Host` without port and brackets: empty if it cannot be parsed, `None` if it is absent.
pub fn host(headers: &HeaderMap) -> Option<String> {
    let authority = Authority::try_from(headers.get(header::HOST)?.as_bytes());
    Some(authority.map(|it| it.host().trim_matches(['[', ']']).to_owned()).unwrap_or_default())
}

/// Whether `host` is an address, `localhost`, or in `ringkeeper.consoleHosts`. The caller adds the members' names.
pub fn is_allowed_host(host: &str, config: &ConsoleConfig) -> bool {
    let mut names = config.hosts.iter().map(String::as_str).chain(["localhost"]);
    host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_configured_names_are_allowed() {
        let config = ConsoleConfig { hosts: vec!["zk.example".to_owned()], ..ConsoleConfig::default() };
        let is_allowed = |value: &str| {
            let headers = HeaderMap::from_iter([(header::HOST, value.parse().unwrap())]);
            is_allowed_host(&host(&headers).unwrap(), &config)
        };
        for value in ["10.0.0.1", "[::1]:8080", "LOCALHOST:8080", "ZK.example"] {
            assert!(is_allowed(value), "{value}");
        }
        for value in ["", "other.example", "localhost.example", "a b", "zk.example/"] {
            assert!(!is_allowed(value), "{value}");
        }
        assert_eq!(host(&HeaderMap::new()), None);
    }
}
