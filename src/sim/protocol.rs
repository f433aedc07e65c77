//! The protocol of the simulated clients: encodes requests and decodes replies.
//!
//! This code is written from the protocol, and does not use the request decoder and the reply encoder of `codec/`.
//! Otherwise a mistake there could not be noticed here. Only the primitives ([`Reader`], [`Writer`]) are shared.

use ringkeeper_wire::base::{Acl, Stat};
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

/// A request without its xid.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Op {
    /// `code` is 1 (create), 15 (create2), 19 (createContainer) or 21 (createTTL). `ttl` is sent only with 21. `acl:
    /// None` is a null vector.
    Create {
        code: i32,
        path: String,
        data: Option<Vec<u8>>,
        acl: Option<Vec<Acl>>,
        flags: i32,
        ttl: i64,
    },
    Delete {
        path: String,
        version: i32,
    },
    SetData {
        path: String,
        data: Option<Vec<u8>>,
        version: i32,
    },
    /// Each string is a comma-separated list.
    Reconfig {
        joining: String,
        leaving: String,
        members: Option<String>,
        version: i64,
    },
    SetAcl {
        path: String,
        acl: Option<Vec<Acl>>,
        version: i32,
    },
    /// Only inside a multi.
    Check {
        path: String,
        version: i32,
    },
    Multi(Vec<Op>),
    /// A write of ClickHouse Keeper: its opcode, and the standard operation whose encoding it shares.
    ///
    /// - 501, checkNotExists: a `Check`.
    /// - 502, createIfNotExists: a `Create`.
    /// - 503, removeRecursive: a `Delete`, whose `version` is the maximum number of znodes to remove.
    /// - 505, tryRemove: a `Delete`.
    Keeper(i32, Box<Op>),
    /// One page of children in name order, without stats and data.
    Page {
        path: String,
        after: String,
        limit: i32,
    },
    Sync {
        path: String,
    },
    CloseSession,
    Exists {
        path: String,
        watch: bool,
    },
    GetData {
        path: String,
        watch: bool,
    },
    GetAcl {
        path: String,
    },
    GetChildren {
        path: String,
        watch: bool,
        with_stat: bool,
    },
    MultiRead(Vec<Op>),
    GetEphemerals {
        prefix: Option<String>,
    },
    GetAllChildrenNumber {
        path: String,
    },
    WhoAmI,
    Ping,
    Auth {
        scheme: &'static str,
        credential: &'static [u8],
    },
    AddWatch {
        path: String,
        mode: i32,
    },
    CheckWatches {
        path: String,
        kind: i32,
    },
    RemoveWatches {
        path: String,
        kind: i32,
    },
    /// The lists are: data, exist, child, persistent, persistent recursive. `two` selects setWatches2.
    SetWatches {
        // A reconnecting client restores its watches. `relative` is the last zxid that it has seen.
        two: bool,
        relative: i64,
        lists: [Vec<String>; 5],
    },
    /// A known operation with an incomplete record. The reply is MarshallingError (-5).
    Broken {
        code: i32,
        body: Vec<u8>,
    },
    /// An unknown opcode. The reply is Unimplemented (-6), and the connection is closed.
    Unknown {
        code: i32,
    },
}

impl Op {
    pub(crate) fn code(&self) -> i32 {
        match self {
            Op::Create { code, .. } | Op::Broken { code, .. } | Op::Unknown { code } => *code,
            Op::Keeper(code, _) => *code,
            Op::Page { .. } => 700,
            Op::Delete { .. } => 2,
            Op::Exists { .. } => 3,
            Op::GetData { .. } => 4,
            Op::SetData { .. } => 5,
            Op::GetAcl { .. } => 6,
            Op::SetAcl { .. } => 7,
            Op::Reconfig { .. } => 16,
            Op::GetChildren { with_stat: false, .. } => 8,
            Op::Sync { .. } => 9,
            Op::Ping => 11,
            Op::GetChildren { .. } => 12,
            Op::Check { .. } => 13,
            Op::Multi(_) => 14,
            Op::CheckWatches { .. } => 17,
            Op::RemoveWatches { .. } => 18,
            Op::MultiRead(_) => 22,
            Op::Auth { .. } => 100,
            Op::SetWatches { two: false, .. } => 101,
            Op::GetEphemerals { .. } => 103,
            Op::GetAllChildrenNumber { .. } => 104,
            Op::SetWatches { .. } => 105,
            Op::AddWatch { .. } => 106,
            Op::WhoAmI => 107,
            Op::CloseSession => -11,
        }
    }

