//! Implements ZooKeeper's quotas (parity Q-01..Q-16). Clients write limits as text into
//! `/zookeeper/quota/PATH/zookeeper_limits`. The server updates the usage in the sibling `zookeeper_stats` at every
//! change below PATH.
//!
//! Limits and usage are parsed from those znodes each time, so no cache can be stale after a rollback. A write of
//! malformed text is refused (parity Q-17). Such text may be stored already, or come from a leader that runs an older
//! Apache. It then enforces no limit and is not updated (parity UB-05).

use std::ops::Bound;

use ringkeeper_wire::base::{limits, path};
use smallvec::SmallVec;

use super::change::Change;
use super::slab::ChildState;
use super::store::Tree;
use super::znode::Znode;

type Changes = SmallVec<[Change; 2]>;

pub(super) const PREFIX: &str = "/zookeeper/quota/";
const LIMITS: &str = "zookeeper_limits";
const USAGE: &str = "zookeeper_stats";

/// The limits of one quota. -1 means no limit. Only hard limits reject a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    pub count: i64,
    pub bytes: i64,
    pub count_hard: i64,
    pub bytes_hard: i64,
}

/// How much a limited path uses: the number of znodes, itself included, and their bytes of data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    pub count: i64,
    pub bytes: i64,
}

/// One quota, as its two znodes have it now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaView<'a> {
    pub path: &'a str,
    pub limits: Limits,
    /// `None` when the usage node is missing or unreadable.
    pub usage: Option<Usage>,
}

/// Whether writing `data` to `path` would make a quota znode that limits or counts nothing (parity ).
/// ZK: PrepRequestProcessor.validateQuotaData.
#[inline(always)]
pub(crate) fn is_malformed_quota(path: &str, data: Option<&[u8]>) -> bool {
    path.strip_prefix(PREFIX).is_some_and(|below| match below.rsplit_once('/') {
        Some((_, LIMITS | USAGE)) => !data.is_some_and(StatsTrack::is_well_formed),
        Some(_) => false,
        None => [LIMITS, USAGE].contains(&below),
    })
}

/// If `path` is a limits znode, returns the path that it limits.
pub(super) fn limited_path(path: &str) -> Option<&str> {
    quota_target(path, LIMITS)
}

/// Extracts `/PATH` from `/zookeeper/quota/PATH/leaf`.
fn quota_target<'a>(path: &'a str, leaf: &str) -> Option<&'a str> {
    let quota_target = path.strip_prefix(path::QUOTA)?.strip_suffix(leaf)?.strip_suffix('/')?;
    quota_target.starts_with('/').then_some(quota_target)
}

