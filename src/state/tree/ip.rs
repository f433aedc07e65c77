//! Parses and matches the ids of the ACL scheme `ip`: an address, or a network as address/bits (parity ).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An address, left-aligned in `bits`. `width` is 32 for IPv4 and 128 for IPv6.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Address {
    bits: u128,
    width: u32,
}

impl Address {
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

/// An address and a prefix length.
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
        (bits <= address.width).then_some(Network(address, bits))
    }

    pub(crate) fn contains(&self, ip: IpAddr) -> bool {
        self.has(match ip.to_canonical() {
            IpAddr::V4(ip) => Address { bits: u128::from(ip.to_bits()) << 96, width: 32 },
            IpAddr::V6(ip) => Address { bits: ip.to_bits(), width: 128 },
        })
    }

    fn has(&self, other: Address) -> bool {
        let Network(address, bits) = *self;
        other.width == address.width && (bits == 0 || (other.bits ^ address.bits) >> (128 - bits) == 0)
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
