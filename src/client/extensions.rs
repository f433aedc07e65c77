//! Client requests that extend ZooKeeper's protocol: paged listings, create-if-absent and recursive delete.
//!
//! A server that lacks an extension closes the connection, so check [`Client::abilities`] first.

use ringkeeper_wire::base::Stat;
use ringkeeper_wire::codec::extension::{Details, Extension, Page, announced};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use super::requests::{node, strings};
use super::{Change, Client, Error, NewNode, Options, Pending};

/// The extensions that the server announces in znodes below `/keeper`.
#[derive(Clone, Copy, Debug)]
pub struct Abilities {
    /// The server can list children in pages ([`Client::children_page`]).
    pub has_pages: bool,
    /// The server has ClickHouse Keeper's createIfNotExists and removeRecursive.
    pub has_keeper_writes: bool,
}

/// The reply to [`Client::children_page`].
#[derive(Debug)]
pub struct ChildrenPage {
    pub names: Vec<String>,
    /// One for each name, if they were asked for. `None`: that child may not be read.
    pub stats: Vec<Option<Stat>>,
    pub has_more: bool,
}

/// ClickHouse Keeper announces its features as a bit set. These two bits of the first byte stand for createIfNotExists
/// and removeRecursive.
const KEEPER_WRITES: u8 = 0x18;

impl Client {
    pub fn abilities(&self) -> Result<Abilities, Error> {
        let asked = [announced::FEATURES, announced::FEATURE_FLAGS];
        let [features, flags] = asked.map(|path| self.read(OpCode::GetData, path, None, node));
        // On a server without extensions, the path is missing, or is a user's znode whose ACL may deny the read.
        let data = |pending: Pending<super::Node>| match pending.wait() {
            Err(Error::Refused(_)) => Ok(Vec::new()),
            found => found.map(|node| node.data.unwrap_or_default()),
        };
        Ok(Abilities {
            has_pages: data(features)?
                .split(|byte| *byte == b'\n')
                .any(|it| it == announced::CHILDREN_PAGES.as_bytes()),
            has_keeper_writes: data(flags)?.first().is_some_and(|bits| bits & KEEPER_WRITES == KEEPER_WRITES),
        })
    }

    /// Lists up to `limit` children whose names sort after `after`, in byte order.
    /// Apache ZooKeeper closes the connection on this request.
    pub fn children_page(&self, path: &str, after: &str, limit: usize, details: Details) -> Pending<ChildrenPage> {
        let limit = i32::try_from(limit).unwrap_or(i32::MAX);
        self.with_server_path(path, |path| {
            let asked = Page { path: path.into(), after: after.into(), limit, details };
            self.submit_as((OpCode::GetChildren2, Extension::ChildrenPage.code()), None, |w| asked.encode(w), page)
        })
    }

    /// Succeeds without a change if the znode exists. It must be neither sequential nor have a TTL.
    pub fn create_if_absent(&self, node: NewNode) -> Pending<()> {
        let change = Change::Create(node);
        let Some(path) = change.server_path(self.options()) else { return self.bad_path_reply() };
        let encode = |w: &mut Writer<'_>| change.encode(w, &path);
        self.submit_as((OpCode::Create, Extension::CreateIfNotExists.code()), None, encode, |_, _| Ok(()))
    }

    /// Deletes a subtree of at most `limit` znodes in one transaction.
    pub fn delete_tree(&self, path: &str, limit: usize) -> Pending<()> {
        self.with_server_path(path, |path| {
            let encode = |w: &mut Writer<'_>| {
                w.text(path);
                w.i32(i32::try_from(limit).unwrap_or(i32::MAX));
            };
            self.submit_as((OpCode::Delete, Extension::RemoveRecursive.code()), None, encode, |_, _| Ok(()))
        })
    }
}

/// Decodes a page: the names, the parent's stat, the children's stats, their data (skipped), and `has_more`. A negative
/// data length marks a child that may not be read.
fn page(r: &mut Reader<'_>, _: &Options) -> Result<ChildrenPage, Malformed> {
    let (names, _parent) = (strings(r)?, r.stat()?);
    let stats = (0..r.count()?.unwrap_or(0)).map(|_| Ok(Some(r.stat()?).filter(|stat| stat.data_length >= 0)));
    let stats = stats.collect::<Result<_, Malformed>>()?;
    for _ in 0..r.count()?.unwrap_or(0) {
        r.buffer()?;
    }
    Ok(ChildrenPage { names, stats, has_more: r.bool()? })
}