    /// Whether the operation must cause a transaction.
    ///
    /// A multi gets its zxid before it is decoded, so also an incomplete one causes a transaction: an error.
    pub(crate) fn is_write(&self) -> bool {
        matches!(
            self,
            Op::Broken { code: 14, .. }
                | Op::Create { .. }
                | Op::Delete { .. }
                | Op::SetData { .. }
                | Op::SetAcl { .. }
                | Op::Reconfig { .. }
                | Op::Multi(_)
                | Op::Keeper(..)
                | Op::CloseSession
        )
    }

    /// Encodes the request's record. In a multi, each operation has a header (type, done, error), and `done` ends it.
    fn body(&self, w: &mut Writer<'_>) {
        match self {
            Op::Create { code, path, data, acl, flags, ttl } => {
                w.string(path);
                w.buffer(data.as_deref());
                put_acl(w, acl.as_deref());
                w.i32(*flags);
                if *code == 21 {
                    w.i64(*ttl);
                }
            }
            Op::Delete { path, version } | Op::Check { path, version } => {
                w.string(path);
                w.i32(*version);
            }
            Op::SetData { path, data, version } => {
                w.string(path);
                w.buffer(data.as_deref());
                w.i32(*version);
            }
            Op::Reconfig { joining, leaving, members, version } => {
                w.string(joining);
                w.string(leaving);
                w.buffer(members.as_ref().map(String::as_bytes));
                w.i64(*version);
            }
            Op::SetAcl { path, acl, version } => {
                w.string(path);
                put_acl(w, acl.as_deref());
                w.i32(*version);
            }
            Op::Multi(ops) | Op::MultiRead(ops) => {
                for op in ops {
                    w.i32(op.code());
                    w.bool(false);
                    w.i32(-1);
                    op.body(w);
                }
                w.i32(-1);
                w.bool(true);
                w.i32(-1);
            }
            Op::Sync { path } | Op::GetAcl { path } | Op::GetAllChildrenNumber { path } => w.string(path),
            Op::Exists { path, watch } | Op::GetData { path, watch } | Op::GetChildren { path, watch, .. } => {
                w.string(path);
                w.bool(*watch);
            }
            Op::GetEphemerals { prefix } => match prefix {
                Some(prefix) => w.string(prefix),
                None => w.i32(-1),
            },
            Op::Auth { scheme, credential } => {
                w.i32(0);
                w.string(scheme);
                w.buffer(Some(credential));
            }
            Op::AddWatch { path, mode: number }
            | Op::CheckWatches { path, kind: number }
            | Op::RemoveWatches { path, kind: number } => {
                w.string(path);
                w.i32(*number);
            }
            Op::SetWatches { two, relative, lists } => {
                w.i64(*relative);
                for list in &lists[..if *two { 5 } else { 3 }] {
                    w.i32(list.len() as i32);
                    list.iter().for_each(|path| w.string(path));
                }
            }
            Op::Keeper(_, op) => op.body(w),
            Op::Page { path, after, limit } => {
                w.string(path);
                w.string(after);
                w.i32(*limit);
                w.0.extend([0, 0]); // Two flags: no stats and no data.
            }
            Op::Broken { body, .. } => w.0.extend_from_slice(body),
            Op::WhoAmI | Op::Ping | Op::CloseSession | Op::Unknown { .. } => {}
        }
    }

    /// The whole frame.
    pub(crate) fn frame(&self, xid: i32) -> Vec<u8> {
        let mut payload = Vec::new();
        let mut w = Writer(&mut payload);
        w.i32(xid);
        w.i32(self.code());
        self.body(&mut w);
        framed(&payload)
    }
}

fn put_acl(w: &mut Writer<'_>, acl: Option<&[Acl]>) {
    match acl {
        Some(list) => w.acl(list),
        None => w.i32(-1),
    }
}

/// `payload` with its length in front.
pub(crate) fn framed(payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as i32).to_be_bytes().to_vec();
    frame.extend_from_slice(payload);
    frame
}

/// The handshake. ZK: ConnectRequest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectRequest {
    pub last_zxid_seen: i64,
    pub timeout_ms: i32,
    pub session: i64,
    pub password: [u8; 16],
    /// An old client, which sends no byte for read-only, and expects none back.
    pub old: bool,
}

impl ConnectRequest {
    pub(crate) fn frame(&self) -> Vec<u8> {
        let mut payload = Vec::new();
        let mut w = Writer(&mut payload);
        w.i32(0);
        w.i64(self.last_zxid_seen);
        w.i32(self.timeout_ms);
        w.i64(self.session);
        w.buffer(Some(&self.password));
        if !self.old {
            w.bool(false);
        }
        framed(&payload)
    }
}

/// The handshake's answer. ZK: ConnectResponse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectResponse {
    pub timeout_ms: i32,
    pub session: i64,
    pub password: [u8; 16],
}