/// A quota text. ZK: StatsTrack.
struct StatsTrack<'a> {
    /// The keys `count` and `bytes`. In a limits znode, these are the soft limits.
    usage: Usage,
    /// All other keys, in their original order. If a key is repeated, its last value counts.
    other_keys: SmallVec<[(&'a str, i64); 4]>,
}

impl<'a> StatsTrack<'a> {
    /// `None` if the text is malformed or too long. The length is limited because every write under the quota parses
    /// it.
    fn parse(data: Option<&'a [u8]>) -> Option<StatsTrack<'a>> {
        let data = data.unwrap_or_default();
        if data.len() > limits::QUOTA_TEXT_BYTES_MAX {
            return None;
        }
        let mut track = StatsTrack { usage: Usage { count: -1, bytes: -1 }, other_keys: SmallVec::new() };
        let text = std::str::from_utf8(data).ok()?;
        for piece in text.split([',', ';']).filter(|piece| !piece.is_empty()) {
            let mut parts = piece.split('=');
            let (key, value) = (parts.next()?, parts.next()?);
            let value = if value.is_empty() { -1 } else { value.parse().ok()? };
            match key {
                "count" => track.usage.count = value,
                "bytes" => track.usage.bytes = value,
                _ => track.other_keys.push((key, value)),
            }
        }
        Some(track)
    }

    /// Stricter than [`StatsTrack::parse`], which also reads a leading separator, and a pair without a key or a value.
    #[cold]
    fn is_well_formed(data: &[u8]) -> bool {
        let is_pair = |pair: &str| !pair.starts_with('=') && pair.trim_end_matches('=').contains('=');
        let text = std::str::from_utf8(data).unwrap_or_default().trim_end_matches([',', ';']);
        let are_pairs = text.split([',', ';']).filter(|pair| !pair.is_empty()).all(is_pair);
        StatsTrack::parse(Some(data)).is_some() && !text.starts_with([',', ';']) && are_pairs
    }

    fn limits(&self) -> Limits {
        let rest = |key| self.other_keys.iter().rev().find(|(other, _)| *other == key).map_or(-1, |(_, value)| *value);
        let Usage { count, bytes } = self.usage;
        Limits { count, bytes, count_hard: rest("countHardLimit"), bytes_hard: rest("byteHardLimit") }
    }

    /// Writes `count` and `bytes` first, and a lone "=" before other keys, as old ZooKeeper versions require (parity
    ///
    fn text(mut self) -> String {
        let mut text = format!("count={},bytes={}", self.usage.count, self.usage.bytes);
        self.other_keys.sort_by_key(|(key, _)| *key);
        if !self.other_keys.is_empty() {
            text.push('=');
        }
        for (at, (key, value)) in self.other_keys.iter().enumerate() {
            if self.other_keys.get(at + 1).is_none_or(|(next, _)| next != key) {
                text.push_str(&format!(";{key}={value}"));
            }
        }
        text
    }
}

/// The next ancestor of `path` that could have a quota, given that the unrelated quota `other` sorts directly before
/// it. This is their common prefix, cut back to a whole component of `path`. `/a/c/d` and `/a/b` give `/a`. The root is
/// "".
fn common_ancestor<'a>(path: &'a str, other: &str) -> &'a str {
    let common_len = path.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    let is_whole_name = path.as_bytes().get(common_len) == Some(&b'/');
    let end = if is_whole_name {
        Some(common_len)
    } else {
        path.as_bytes()[..common_len].iter().rposition(|byte| *byte == b'/')
    };
    &path[..end.unwrap_or(0)]
}

