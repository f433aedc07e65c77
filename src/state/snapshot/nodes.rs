//! Decodes the znodes in one chunk of a snapshot file. Chunks are independent, so several cores can decode them in
//! parallel.

use ringkeeper_wire::base::{WallMs, Zxid};

use super::SnapshotError;
use super::format::{NO_DATA, NodeHeader};
use super::items::{ItemError, Items};
use crate::tree::{AclId, Meta, PATH_BYTES_MAX, Znode, digest_of};

/// Calls [`NodeChunk::decode`] for each chunk, now or later, and returns the results in the order of the chunks.
pub trait Decoder {
    /// Submits a chunk, which is always accepted. If the decoder's queue is full, this also returns the oldest result.
    /// That result may belong to an earlier chunk.
    fn exchange(&mut self, chunk: NodeChunk) -> Option<Decoded>;

    /// Waits for the oldest result. `None` if all have been taken.
    fn take(&mut self) -> Option<Decoded>;
}

pub type Decoded = Result<Nodes, SnapshotError>;

/// Decodes on the caller's thread.
pub(super) struct AtOnce;

impl Decoder for AtOnce {
    fn exchange(&mut self, chunk: NodeChunk) -> Option<Decoded> {
        Some(chunk.decode())
    }

    fn take(&mut self) -> Option<Decoded> {
        None
    }
}

/// The payload of a chunk of znodes. Its checksum was right.
pub struct NodeChunk {
    payload: Vec<u8>,
    /// The chunk's offset in the file.
    offset: u64,
}

/// The znodes of one chunk.
pub struct Nodes {
    pub(super) nodes: Vec<DecodedNode>,
    pub(super) data_bytes: u64,
}

pub(super) struct DecodedNode {
    pub node: Znode,
    pub pzxid: Zxid,
    pub cversion: i32,
    /// The znode's contribution to the tree's digest. It is computed here, while the bytes are in the CPU cache.
    pub digest: u32,
}

impl NodeChunk {
    pub(super) fn new(payload: Vec<u8>, offset: u64) -> NodeChunk {
        NodeChunk { payload, offset }
    }

    pub fn decode(self) -> Decoded {
        let nodes = read_nodes(Items { rest: &self.payload });
        nodes.map_err(|error| SnapshotError::Bad { offset: self.offset, what: error.to_string() })
    }
}

fn read_nodes(mut items: Items<'_>) -> Result<Nodes, ItemError> {
    let mut nodes = Nodes { nodes: Vec::new(), data_bytes: 0 };
    while !items.rest.is_empty() {
        let header: NodeHeader = items.item()?;
        let content = items.rest;
        let path = items.text(header.path_bytes.get())?;
        if path.len() > PATH_BYTES_MAX {
            return Err(ItemError::PathTooLong);
        }
        let no_data = header.data_bytes.get() == NO_DATA;
        let data_bytes = if no_data { 0 } else { items.bytes(header.data_bytes.get())?.len() };
        let content = &content[..path.len() + data_bytes];
        let meta = Meta {
            czxid: Zxid(header.czxid.get()),
            mzxid: Zxid(header.mzxid.get()),
            ctime: WallMs(header.ctime.get()),
            mtime: WallMs(header.mtime.get()),
            owner: header.owner.get(),
            version: header.version.get(),
            aversion: header.aversion.get(),
            acl: AclId(header.acl.get()),
        };
        let node = Znode::of_content(&meta, path, no_data, content);
        let (pzxid, cversion) = (Zxid(header.pzxid.get()), header.cversion.get());
        nodes.nodes.push(DecodedNode { digest: digest_of(&node, pzxid, cversion), node, pzxid, cversion });
        nodes.data_bytes += data_bytes as u64;
    }
    Ok(nodes)
}