impl ConnectResponse {
    pub(crate) fn decode(payload: &[u8], old: bool) -> Result<ConnectResponse, Malformed> {
        let mut r = Reader::new(payload);
        if r.i32()? != 0 {
            return Err(Malformed("protocol version"));
        }
        let (timeout_ms, session) = (r.i32()?, r.i64()?);
        let password = r.buffer()?.and_then(|bytes| bytes.try_into().ok()).ok_or(Malformed("password"))?;
        if !old && r.bool()? {
            return Err(Malformed("a read-only server"));
        }
        if r.is_empty() {
            Ok(ConnectResponse { timeout_ms, session, password })
        } else {
            Err(Malformed("welcome too long"))
        }
    }
}

/// The password of a session (parity SE-04, SE-05): Java's `Random`, seeded with the id.
pub(crate) fn password(session: i64) -> [u8; 16] {
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const MASK: u64 = (1 << 48) - 1;
    // 0xB3415C00 is ZooKeeper's fixed secret. The other constants are those of `java.util.Random`.
    let mut state = (session as u64 ^ 0xB341_5C00 ^ MULTIPLIER) & MASK;
    let mut bytes = [0; 16];
    for chunk in bytes.chunks_exact_mut(4) {
        state = (state.wrapping_mul(MULTIPLIER) + 0xB) & MASK;
        chunk.copy_from_slice(&((state >> 16) as u32).to_le_bytes());
    }
    bytes
}

/// The header of a reply or watch event, and the bytes behind it.
#[derive(Clone, Debug)]
pub(crate) struct Reply<'a> {
    pub xid: i32,
    pub zxid: i64,
    pub error: i32,
    pub body: Reader<'a>,
}

impl<'a> Reply<'a> {
    pub(crate) fn decode(payload: &'a [u8]) -> Result<Reply<'a>, Malformed> {
        let mut r = Reader::new(payload);
        Ok(Reply { xid: r.i32()?, zxid: r.i64()?, error: r.i32()?, body: r })
    }

    /// Decodes a watch event.
    pub(crate) fn event(&self) -> Result<Event, Malformed> {
        let mut r = self.body.clone();
        let (kind, state) = (r.i32()?, r.i32()?);
        let path = r.string()?.into_owned();
        // State 3 is SyncConnected.
        if state != 3 || !r.is_empty() || self.error != 0 {
            return Err(Malformed("notification"));
        }
        Ok(Event { kind, path })
    }
}

/// A watch event. `kind` is one of the `NODE_*` constants (parity WA-01).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub kind: i32,
    pub path: String,
}

pub(crate) const NODE_CREATED: i32 = 1;
pub(crate) const NODE_DELETED: i32 = 2;
pub(crate) const NODE_DATA_CHANGED: i32 = 3;
pub(crate) const NODE_CHILDREN_CHANGED: i32 = 4;

/// One result in the reply to a multi or multiRead.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Slot {
    Path(String),
    PathStat(String, Stat),
    Stat(Stat),
    /// The result of a delete or check, with its opcode.
    Done(i32),
    Data(Option<Vec<u8>>, Stat),
    Children(Vec<String>),
    Error(i32),
}

/// The results in the reply to a multi or multiRead.
pub(crate) fn slots(r: &mut Reader<'_>) -> Result<Vec<Slot>, Malformed> {
    let mut slots = Vec::new();
    loop {
        let (kind, done, error) = (r.i32()?, r.bool()?, r.i32()?);
        if done {
            return if r.is_empty() { Ok(slots) } else { Err(Malformed("extra bytes after a multi's end")) };
        }
        // The kinds are the opcodes of `Op::code`. An error has kind -1, and repeats its code in the body.
        slots.push(match kind {
            1 => Slot::Path(r.string()?.into_owned()),
            15 => Slot::PathStat(r.string()?.into_owned(), r.stat()?),
            5 => Slot::Stat(r.stat()?),
            2 | 13 => Slot::Done(kind),
            4 => Slot::Data(r.buffer()?.map(<[u8]>::to_vec), r.stat()?),
            8 => Slot::Children(r.strings()?.into_iter().map(|name| name.into_owned()).collect()),
            -1 if r.i32()? == error => Slot::Error(error),
            _ => return Err(Malformed("a slot of an unknown kind")),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_match_the_documented_vectors() {
        assert_eq!(password(0x1)[..4], [0x05, 0x4c, 0xc7, 0x4a]);
        assert_eq!(password(-1)[12..], [0x24, 0x86, 0xa9, 0xee]);
        assert_eq!(password(0x100000000000000)[..4], [0xf2, 0x2a, 0xcd, 0x4a]);
    }
}