impl Tree {
    /// The deepest limited path at or above `path`.
    fn deepest_quota(&self, path: &str) -> Option<&str> {
        let mut at = path;
        loop {
            // Take the last quota that sorts at or before `at`. If it does not contain `at`, continue from their common
            // ancestor. A quota on a deeper ancestor cannot exist, because it would sort between the two. For example,
            // with quotas on /a and /a/b, the search for /a/c/d finds /a/b, continues from /a, and finds /a.
            let before = self.quotas.range::<str, _>((Bound::Unbounded, Bound::Included(at))).next_back()?;
            if at.strip_prefix(&**before).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
                return Some(before);
            }
            at = common_ancestor(at, before);
        }
    }

    fn quota_node(&self, path: &str, leaf: &str) -> Option<&Znode> {
        let node = [path::QUOTA, path, "/", leaf].concat();
        self.get(&node).map(|node| node.znode())
    }

    fn quota_at<'a>(&'a self, path: &'a str) -> Option<QuotaView<'a>> {
        let limits = StatsTrack::parse(self.quota_node(path, LIMITS)?.data())?.limits();
        let usage = self.quota_node(path, USAGE).and_then(|node| StatsTrack::parse(node.data()));
        Some(QuotaView { path, limits, usage: usage.map(|track| track.usage) })
    }

    /// The quota that `path` falls under; `None` also when its limits cannot be read.
    pub(crate) fn quota_for(&self, path: &str) -> Option<QuotaView<'_>> {
        self.quota_at(self.deepest_quota(path)?)
    }

    /// Every readable quota, by path.
    pub fn quotas(&self) -> impl Iterator<Item = QuotaView<'_>> {
        self.first_quotas(usize::MAX)
    }

    /// As [`Tree::quotas`], but looks at no more than `count_max` quotas, readable or not.
    pub fn first_quotas(&self, count_max: usize) -> impl Iterator<Item = QuotaView<'_>> {
        self.quotas.iter().take(count_max).filter_map(|path| self.quota_at(path))
    }

    /// Whether the hard limits above `path` allow that much more (Q-09..Q-13). Soft limits never refuse.
    pub fn quota_allows(&self, path: &str, count_delta: i64, bytes_delta: i64) -> bool {
        let Some(QuotaView { limits, usage: Some(usage), .. }) = self.quota_for(path) else { return true };
        let exceeds = |hard: i64, used: i64, delta: i64| delta != 0 && hard > -1 && used.saturating_add(delta) > hard;
        !exceeds(limits.count_hard, usage.count, count_delta) && !exceeds(limits.bytes_hard, usage.bytes, bytes_delta)
    }

    /// Handles a create below /zookeeper/quota. A limits znode activates its quota, and a usage znode causes a recount
    /// (parity Q-05).
    pub(super) fn quota_node_created(&mut self, path: &str, changes: &mut Changes) {
        if let Some(limited) = limited_path(path) {
            self.add_quota(limited);
        } else if let Some(counted) = quota_target(path, USAGE) {
            self.recount(counted, changes);
        }
    }

    /// Counts a subtree and writes its usage node, if there is one.
    pub(super) fn recount(&mut self, limited: &str, changes: &mut Changes) {
        let usage = self.slot_of(limited).map_or(Usage { count: 0, bytes: 0 }, |top| {
            let top = self.slab.at(top);
            let ChildState { descendant_count, bytes_below, .. } = self.slab.child_state(top);
            Usage { count: i64::from(descendant_count) + 1, bytes: bytes_below as i64 + top.znode().data_len() as i64 }
        });
        self.write_usage(limited, &StatsTrack { usage, other_keys: SmallVec::new() }.text(), changes);
    }

    /// Counts a change at `path` in the usage of the deepest quota above it.
    #[inline(always)]
    pub(super) fn count_usage(&mut self, path: &str, count_delta: i64, bytes_delta: i64, changes: &mut Changes) {
        if !self.quotas.is_empty() {
            self.count_under_quotas(path, count_delta, bytes_delta, changes);
        }
    }

    fn count_under_quotas(&mut self, path: &str, count_delta: i64, bytes_delta: i64, changes: &mut Changes) {
        let Some(limited) = self.deepest_quota(path) else { return };
        let Some(node) = self.quota_node(limited, USAGE) else { return };
        let Some(mut track) = StatsTrack::parse(node.data()) else { return };
        track.usage.count = track.usage.count.saturating_add(count_delta);
        track.usage.bytes = track.usage.bytes.saturating_add(bytes_delta);
        let (limited, text): (Box<str>, String) = (limited.into(), track.text());
        self.write_usage(&limited, &text, changes);
    }

    /// Replaces the data of a usage znode, without changing its version or mzxid.
    fn write_usage(&mut self, limited: &str, text: &str, changes: &mut Changes) {
        let path = [path::QUOTA, limited, "/", USAGE].concat();
        let Some(slot) = self.slot_of(&path) else { return };
        let old = self.slab.at(slot).znode();
        if old.data() == Some(text.as_bytes()) {
            return;
        }
        let node = old.with_data(&old.meta(), Some(text.as_bytes()));
        self.replace(slot, node.clone());
        changes.push(Change::Usage { node });
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::codec::txn::{CreateKind, Txn};

    use super::*;
    use crate::tree::TreeRules;

    struct QuotaRig {
        tree: Tree,
        zxid: i64,
    }

    impl QuotaRig {
        fn new() -> QuotaRig {
            QuotaRig { tree: Tree::new(TreeRules::default()), zxid: 0 }
        }

        fn run(&mut self, txn: &Txn<'_>) -> Changes {
            self.zxid += 1;
            self.tree.commit(self.zxid, txn)
        }

        fn put(&mut self, path: &str, data: &str) -> Changes {
            let known = self.tree.get(path).is_some();
            let data = Some(data.as_bytes().into());
            if known {
                return self.run(&Txn::SetData { path: path.into(), data, version: 1 });
            }
            let kind = CreateKind::Plain { two: false, ephemeral: false };
            self.run(&Txn::Create { kind, path: path.into(), data, acl: vec![].into(), parent_cversion: -1 })
        }

        fn text(&self, path: &str) -> &str {
            std::str::from_utf8(self.tree.get(path).unwrap().data().unwrap()).unwrap()
        }

        fn limit(&mut self, path: &str, limits: &str) {
            let mut at = path::QUOTA.to_string();
            for name in path[1..].split('/') {
                at = format!("{at}/{name}");
                if self.tree.get(&at).is_none() {
                    self.put(&at, "");
                }
            }
            self.put(&format!("{at}/{USAGE}"), "");
            self.put(&format!("{at}/{LIMITS}"), limits);
        }
    }

    #[test]
    fn usage_follows_every_change_and_leaves_the_usage_nodes_stat_alone() {
        let mut rig = QuotaRig::new();
        rig.put("/a", "12345");
        rig.put("/a/b", "1");
        rig.limit("/a", "count=10,bytes=-1");
        let usage = "/zookeeper/quota/a/zookeeper_stats";
        assert_eq!(rig.text(usage), "count=2,bytes=6");
        let before = rig.tree.get(usage).unwrap().stat();
        let changes = rig.put("/a/c", "123");
        assert!(matches!(&changes[..], [Change::Insert { .. }, Change::Usage { node }] if node.path() == usage));
        assert_eq!(rig.text(usage), "count=3,bytes=9");
        rig.put("/a/c", "1234");
        rig.run(&Txn::Delete { path: "/a/b".into(), container: false });
        rig.put("/ab", "not below");
        assert_eq!(rig.text(usage), "count=2,bytes=9");
        assert_eq!(rig.tree.get(usage).unwrap().stat().mzxid, before.mzxid);
        assert_eq!(rig.tree.get(usage).unwrap().stat().version, before.version);
        assert_eq!(rig.tree.quotas().map(|quota| quota.path).collect::<Vec<_>>(), ["/a"]);
        rig.run(&Txn::Delete { path: "/zookeeper/quota/a/zookeeper_limits".into(), container: false });
        assert!(rig.put("/a/d", "").len() == 1 && rig.tree.quota_for("/a").is_none());
    }

    #[test]
    fn the_deepest_quota_counts_and_a_hard_limit_replaces_the_soft_one() {
        let mut rig = QuotaRig::new();
        rig.put("/a", "");
        rig.put("/a/b", "");
        rig.limit("/a", "count=1,bytes=1=;byteHardLimit=5;countHardLimit=3");
        rig.limit("/a/b", "count=1,bytes=1");
        let tree = &rig.tree;
        assert_eq!(tree.quota_for("/a/b/c").unwrap().path, "/a/b");
        assert_eq!(tree.quota_for("/a/x").unwrap().usage, Some(Usage { count: 2, bytes: 0 }));
        // Soft limits refuse nothing.
        assert!(tree.quota_allows("/a/b/c", 1, 100));
        assert!(tree.quota_allows("/a/x", 1, 5));
        assert!(!tree.quota_allows("/a/x", 1, 6) && !tree.quota_allows("/a/x", 2, 0));
        rig.put("/a", "1234567");
        // Over the limit, even a shrinking write fails unless it gets within the limit. An unchanged size passes.
        assert!(!rig.tree.quota_allows("/a", 0, -1) && rig.tree.quota_allows("/a", 0, -2));
        assert!(rig.tree.quota_allows("/a", 0, 0));
        assert!(rig.tree.quota_allows("/elsewhere", 9, 9) && rig.tree.quota_allows("/", 9, 9));
    }

    #[test]
    fn text_that_cannot_be_read_limits_nothing_and_breaks_nothing() {
        let long = format!("count=0,bytes=0=;countHardLimit=0{}", ";x=1".repeat(limits::QUOTA_TEXT_BYTES_MAX / 4));
        for bad in ["nonsense", "count=x", "count", "count=1,bytes=99999999999999999999", &long] {
            let mut rig = QuotaRig::new();
            rig.put("/a", "");
            rig.limit("/a", bad);
            assert!(rig.tree.quota_for("/a").is_none() && rig.tree.quota_allows("/a/b", 1, 1), "{bad}");
            rig.put("/zookeeper/quota/a/zookeeper_stats", bad);
            rig.put("/a/b", "x");
            assert_eq!(rig.text("/zookeeper/quota/a/zookeeper_stats"), bad);
            assert_eq!(rig.tree.quotas().count(), 0);
        }
    }

    #[test]
    fn texts_are_read_and_written_as_zookeeper_does() {
        let text = |text: &'static str| StatsTrack::parse(Some(text.as_bytes())).map(|track| track.text());
        assert_eq!(text("").as_deref(), Some("count=-1,bytes=-1"));
        assert_eq!(text("bytes=2,,count=1;").as_deref(), Some("count=1,bytes=2"));
        assert_eq!(
            text("count=1,bytes=5=;zz=7;countHardLimit=10").as_deref(),
            Some("count=1,bytes=5=;countHardLimit=10;zz=7")
        );
        assert_eq!(text("count=").as_deref(), Some("count=-1,bytes=-1"));
        assert_eq!(text("count"), None);
        assert_eq!(text("b=1,a=2,b=3,count=4,count=5").as_deref(), Some("count=5,bytes=-1=;a=2;b=3"));
    }

    #[test]
    fn a_quota_is_found_among_those_that_stand_between() {
        let mut tree = Tree::new(TreeRules::default());
        let among = ["/a", "/a!", "/a!/b", "/a/b!", "/a/b/a", "/a/b/c/d", "/é"];
        among.iter().for_each(|path| tree.add_quota(path));
        for (path, found) in [
            ("/a", Some("/a")),
            ("/a/b", Some("/a")),
            ("/a/b/c", Some("/a")),
            ("/a/b/c/d/e/f", Some("/a/b/c/d")),
            ("/a/b/c/dd", Some("/a")),
            ("/a!/c", Some("/a!")),
            ("/a0", None),
            ("/è/x", None),
            ("/z", None),
            ("/", None),
            ("", None),
        ] {
            assert_eq!(tree.deepest_quota(path), found, "{path}");
        }
    }

    #[test]
    fn only_pairs_of_a_key_and_a_number_may_be_written() {
        let long = "x=1;".repeat(limits::QUOTA_TEXT_BYTES_MAX);
        for leaf in [LIMITS, USAGE] {
            let is_refused = |text: &str| is_malformed_quota(&format!("{PREFIX}a/b/{leaf}"), Some(text.as_bytes()));
            for text in ["", ";", "count=-1,bytes=-1=;byteHardLimit=1000", "count=+5,", "a=1,;b=2"] {
                assert!(!is_refused(text), "{text}");
            }
            for text in ["bytes=1k", "count", "count=", "=5", ",count=1", "count=1\n", "count= 1", &long] {
                assert!(is_refused(text), "{text}");
            }
            assert!(is_malformed_quota(&format!("{PREFIX}a/{leaf}"), None));
            assert!(is_malformed_quota(&format!("{PREFIX}a/{leaf}"), Some(b"\xff=1")));
            assert!(is_malformed_quota(&format!("{PREFIX}{leaf}"), Some(b"count=1")));
            for other in [format!("/a/{leaf}"), format!("{PREFIX}a/my_{leaf}"), format!("{PREFIX}a/{leaf}/b")] {
                assert!(!is_malformed_quota(&other, None), "{other}");
            }
        }
    }

    #[test]
    fn a_limits_node_must_limit_something() {
        assert_eq!(limited_path("/zookeeper/quota/zookeeper_limits"), None);
        assert_eq!(limited_path("/zookeeper/quotax/zookeeper_limits"), None);
        assert_eq!(limited_path("/zookeeper/quota/a/b/zookeeper_limits"), Some("/a/b"));
        let mut rig = QuotaRig::new();
        rig.put("/zookeeper/quota/zookeeper_limits", "count=0,bytes=0");
        rig.put("/a", "");
        assert_eq!(rig.tree.quotas().count(), 0);
    }
}
