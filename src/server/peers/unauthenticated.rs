//! Gives a peer whose address is not on the allowlist a short time to authenticate. It has two ways:
//!
//! - It presents a certificate (`tls.rs`) or logs in by SASL (`sasl.rs`). The replica then gets the link, including the
//!   bytes received so far.
//! - It sends signed hosts to the election port (`zab/signed_hosts.rs`). These hosts are added to the allowlist, the
//!   link is closed, and the peer reconnects.
//!
//! Until then the replica does not see the link. The duration, the bytes and the number of such links are limited.

use std::net::{IpAddr, SocketAddr};

use ringkeeper_machines::replica::{Effects, PeerEffect, PeerNews, PeerPort};
use ringkeeper_sys::random;
use ringkeeper_wire::base::{Instant, LinkId, Now, limits};
use ringkeeper_wire::codec::comments::Key;
use ringkeeper_zab::link_to_evict;
use ringkeeper_zab::signed_hosts::{self, Shown};

use super::local_users::is_local;
use super::transport::Transport;
use super::{Peers, conn, warn_throttled};
use crate::clients::sockets::reset_on_close;
use crate::disk::dynamic_config::{ZooCfg, read_key};
use crate::disk::epochs::Persist;
use crate::executor::engine::Poller;
use crate::peers::PeerReceiver;

/// How long a caller may take to show signed hosts, which it sends at once.
const SIGNED_HOSTS_TIMEOUT_MS: u64 = 1_000;

/// Delays closing a link without a valid signature, because the peer reconnects immediately.
const REJECT_DELAY_MS: u64 = 100;

/// An accepted link that the replica does not know of yet.
pub(super) struct Unauthenticated {
    from: SocketAddr,
    port: PeerPort,
    deadline: Instant,
    received: Vec<u8>,
    /// The caller has shown no valid signature, and is hung up on in a moment.
    is_rejected: bool,
}

impl Peers {
    /// Takes a caller that has proven nothing so far. Returns false if it is refused at once.
    pub(super) fn begin_authentication(
        &mut self,
        link: LinkId,
        transport: Transport,
        (from, port): (SocketAddr, PeerPort),
        poller: &Poller,
        now: Now,
    ) -> bool {
        // Without SASL (`guard`) and without a key, the peer has no way left to authenticate.
        if self.guard.is_none() && self.key_for(port).is_none() {
            reset_on_close(&transport.stream);
            self.log_refused(from, port, now);
            return false;
        }
        let others = self.unauthenticated.iter().map(|(link, incoming)| (*link, incoming.from.ip()));
        link_to_evict(others, from.ip()).into_iter().for_each(|evicted| self.refuse(evicted, now));
        let is_admitted = self.admit(link, transport, from, poller, now);
        if is_admitted {
            let deadline = now.mono.plus_ms(if self.guard.is_some() {
                limits::PEER_HANDSHAKE_MS
            } else {
                SIGNED_HOSTS_TIMEOUT_MS
            });
            self.unauthenticated
                .insert(link, Unauthenticated { from, port, deadline, received: Vec::new(), is_rejected: false });
        }
        is_admitted
    }

    /// The key for checking signed hosts. Only the election port accepts them.
    fn key_for(&self, port: PeerPort) -> Option<Key> {
        self.keys.as_ref().filter(|_| port == PeerPort::Election)?.stored_key
    }

    /// Gives the replica the news, unless it concerns an unauthenticated link or a refused learner.
    pub(super) fn deliver(&mut self, replica: &mut impl PeerReceiver, news: PeerNews<'_>, now: Now, out: &mut Effects) {
        match news {
            PeerNews::Bytes { link, bytes } if !self.passes_id_check(link, bytes, now) => {}
            _ if self.unauthenticated.is_empty() => replica.on_peer(news, now, out),
            PeerNews::Accepted { link, .. } if self.unauthenticated.contains_key(&link) => {}
            PeerNews::Bytes { link, bytes } if self.unauthenticated.contains_key(&link) => {
                self.on_unauthenticated_bytes(link, bytes, now)
            }
            PeerNews::Closed { link } if self.unauthenticated.contains_key(&link) => self.refuse(link, now),
            _ => replica.on_peer(news, now, out),
        }
    }

