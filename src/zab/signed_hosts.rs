//! Lets a server prove that it belongs to the ensemble, to a member whose view does not include it. This happens when
//! that member has missed a reconfiguration.
//!
//! With reconfiguration enabled, members share a random membership key. A leader sends it to its learners as a comment
//! in the view of NEWLEADER. A server that has the key appends its own hosts to each notification, signed with
//! the key (HMAC-SHA256). Apache ignores both the comment and the bytes behind a notification's view.
//!
//! A valid signature allows connections only from the hosts that it covers. So a stolen one is useless from any other
//! address. If a server is listed by host name, it also signs its current IP address, because DNS may not have that
//! address yet.

use std::net::IpAddr;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use ringkeeper_wire::base::limits;
use ringkeeper_wire::codec::comments::Key;
use ringkeeper_wire::codec::frame::LENGTH_BYTES;
use ringkeeper_wire::codec::identity::IdentityTrailer;
use ringkeeper_wire::codec::vote::{self, Preamble};
use sha2::Sha256;

use crate::Member;

const SIGNATURE_BYTES: usize = 32;

/// The most that an unknown peer may send: a preamble, and a notification with the longest view and signed hosts.
pub const CALLER_BYTES_MAX: usize = 3 * limits::VIEW_BYTES_MAX;

/// The result of checking an unknown peer's signed hosts on the election port.
#[derive(PartialEq, Eq, Debug)]
pub enum Shown {
    /// The first notification is still incomplete.
    NotYet,
    /// The peer has no valid signature.
    Nothing,
    /// The signature is valid, and covers these hosts.
    Hosts(Vec<String>),
}

fn signature(key: &Key, hosts: &[u8]) -> Hmac<Sha256> {
    Hmac::<Sha256>::new_from_slice(key).expect("a key may have any length").chain_update(hosts)
}

/// Precedes the current address of a server, among its signed hosts.
pub const ADDRESS_PREFIX: char = '@';

pub fn address_entry(address: IpAddr) -> String {
    format!("{ADDRESS_PREFIX}{}", address.to_canonical())
}

/// Appends this server's signed hosts to a framed notification, and corrects the frame's length. `own` is this server's
/// `server.N` line, and `address` is its current IP address.
pub fn attach(notification: &[u8], own: &Member, address: Option<IpAddr>, key: &Key) -> Bytes {
    let address = address.filter(|_| own.hosts().any(|host| host.parse::<IpAddr>().is_err())).map(address_entry);
    let hosts = own.hosts().chain(address.as_deref()).collect::<Vec<_>>().join(" ");
    let signature_bytes = signature(key, hosts.as_bytes()).finalize().into_bytes();
    let payload = [&notification[LENGTH_BYTES..], &signature_bytes[..], hosts.as_bytes()].concat();
    [&(payload.len() as u32).to_be_bytes()[..], &payload].concat().into()
}

/// The signature and the hosts. In a notification, they follow the view and the trailer.
fn split_signature(payload: &[u8]) -> Option<(&[u8], &[u8])> {
    IdentityTrailer::of_notification(payload).1.split_at_checked(SIGNATURE_BYTES)
}

/// Whether a framed notification has signed hosts.
pub fn is_on(notification: &[u8]) -> bool {
    notification.get(LENGTH_BYTES..).and_then(split_signature).is_some()
}

/// Verifies the signature in the bytes that a peer has sent so far. Only its first notification counts.
pub fn shown(received: &[u8], key: &Key) -> Shown {
    // A connection starts with a preamble. `cut` returns `Ok(None)` if more bytes are needed.
    let first =
        Preamble::cut(received).and_then(|preamble| preamble.map_or(Ok(None), |(_, at)| vote::cut(&received[at..])));
    match first {
        Ok(None) if received.len() < CALLER_BYTES_MAX => Shown::NotYet,
        Ok(Some((payload, _))) => match split_signature(payload) {
            Some((signature_bytes, hosts)) if signature(key, hosts).verify_slice(signature_bytes).is_ok() => {
                Shown::Hosts(String::from_utf8_lossy(hosts).split(' ').map(str::to_owned).collect())
            }
            _ => Shown::Nothing,
        },
        Ok(None) | Err(_) => Shown::Nothing,
    }
}

#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use ringkeeper_wire::base::{ServerId, Zxid};
    use ringkeeper_wire::codec::vote::{Notification, PeerState, PreambleVersion};

    use super::*;

    pub fn notification() -> Notification {
        let (state, leader, config) = (PeerState::Looking, ServerId(4), Some("server.4=d:1:2\nversion=f".into()));
        Notification { state, leader, zxid: Zxid(9), election_epoch: 1, peer_epoch: 1, version: 2, config }
    }

    /// The bytes that the server with this `server.N` line sends when it connects.
    pub fn call(line: &str, key: Option<&Key>) -> Vec<u8> {
        let (own, plain) = (Member::parse(line).unwrap(), notification().encode());
        let preamble = Preamble { version: PreambleVersion::V1, server: own.id, addresses: own.election_addresses() };
        [preamble.encode(), key.map_or(plain.clone(), |key| attach(&plain, &own, None, key))].concat()
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::codec::comments::key_line;
    use ringkeeper_wire::codec::vote::Notification;

    use super::testing::{call, notification};
    use super::*;
    use crate::View;

    const KEY: Key = [7; 32];

    #[test]
    fn the_hosts_are_shown_once_the_notification_is_whole() {
        let received = call("server.4=d:1:2|[::4]:1:2", Some(&KEY));
        assert_eq!(shown(&received, &KEY), Shown::Hosts(vec!["d".into(), "::4".into()]));
        assert!((0..received.len()).all(|length| shown(&received[..length], &KEY) == Shown::NotYet));
    }

    #[test]
    fn nothing_else_is_a_proof() {
        assert_eq!(shown(&call("server.4=d:1:2", None), &KEY), Shown::Nothing);
        assert_eq!(shown(&call("server.4=d:1:2", Some(&[8; 32])), &KEY), Shown::Nothing);
        let good = call("server.4=d:1:2", Some(&KEY));
        for at in 0..good.len() {
            let mut changed = good.clone();
            changed[at] ^= 0x41;
            let is_same = |hosts| hosts == ["d"] && at < good.len() - SIGNATURE_BYTES - 1;
            assert!(if let Shown::Hosts(hosts) = shown(&changed, &KEY) { is_same(hosts) } else { true }, "byte {at}");
        }
        let endless = [&4i64.to_be_bytes()[..], &500_000u32.to_be_bytes(), &[0; CALLER_BYTES_MAX]].concat();
        assert_eq!(shown(&endless, &KEY), Shown::Nothing);
    }

    #[test]
    fn a_reader_without_keys_sees_the_plain_notification_and_view() {
        let plain = notification().encode();
        let signed = attach(&plain, &Member::parse("server.4=d:1:2").unwrap(), None, &KEY);
        assert!(is_on(&signed) && !is_on(&plain));
        assert_eq!(Notification::decode(vote::cut(&signed).unwrap().unwrap().0), Ok(notification()));
        let list = format!("{}server.4=d:1:2", key_line(&KEY));
        assert_eq!(View::parse(&list), View::parse("server.4=d:1:2"));
    }
}
