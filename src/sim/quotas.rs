//! The simulator's reference model of quotas, and the client requests that set them.
//!
//! At every zxid, a quota's usage znode (`zookeeper_stats`) must hold the number of znodes and data bytes in its
//! subtree. No write may exceed a hard limit.
//!
//! Clients create and delete a quota's znodes only together, and never nest quotas. Otherwise the usage would depend on
//! when the server last loaded a snapshot, which the model cannot predict.

use std::rc::Rc;

use ringkeeper_wire::base::{Acl, Id, Perms, limits};

use super::model::{Model, Node};
use super::protocol::Op;
use super::rng::Rng;

pub(crate) const QUOTA_EXCEEDED: i32 = -125;

/// A limited path, and its znodes below /zookeeper/quota.
struct Quota {
    path: &'static str,
    parent: &'static str,
    limits: &'static str,
    usage: &'static str,
}

const QUOTAS: [Quota; 3] = [
    Quota {
        path: "/a",
        parent: "/zookeeper/quota/a",
        limits: "/zookeeper/quota/a/zookeeper_limits",
        usage: "/zookeeper/quota/a/zookeeper_stats",
    },
    Quota {
        path: "/b",
        parent: "/zookeeper/quota/b",
        limits: "/zookeeper/quota/b/zookeeper_limits",
        usage: "/zookeeper/quota/b/zookeeper_stats",
    },
    Quota {
        path: "/c",
        parent: "/zookeeper/quota/c",
        limits: "/zookeeper/quota/c/zookeeper_limits",
        usage: "/zookeeper/quota/c/zookeeper_stats",
    },
];

/// The quota that applies to `path`.
fn quota_of(path: &str) -> Option<&'static Quota> {
    QUOTAS
        .iter()
        .find(|quota| path.strip_prefix(quota.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

/// The usage node that a change at `path` may rewrite.
pub(crate) fn usage_node(path: &str) -> Option<&'static str> {
    quota_of(path).map(|quota| quota.usage)
}

impl Model {
    /// Znodes and bytes at and below a limited path.
    fn usage_of(&self, quota: &Quota) -> (i64, i64) {
        let (mut count, mut bytes) = (0, 0);
        for (path, node) in self.nodes_from(quota.path).take_while(|(path, _)| path.starts_with(quota.path)) {
            // Skip siblings such as `/ab`, which only share the prefix.
            if quota_of(path).is_some_and(|other| other.path == quota.path) {
                count += 1;
                bytes += node.data.as_ref().map_or(0, |data| data.len() as i64);
            }
        }
        (count, bytes)
    }

    /// Updates the usage node for a change at `path`.
    pub(super) fn update_usage(&mut self, zxid: i64, path: &str) {
        // Either the usage znode itself is new, or a znode under an existing quota has changed.
        let created = QUOTAS.iter().find(|quota| quota.usage == path);
        let affected = quota_of(path).filter(|quota| self.node(quota.limits).is_some());
        let Some(quota) = created.or(affected) else { return };
        let Some(node) = self.node(quota.usage) else { return };
        let (count, bytes) = self.usage_of(quota);
        let text = format!("count={count},bytes={bytes}");
        if node.data.as_deref() != Some(text.as_bytes()) {
            let node = Node { data: Some(Rc::from(text.as_bytes())), ..Node::clone(node) };
            self.put(zxid, quota.usage, Some(node));
        }
    }

    /// Whether the hard limits for `path` allow this increase.
    pub(super) fn quota_allows(&self, path: &str, count_more: i64, bytes_more: i64) -> bool {
        let Some(quota) = quota_of(path).filter(|_| self.quotas) else { return true };
        let Some(limits) = self.node(quota.limits) else { return true };
        let text = String::from_utf8_lossy(limits.data.as_deref().unwrap_or_default());
        let hard = |key: &str| {
            let digits = text.split_once(key)?.1.split(';').next()?;
            digits.parse::<i64>().ok().filter(|limit| *limit >= 0)
        };
        let (count, bytes) = self.usage_of(quota);
        let exceeds = |limit: Option<i64>, used, more| more != 0 && limit.is_some_and(|limit| used + more > limit);
        !exceeds(hard("countHardLimit="), count, count_more) && !exceeds(hard("byteHardLimit="), bytes, bytes_more)
    }
}

/// Keys that the server does not know. They are repeated to make a text that may exceed the maximum length.
const UNKNOWN_KEYS: &str = "x=1;yy=2;x=-7;";

const MALFORMED: &str = "count=many";

/// Whether the server must refuse to write this value.
pub(super) fn is_malformed(path: &str, data: Option<&[u8]>) -> bool {
    QUOTAS.iter().any(|quota| quota.limits == path)
        && data.is_none_or(|text| text == MALFORMED.as_bytes() || text.len() > limits::QUOTA_TEXT_BYTES_MAX)
}

/// A random request that creates, changes or deletes a quota.
pub(crate) fn ask(rng: &mut Rng) -> Op {
    let quota = rng.pick(&QUOTAS);
    let create = |path: &str, data: Vec<u8>| Op::Create {
        code: 1,
        path: path.into(),
        data: Some(data),
        acl: Some(vec![Acl { perms: Perms::ALL, id: Id::new("world", "anyone") }]),
        flags: 0,
        ttl: 0,
    };
    let delete = |path: &str| Op::Delete { path: path.into(), version: -1 };
    match rng.below(8) {
        0..4 => Op::Multi(vec![
            create(quota.parent, Vec::new()),
            create(quota.limits, text(rng)),
            create(quota.usage, Vec::new()),
        ]),
        4..7 => Op::SetData { path: quota.limits.into(), data: Some(text(rng)), version: -1 },
        _ => Op::Multi(vec![delete(quota.limits), delete(quota.usage), delete(quota.parent)]),
    }
}

/// A random value for `zookeeper_limits`. `count` and `bytes` are soft limits, and -1 means no limit. The odd `=;` is
/// part of ZooKeeper's format.
fn text(rng: &mut Rng) -> Vec<u8> {
    let (count, bytes) = (rng.between(1, 8), rng.between(0, 300));
    match rng.below(10) {
        0 => MALFORMED.into(),
        8 | 9 => {
            format!(
                "{}countHardLimit={count}",
                UNKNOWN_KEYS.repeat(rng.index(2 * limits::QUOTA_TEXT_BYTES_MAX / UNKNOWN_KEYS.len()))
            )
        }
        1 => format!("count={count},bytes={bytes}"),
        2 => format!("count=-1,bytes=-1=;countHardLimit={count}"),
        3 => format!("count=1,bytes=1=;byteHardLimit={bytes};countHardLimit=-1"),
        _ => format!("count=-1,bytes=-1=;byteHardLimit={bytes};countHardLimit={count}"),
    }
    .into_bytes()
}
