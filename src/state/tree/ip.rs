//! Parses and matches the ids of the ACL scheme `ip`: an address, or a network as address/bits (parity ).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An address, left-aligned in `bits`. `width` is 32 for IPv4 and 128 for IPv6.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Address {
    bits: u128,
    width: u32,
}

impl Address {
    fn of(ip: IpAddr) -> Address {
        match ip.to_canonical() {
            IpAddr::V4(ip) => Address { bits: u128::from(ip.to_bits()) << 96, width: 32 },
            IpAddr::V6(ip) => Address { bits: ip.to_bits(), width: 128 },
        }
    }

    /// The network of this address that has a prefix of `length` bits.
    fn network(self, length: u32) -> Network {
        Network(Address { bits: self.bits & !u128::MAX.checked_shr(length).unwrap_or(0), ..self }, length)
    }

    fn parse(text: &str) -> Option<Address> {
        if text.contains(':') {
            // Neither an embedded IPv4 address nor a zone is understood.
            let plain = text.bytes().all(|byte| byte == b':' || byte.is_ascii_hexdigit());
            let address: Ipv6Addr = if plain { text.parse().ok()? } else { return None };
            return Some(Address { bits: address.to_bits(), width: 128 });
        }
        let mut parts = text.split('.');
        let mut octets = [0u8; 4];
        for octet in &mut octets {
            let part = parts.next()?;
            let digits = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            *octet = if digits { part.parse().ok()? } else { return None };
        }
        let bits = u128::from(Ipv4Addr::from(octets).to_bits()) << 96;
        parts.next().is_none().then_some(Address { bits, width: 32 })
    }
}

/// An address and a prefix length. The address has no bits beyond the prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Network(Address, u32);

impl Network {
    pub(crate) fn parse(text: &str) -> Option<Network> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (Address::parse(address)?, Some(bits)),
            None => (Address::parse(text)?, None),
        };
        let bits = match bits {
            Some(bits) => bits.parse().ok()?,
            None => address.width,
        };
        (bits <= address.width).then(|| address.network(bits))
    }

    fn has(&self, other: Address) -> bool {
        other.network(self.1) == *self
    }
}

/// Networks with permission bits. A lookup costs one search for each prefix length, however many networks there are.
#[derive(Clone, Debug)]
pub(crate) struct Networks {
    sorted: Box<[(Network, i32)]>,
    prefix_lengths: Box<[u32]>,
}

impl Networks {
    pub(crate) fn new(perms_by_network: BTreeMap<Network, i32>) -> Networks {
        let prefix_lengths = BTreeSet::from_iter(perms_by_network.keys().map(|network| network.1));
        Networks {
            sorted: perms_by_network.into_iter().collect(),
            prefix_lengths: prefix_lengths.into_iter().collect(),
        }
    }

    /// Whether a network of `ip` has any of the `wanted` bits.
    pub(crate) fn allow_any(&self, ip: IpAddr, wanted: i32) -> bool {
        self.prefix_lengths.iter().any(|length| {
            let found = self.sorted.binary_search_by_key(&Address::of(ip).network(*length), |(network, _)| *network);
            found.is_ok_and(|at| self.sorted[at].1 & wanted != 0)
        })
    }
}

/// Whether `text` may be the id of an `ip` entry.
pub(super) fn is_network(text: &str) -> bool {
    Network::parse(text).is_some()
}

/// A client's address, parsed once for a whole list.
pub(super) struct Caller(Address);

impl Caller {
    /// `None` if the address cannot be parsed. It then matches no network.
    pub(super) fn new(address: &str) -> Option<Caller> {
        Address::parse(address).map(Caller)
    }

    /// Whether the address is in the network. A network that cannot be parsed has no addresses.
    pub(super) fn is_in(&self, network: &str) -> bool {
        Network::parse(network).is_some_and(|network| network.has(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(caller: &str, network: &str) -> bool {
        Caller::new(caller).is_some_and(|caller| caller.is_in(network))
    }

    #[test]
    fn each_network_of_an_address_adds_its_permissions() {
        let entries = [("10.9.9.9/8", 1), ("10.1.2.0/24", 2), ("10.1.2.4", 4), ("::/0", 8), ("10.1.3.0/24", 16)];
        let networks = Networks::new(entries.map(|(text, perms)| (Network::parse(text).unwrap(), perms)).into());
        let perms =
            |ip: &str| (0..5).map(|bit| 1 << bit).filter(|it| networks.allow_any(ip.parse().unwrap(), *it)).sum();
        assert_eq!(["10.1.2.3", "::ffff:10.1.2.4", "11.1.2.4", "a00::1"].map::<_, i32>(perms), [3, 7, 0, 8]);
    }

    #[test]
    fn an_address_matches_itself_and_its_networks() {
        for (caller, network) in [
            ("10.1.2.3", "10.1.2.3"),
            ("10.1.2.3", "10.1.2.3/32"),
            ("10.1.2.3", "10.1.0.0/16"),
            ("10.1.2.3", "10.255.0.0/8"),
            ("10.1.2.3", "0.0.0.0/0"),
            ("0:0:0:0:0:0:0:1", "::1"),
            ("2001:db8::5", "2001:db8:0:0:0:0:0:0/32"),
            ("2001:db8::5", "::/0"),
        ] {
            assert!(matches(caller, network), "{caller} {network}");
        }
        for (caller, network) in [
            ("10.1.2.3", "10.1.2.4"),
            ("10.1.2.3", "10.2.0.0/16"),
            ("10.1.2.3", "::/0"),
            ("::1", "0.0.0.0/0"),
            ("::ffff:a01:203", "10.1.2.3"),
            ("10.1.2.3", "10.1.2.3/33"),
            ("10.1.2.3", "10.1.2.3/-1"),
            ("10.1.2.3", "10.1.2"),
            ("10.1.2.3", "10.1.2.3.4"),
            ("10.1.2.3", "10.1.2.256"),
            ("10.1.2.3", ""),
            ("", ""),
        ] {
            assert!(!matches(caller, network), "{caller} {network}");
        }
    }

    #[test]
    fn invalid_networks_are_refused() {
        for good in ["1.2.3.4", "1.2.3.4/0", "fe80::/10", "1:2:3:4:5:6:7:8", "1:2:3:4:5:6:7::"] {
            assert!(is_network(good), "{good}");
        }
        for bad in [
            "",
            "/",
            "a.b.c.d",
            "1.2.3.4/x",
            "::ffff:1.2.3.4",
            "fe80::1%eth0",
            "1:2:3:4:5:6:7:8:9",
            "1::2::3",
            "1:2:3:4::5:6:7:8",
            "12345::",
            "::/129",
            "localhost",
        ] {
            assert!(!is_network(bad), "{bad}");
        }
    }
}