    fn on_unauthenticated_bytes(&mut self, link: LinkId, bytes: &[u8], now: Now) {
        let Some(incoming) = self.unauthenticated.get_mut(&link) else { return };
        incoming
            .received
            .extend_from_slice(&bytes[..bytes.len().min(signed_hosts::CALLER_BYTES_MAX - incoming.received.len())]);
        let Unauthenticated { from, port, received, is_rejected, .. } = &self.unauthenticated[&link];
        let is_full = received.len() == signed_hosts::CALLER_BYTES_MAX;
        let shown = match self.key_for(*port) {
            _ if *is_rejected => Shown::Nothing,
            Some(key) => signed_hosts::shown(received, &key),
            // There is no key, so the peer must use SASL. On the election port it sends its server id before the login.
            // Keep these bytes and wait.
            None if *port == PeerPort::Election && !is_full => Shown::NotYet,
            None => Shown::Nothing,
        };
        match shown {
            Shown::NotYet => {}
            // The signed hosts also name the address that this connection comes from, so that address is allowed
            // without DNS.
            Shown::Hosts(hosts) if hosts.contains(&signed_hosts::address_entry(from.ip())) => {
                tracing::info!(
                    %from,
                    hosts = hosts.join(","),
                    "accepted a server at a new address: it has the membership key"
                );
                self.allowlist.admit_signed_address(hosts, from.ip());
                self.drop_unauthenticated(link, now);
            }
            // The signature covers new hosts. Allow them, so that the peer's next connection is checked against DNS.
            Shown::Hosts(hosts) if !self.allowlist.knows_all(&hosts) => {
                tracing::info!(
                    %from,
                    hosts = hosts.join(","),
                    "accepted an unlisted server: it has the membership key"
                );
                self.allowlist.admit(hosts);
                self.drop_unauthenticated(link, now);
            }
            _ if is_full => self.refuse(link, now),
            // There is no valid signature, or the hosts are known already and do not have this address.
            Shown::Hosts(_) | Shown::Nothing => {
                let incoming = self.unauthenticated.get_mut(&link).expect("found above");
                (incoming.is_rejected, incoming.deadline) =
                    (true, incoming.deadline.min(now.mono.plus_ms(REJECT_DELAY_MS)));
            }
        }
    }

    /// The caller has proven that it is a member.
    pub(super) fn on_authenticated(
        &mut self,
        link: LinkId,
        replica: &mut impl PeerReceiver,
        now: Now,
        out: &mut Effects,
    ) {
        conn(&mut self.links, link).into_iter().for_each(|conn| conn.id_check = None);
        let Some(Unauthenticated { from, port, received, .. }) = self.unauthenticated.remove(&link) else { return };
        replica.on_peer(PeerNews::Accepted { link, port, from }, now, out);
        if !received.is_empty() {
            replica.on_peer(PeerNews::Bytes { link, bytes: &received }, now, out);
        }
    }

    pub(super) fn expire_unauthenticated(&mut self, now: Now) {
        let expired: Vec<LinkId> =
            self.unauthenticated.iter().filter(|(_, it)| now.mono >= it.deadline).map(|(id, _)| *id).collect();
        expired.into_iter().for_each(|link| self.refuse(link, now));
    }

    fn refuse(&mut self, link: LinkId, now: Now) {
        if let Some(Unauthenticated { from, port, .. }) = self.drop_unauthenticated(link, now) {
            self.log_refused(from, port, now);
        }
    }

    /// Resets the connection and forgets the link.
    fn drop_unauthenticated(&mut self, link: LinkId, now: Now) -> Option<Unauthenticated> {
        conn(&mut self.links, link).into_iter().for_each(|conn| reset_on_close(&conn.transport.stream));
        self.drop_socket(link);
        self.links.remove(&link);
        if let Some(guard) = &mut self.guard {
            // Let the SASL layer forget the link too.
            guard.ask(|guard| guard.on_effects(&mut vec![PeerEffect::Close { link }], now.mono));
        }
        self.unauthenticated.remove(&link)
    }

    fn log_refused(&mut self, from: SocketAddr, port: PeerPort, now: Now) {
        warn_throttled(&mut self.refusal_throttle, now, "RK3001", || {
            let from = from.ip().to_canonical();
            let why = match is_local(from) && (self.allowlist.admits(from) || !from.is_loopback()) {
                true => "it does not belong to a user who runs a member on this host",
                false => "no member in this server's list has this address",
            };
            format!(
                "refused a connection from {from} to the port for {port}: {why}, and \
                 the peer has not authenticated. Add a new server with `ringkeeper member add` or a reconfig. For \
                 an existing member or an unlisted observer, add {from} to ringkeeper.peerAddresses"
            )
        });
    }
}

/// Passes the membership key between the replica and its file.
pub(super) struct MembershipKeys {
    zoo_cfg: ZooCfg,
    pub stored_key: Option<Key>,
    /// Random bytes for a new key. `None` once the replica has received them.
    candidate_key: Option<Key>,
    /// The source of the last dial, until the replica has been told.
    pub own_address: Option<IpAddr>,
}

impl MembershipKeys {
    /// Blocks.
    pub(super) fn read(zoo_cfg: ZooCfg) -> MembershipKeys {
        MembershipKeys {
            stored_key: read_key(&zoo_cfg),
            candidate_key: Some(random::secret()),
            own_address: None,
            zoo_cfg,
        }
    }
}

impl Peers {
    /// Gives the replica the stored key on the first call. Stores the replica's key whenever it changes.
    pub(super) fn persist_key(&mut self, replica: &mut impl PeerReceiver) {
        let Some(keys) = &mut self.keys else { return };
        keys.own_address.take().into_iter().for_each(|address| replica.on_own_address(address));
        if let Some(candidate_key) = keys.candidate_key.take() {
            replica.on_keys(keys.stored_key, candidate_key);
        }
        if let Some(key) = replica.members_key().filter(|key| keys.stored_key.as_ref() != Some(key)) {
            keys.stored_key = Some(*key);
            self.epochs.submit(Persist::Key(keys.zoo_cfg.clone(), *key));
        }
    }
}
