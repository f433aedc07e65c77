//! The client's write requests: create, set and delete, sent singly or together in a multi.

use std::borrow::Cow;

use ringkeeper_wire::base::{Acl, OPEN_ACL, Stat};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{multi_end, multi_header};
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use super::handle::{BAD_PATH, Decode};
use super::{Client, Error, Options, Pending};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lifetime {
    Persistent,
    Ephemeral,
    /// A container cannot be sequential.
    Container,
    /// In milliseconds.
    Ttl(i64),
}

#[derive(Clone, Debug)]
pub struct NewNode {
    pub path: String,
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl>,
    pub lifetime: Lifetime,
    pub is_sequential: bool,
}

impl NewNode {
    /// A persistent znode that is open to all.
    pub fn new(path: &str, data: &[u8]) -> NewNode {
        let (path, data) = (path.to_owned(), Some(data.to_vec()));
        NewNode { path, data, acl: OPEN_ACL.to_vec(), lifetime: Lifetime::Persistent, is_sequential: false }
    }

    /// The opcode of this create request, and its number in ZooKeeper's `CreateMode`.
    fn mode(&self) -> (OpCode, i32) {
        let sequential = i32::from(self.is_sequential);
        match self.lifetime {
            Lifetime::Persistent => (OpCode::Create, 2 * sequential),
            Lifetime::Ephemeral => (OpCode::Create, 1 + 2 * sequential),
            Lifetime::Container => (OpCode::CreateContainer, 4),
            Lifetime::Ttl(_) => (OpCode::CreateTtl, 5 + sequential),
        }
    }
}

#[derive(Clone, Debug)]
pub enum Change {
    Create(NewNode),
    Set { path: String, data: Option<Vec<u8>>, version: i32 },
    Delete { path: String, version: i32 },
    Check { path: String, version: i32 },
}

/// The result of one change of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Done {
    Created(String),
    Set(Stat),
    Deleted,
    Checked,
}

/// Which change has made a transaction fail, and why.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    pub index: usize,
    pub error: Error,
}

impl Change {
    pub fn path(&self) -> &str {
        match self {
            Change::Create(NewNode { path, .. })
            | Change::Set { path, .. }
            | Change::Delete { path, .. }
            | Change::Check { path, .. } => path,
        }
    }

    fn op(&self) -> OpCode {
        match self {
            Change::Create(node) => node.mode().0,
            Change::Set { .. } => OpCode::SetData,
            Change::Delete { .. } => OpCode::Delete,
            Change::Check { .. } => OpCode::Check,
        }
    }

    /// The path with the chroot in front. `None` if the path is malformed.
    pub(super) fn server_path(&self, options: &Options) -> Option<Cow<'_, str>> {
        let is_sequential =
            matches!(self, Change::Create(node) if node.is_sequential && node.lifetime != Lifetime::Container);
        options.checked_server_path(self.path(), is_sequential)
    }

    pub(super) fn encode(&self, w: &mut Writer<'_>, server_path: &str) {
        w.text(server_path);
        match self {
            Change::Create(node) => {
                w.buffer(node.data.as_deref());
                w.acl(&node.acl);
                w.i32(node.mode().1);
                if let Lifetime::Ttl(ms) = node.lifetime {
                    w.i64(ms);
                }
            }
            Change::Set { data, version, .. } => {
                w.buffer(data.as_deref());
                w.i32(*version);
            }
            Change::Delete { version, .. } | Change::Check { version, .. } => w.i32(*version),
        }
    }
}

impl Client {
    /// Creates a znode. Returns its actual path, which includes the number of a sequential znode.
    pub fn create(&self, node: NewNode) -> Pending<String> {
        let change = Change::Create(node);
        self.write(&change, created)
    }

    pub fn set(&self, path: &str, data: Option<Vec<u8>>, version: i32) -> Pending<Stat> {
        let change = Change::Set { path: path.to_owned(), data, version };
        self.write(&change, |r, _| r.stat())
    }

    pub fn delete(&self, path: &str, version: i32) -> Pending<()> {
        let change = Change::Delete { path: path.to_owned(), version };
        self.write(&change, |_, _| Ok(()))
    }

    fn write<T>(&self, change: &Change, decode: Decode<T>) -> Pending<T> {
        let Some(path) = change.server_path(self.options()) else { return self.bad_path_reply() };
        self.submit(change.op(), None, |w| change.encode(w, &path), decode)
    }

    /// Makes all changes or none.
    pub fn multi(&self, changes: &[Change]) -> Pending<Result<Vec<Done>, Refusal>> {
        let paths: Vec<_> = changes.iter().map_while(|change| change.server_path(self.options())).collect();
        if paths.len() < changes.len() {
            // The change at the index `paths.len()` has a malformed path, so nothing is sent. The decoder is a plain
            // function and cannot capture that index, so the index is passed to it as a made-up reply.
            let index = (paths.len() as i64).to_be_bytes().to_vec();
            return self.ready_reply(Ok(index), |r, _| Ok(Err(Refusal { index: r.i64()? as usize, error: BAD_PATH })));
        }
        let encode = |w: &mut Writer<'_>| {
            for (change, path) in changes.iter().zip(&paths) {
                // A request has no error code yet, so the header has -1.
                multi_header(w, change.op().code(), -1);
                change.encode(w, path);
            }
            multi_end(w);
        };
        self.submit(OpCode::Multi, None, encode, results)
    }
}

fn created(r: &mut Reader<'_>, options: &Options) -> Result<String, Malformed> {
    Ok(options.client_path(&r.string()?).to_owned())
}

/// Decodes the reply to a multi. Each result has a header of operation, end flag and error code.
fn results(r: &mut Reader<'_>, options: &Options) -> Result<Result<Vec<Done>, Refusal>, Malformed> {
    let mut all = Vec::new();
    while let (op, false, _) = (r.i32()?, r.bool()?, r.i32()?) {
        let done = match OpCode::from_i32(op) {
            Some(OpCode::Create) => Done::Created(created(r, options)?),
            Some(OpCode::Create2) => {
                let path = created(r, options)?;
                r.stat()?;
                Done::Created(path)
            }
            Some(OpCode::SetData) => Done::Set(r.stat()?),
            Some(OpCode::Delete) => Done::Deleted,
            Some(OpCode::Check) => Done::Checked,
            // In a failed multi, every result is an error. The changes before the failed one have the code 0. They get
            // a placeholder here, so that `all.len()` is the index of the failed change.
            Some(OpCode::Error) => match r.i32()? {
                0 => Done::Checked,
                code => return Ok(Err(Refusal { index: all.len(), error: Error::of_code(code) })),
            },
            _ => return Err(Malformed("unknown result in a multi")),
        };
        all.push(done);
    }
    Ok(Ok(all))
}
