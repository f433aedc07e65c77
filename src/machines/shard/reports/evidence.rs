//! Lists a shard's sessions and watches for `ringkeeper access suggest`. Each call does a bounded amount of work, and
//! returns a cursor for the next call.

use std::net::IpAddr;

use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{AuthIds, SessionId, limits};

use crate::shard::Shard;

/// The client of a connected session.
#[derive(Clone, Debug)]
pub struct SessionHolder {
    pub session: SessionId,
    pub address: IpAddr,
    pub ids: AuthIds,
    /// This connection has opened the session, and the shard has recorded refusals ever since.
    pub is_start_seen: bool,
}

impl Shard {
    /// The sessions in a slice of the connection table, and where the next slice begins.
    pub fn session_holders(&self, from: u32) -> (Vec<SessionHolder>, Option<u32>) {
        let end = from.saturating_add(limits::CONSOLE_SLICE);
        let holders = (from..end).filter_map(|slot| self.clients.live_conn_in_slot(slot)).map(|c| SessionHolder {
            session: c.session,
            address: c.peer.ip().to_canonical(),
            ids: c.ids.clone(),
            is_start_seen: self.clients.access.is_start_seen(c.id),
        });
        (holders.collect(), ((end as usize) < self.clients.conns.slot_count()).then_some(end))
    }

    /// The watches in a slice of the table, and where the next slice begins. A very long path is cut off.
    pub fn session_watches(&self, from: u32) -> (Vec<(SessionId, String, Mode)>, Option<u32>) {
        let mut found = Vec::new();
        let next = self.clients.watches.scan(from, limits::CONSOLE_SLICE, |watcher, path, mode| {
            let path = &path[..path.floor_char_boundary(limits::CONSOLE_PATH_BYTES_MAX)];
            found.extend(self.clients.live_conn_in_slot(watcher).map(|c| (c.session, path.to_owned(), mode)));
        });
        (found, next)
    }
}
