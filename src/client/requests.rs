//! The client's requests that cannot be part of a write multi: reads, watches, ACLs, authentication and reconfig.

use std::borrow::Cow;

use ringkeeper_wire::base::{Acl, Id, Stat, path};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use super::handle::Decode;
use super::session::auth_record;
use super::{Client, Options, Pending, Watch, WatchType};

/// An expected version that matches every version.
pub const ANY_VERSION: i32 = -1;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    /// `None` is null, which Java's clients distinguish from an empty value.
    pub data: Option<Vec<u8>>,
    pub stat: Stat,
}

impl Node {
    pub fn bytes(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }
}

/// A change of the members. Each list has commas between its items.
#[derive(Clone, Debug, Default)]
pub struct Reconfig {
    pub joining: Option<String>,
    pub leaving: Option<String>,
    /// The complete new member list, as an alternative to `joining` and `leaving`.
    pub members: Option<String>,
    /// The version that the configuration must have.
    pub from_version: Option<i64>,
}

impl Client {
    pub fn get(&self, path: &str, watch: bool) -> Pending<Node> {
        self.with_server_path(path, |path| self.read(OpCode::GetData, path, watch.then_some(Watch::Data), node))
    }

    /// Reads `/zookeeper/config`, regardless of the chroot.
    pub fn config(&self, watch: bool) -> Pending<Node> {
        self.read(OpCode::GetData, path::CONFIG, watch.then_some(Watch::Data), node)
    }

    /// The watch is set on a znode that does not exist, too.
    pub fn stat(&self, path: &str, watch: bool) -> Pending<Stat> {
        self.with_server_path(path, |path| {
            self.read(OpCode::Exists, path, watch.then_some(Watch::Data), |r, _| r.stat())
        })
    }

    /// The names come in no order.
    pub fn children(&self, path: &str, watch: bool) -> Pending<(Vec<String>, Stat)> {
        self.with_server_path(path, |path| {
            self.read(OpCode::GetChildren2, path, watch.then_some(Watch::Child), |r, _| Ok((strings(r)?, r.stat()?)))
        })
    }

    pub fn acl(&self, path: &str) -> Pending<(Vec<Acl>, Stat)> {
        self.submit_with_path(
            OpCode::GetAcl,
            path,
            |_| {},
            // A null list and null entries are skipped.
            |r, _| Ok((r.acl()?.into_iter().flatten().flatten().collect(), r.stat()?)),
        )
    }

    pub fn set_acl(&self, path: &str, acl: &[Acl], version: i32) -> Pending<Stat> {
        let rest = |w: &mut Writer<'_>| {
            w.acl(acl);
            w.i32(version);
        };
        self.submit_with_path(OpCode::SetAcl, path, rest, |r, _| r.stat())
    }

    /// The server catches up with its leader before it answers this and later requests.
    pub fn sync(&self, path: &str) -> Pending<()> {
        self.submit_with_path(OpCode::Sync, path, |_| {}, |_, _| Ok(()))
    }

    pub fn descendant_count(&self, path: &str) -> Pending<i32> {
        self.submit_with_path(OpCode::GetAllChildrenNumber, path, |_| {}, |r, _| r.i32())
    }

    /// This session's ephemeral znodes. The prefix and the paths ignore the chroot, as in Java's client.
    pub fn ephemerals(&self, prefix: &str) -> Pending<Vec<String>> {
        self.submit(OpCode::GetEphemerals, None, |w| w.text(prefix), |r, _| strings(r))
    }

    /// Sets a persistent watch. Changes that happen while the client is disconnected are not reported.
    pub fn add_watch(&self, path: &str, is_recursive: bool) -> Pending<()> {
        self.with_server_path(path, |path| {
            let watch = (path.to_owned(), if is_recursive { Watch::Recursive } else { Watch::Persistent });
            let encode = |w: &mut Writer<'_>| {
                w.text(path);
                w.i32(is_recursive.into());
            };
            self.submit(OpCode::AddWatch, Some(watch), encode, |_, _| Ok(()))
        })
    }

    pub fn remove_watches(&self, path: &str, which: WatchType) -> Pending<()> {
        self.forget_watches(path, which);
        self.submit_with_path(OpCode::RemoveWatches, path, |w| w.i32(which as i32), |_, _| Ok(()))
    }

    /// Adds an identity, for later connections too. A refusal ends the session.
    pub fn add_auth(&self, scheme: &str, auth: &[u8]) -> Pending<()> {
        self.submit(OpCode::Auth, None, |w| w.0.extend(auth_record(scheme, auth)), |_, _| Ok(()))
    }

    pub fn who_am_i(&self) -> Pending<Vec<Id>> {
        let ids: Decode<Vec<Id>> =
            |r, _| (0..r.count()?.unwrap_or(0)).map(|_| Ok(Id::new(&r.string()?, &r.string()?))).collect();
        self.submit(OpCode::WhoAmI, None, |_| {}, ids)
    }

    /// Returns the new configuration.
    pub fn reconfig(&self, change: &Reconfig) -> Pending<Node> {
        let encode = |w: &mut Writer<'_>| {
            for list in [&change.joining, &change.leaving, &change.members] {
                w.buffer(list.as_deref().map(str::as_bytes));
            }
            w.i64(change.from_version.unwrap_or(-1));
        };
        self.submit(OpCode::Reconfig, None, encode, node)
    }

    pub(super) fn read<T>(&self, op: OpCode, server_path: &str, watch: Option<Watch>, decode: Decode<T>) -> Pending<T> {
        let encode = |w: &mut Writer<'_>| {
            w.text(server_path);
            w.bool(watch.is_some());
        };
        self.submit(op, watch.map(|watch| (server_path.to_owned(), watch)), encode, decode)
    }

    /// A request whose record begins with a path.
    fn submit_with_path<T>(
        &self,
        op: OpCode,
        path: &str,
        rest: impl FnOnce(&mut Writer<'_>),
        decode: Decode<T>,
    ) -> Pending<T> {
        self.with_server_path(path, |path| {
            let encode = |w: &mut Writer<'_>| {
                w.text(path);
                rest(w);
            };
            self.submit(op, None, encode, decode)
        })
    }
}

pub(super) fn node(r: &mut Reader<'_>, _: &Options) -> Result<Node, Malformed> {
    Ok(Node { data: r.buffer()?.map(<[u8]>::to_vec), stat: r.stat()? })
}

pub(super) fn strings(r: &mut Reader<'_>) -> Result<Vec<String>, Malformed> {
    Ok(r.strings()?.into_iter().map(Cow::into_owned).collect())
}
