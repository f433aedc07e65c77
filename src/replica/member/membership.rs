//! `/zookeeper/config`: the members, for clients to read (parity ZN-33).
//!
//! Each server writes its own configuration there when it starts, and again when its tree is replaced. It is no
//! transaction: nothing below `/zookeeper/` is in the digest, and every server overwrites what it finds, so members
//! need not agree on it, though their configurations should.
//!
//! Source: ZK: ZKDatabase.initConfigInZKDatabase.

use crate::base::{Now, SessionId, Xid, Zxid, path};
use crate::codec::txn::{Txn, TxnHeader};
use crate::mail::Changes;
use crate::replica::EnsembleSettings;
use crate::replica::core::Core;

/// Must come before shards copy the tree. A lone server leaves the znode as it is.
pub fn show(settings: &EnsembleSettings, core: &mut Core, now: Now) {
    let text = settings.config_text();
    if core.tree.get(path::CONFIG).is_some_and(|node| node.data() == Some(text.as_bytes())) {
        return; // The last run, or a leader with the same configuration, has written it already.
    }
    let zxid = Zxid(settings.view.version);
    let header = TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid, time: now.wall };
    let set = Txn::Reconfig { path: path::CONFIG.into(), data: Some(text.as_bytes().into()), version: -1 };
    if let Err(error) = core.tree.apply(&header, &set, &mut Changes::new()) {
        tracing::warn!(code = "RK3205", ?error, "there is no znode for the list of members");
    }
}
