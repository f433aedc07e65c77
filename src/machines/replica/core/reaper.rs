//! Finds the empty containers and expired TTL znodes to delete (parity ZN-42..47). ZK: ContainerManager.

use std::collections::VecDeque;

use ringkeeper_state::tree::{Node, Tree, ZnodeKind};
use ringkeeper_wire::base::{Instant, Now, WallMs};

use crate::replica::ReaperSettings;

/// Scans all containers and TTL znodes once per interval, a part in each call. Returns deletable znodes at a limited
/// rate.
pub(super) struct Reaper {
    settings: ReaperSettings,
    next_scan: Instant,
    /// The position at which the current scan continues. `None` between scans.
    scan_position: Option<u32>,
    /// The paths that the scan has found, waiting for the rate limit.
    candidates: VecDeque<Box<str>>,
    /// The time between two deletions, so that a minute's allowance is spread evenly.
    delete_interval_micros: u64,
    next_delete: Instant,
}

impl Reaper {
    /// The first scan comes one whole interval after `now`.
    pub(super) fn new(settings: ReaperSettings, now: Instant) -> Reaper {
        let delete_interval_micros = 60_000_000 / settings.max_per_minute.max(1);
        let next_scan = now.plus_ms(settings.check_interval_ms);
        Reaper {
            settings,
            next_scan,
            scan_position: None,
            candidates: VecDeque::new(),
            delete_interval_micros,
            next_delete: now,
        }
    }

    /// Returns the paths to delete now. Scans at most `scan_count_max` znodes.
    ///
    /// While a path waits in `candidates`, a client may write or recreate its znode, or the wall clock may be set back.
    /// So each path is checked again. A path that is no longer due is dropped, and does not count against the rate
    /// limit.
    pub(super) fn due(&mut self, tree: &Tree, scan_count_max: usize, now: Now) -> Vec<Box<str>> {
        let never_used_ms = self.settings.max_never_used_ms.map(|ms| ms as i64);
        if now.mono >= self.next_scan && self.scan_position.is_none() {
            self.next_scan = now.mono.plus_ms(self.settings.check_interval_ms);
            self.scan_position = Some(0);
        }
        // Scan on only when `candidates` is empty. Otherwise millions of paths could pile up there.
        if let Some(from) = self.scan_position.filter(|_| self.candidates.is_empty()) {
            let (mut removables, mut next) = (tree.removables(from), from);
            for (resume_at, node) in removables.by_ref().take(scan_count_max) {
                next = resume_at;
                if is_due(&node, now.wall, never_used_ms) {
                    self.candidates.push_back(node.path().into());
                }
            }
            self.scan_position = removables.next().map(|_| next);
            self.next_delete = self.next_delete.max(now.mono);
        }
        let mut due = Vec::new();
        while now.mono >= self.next_delete
            && let Some(path) = self.candidates.pop_front()
        {
            if !tree.get(&path).is_some_and(|node| is_due(&node, now.wall, never_used_ms)) {
                continue;
            }
            due.push(path);
            self.next_delete = Instant(self.next_delete.0 + self.delete_interval_micros);
        }
        due
    }
}

/// Whether this znode may be deleted now (parity ZN-45, ZN-46). `never_used_ms`: the age at which a container that
/// never had a child may go; `None` = never.
fn is_due(node: &Node<'_>, wall: WallMs, never_used_ms: Option<i64>) -> bool {
    let age_ms = wall.0.saturating_sub(node.znode().mtime().0);
    node.num_children() == 0
        && match node.kind() {
            // A cversion other than 0 shows that the container has had a child.
            ZnodeKind::Container if node.stored_cversion() != 0 => true,
            ZnodeKind::Container => never_used_ms.is_some_and(|limit_ms| age_ms > limit_ms),
            ZnodeKind::Ttl(ttl_ms) => ttl_ms != 0 && age_ms > ttl_ms,
            ZnodeKind::Persistent | ZnodeKind::Ephemeral(_) => false,
        }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::tree::TreeRules;
    use ringkeeper_wire::base::{SessionId, Xid, Zxid};
    use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};

    use super::*;

    fn at(ms: u64, wall: i64) -> Now {
        Now { mono: Instant(ms * 1000), wall: WallMs(wall) }
    }

    /// Applies a transaction at `time`.
    fn apply(tree: &mut Tree, zxid: i64, time: i64, txn: Txn<'_>) {
        let header = TxnHeader { session: SessionId(1), cxid: Xid(0), zxid: Zxid(zxid), time: WallMs(time) };
        tree.apply(&header, &txn, &mut Default::default()).unwrap();
    }

    fn tree() -> Tree {
        let mut tree = Tree::new(TreeRules { extended_types: true, ..TreeRules::default() });
        for n in 0..3 {
            let kind = CreateKind::Ttl { ttl_ms: 100 };
            let path = format!("/{n}").into();
            apply(
                &mut tree,
                n + 1,
                1000,
                Txn::Create { kind, path, data: None, acl: Vec::new().into(), parent_cversion: -1 },
            );
        }
        tree
    }

    /// A candidate that is written to while it waits must not be deleted.
    #[test]
    fn a_candidate_that_is_no_longer_due_stays() {
        let settings = ReaperSettings { check_interval_ms: 1000, max_per_minute: 600, max_never_used_ms: None };
        let mut tree = tree();
        let mut reaper = Reaper::new(settings.clone(), Instant(0));
        assert!(reaper.due(&tree, 10, at(999, 2000)).is_empty());
        assert_eq!(reaper.due(&tree, 10, at(1000, 2000)), ["/0".into()]);
        apply(&mut tree, 4, 2050, Txn::SetData { path: "/1".into(), data: None, version: 1 });
        assert_eq!(reaper.due(&tree, 10, at(1100, 2100)), ["/2".into()], "and the one behind it need not wait");
        let mut reaper = Reaper::new(settings, Instant(0));
        assert_eq!(reaper.due(&tree, 10, at(1000, 2000)).len(), 1);
        assert!(reaper.due(&tree, 10, at(1100, 1050)).is_empty(), "the clock was set back");
    }

    #[test]
    fn due_znodes_are_found_however_small_the_slices_are() {
        let mut tree = Tree::new(TreeRules { extended_types: true, ..TreeRules::default() });
        let plain = CreateKind::Plain { two: false, ephemeral: false };
        let ttl = |ttl_ms| CreateKind::Ttl { ttl_ms };
        for (zxid, (path, kind)) in (1..).zip([
            ("/used", CreateKind::Container),
            ("/used/x", plain),
            ("/never", CreateKind::Container),
            ("/ttl", ttl(50)),
            ("/long", ttl(500)),
            ("/full", ttl(50)),
            ("/full/x", plain),
        ]) {
            let txn = Txn::Create { kind, path: path.into(), data: None, acl: Vec::new().into(), parent_cversion: -1 };
            apply(&mut tree, zxid, 1000, txn);
        }
        let found = |tree: &Tree, max, wall, max_never_used_ms| {
            let settings = ReaperSettings { check_interval_ms: 0, max_per_minute: u64::MAX, max_never_used_ms };
            let mut reaper = Reaper::new(settings, Instant(0));
            let mut found = reaper.due(tree, max, at(1, wall));
            while reaper.scan_position.is_some() {
                found.extend(reaper.due(tree, max, at(1, wall)));
            }
            found
        };
        for max in [1, 2, 100] {
            assert!(found(&tree, max, 1050, None).is_empty());
            assert_eq!(found(&tree, max, 1051, None), ["/ttl".into()]);
            assert_eq!(found(&tree, max, 1051, Some(50)), ["/never".into(), "/ttl".into()]);
        }
        assert_eq!(tree.get("/ttl").unwrap().stat().ephemeral_owner, SessionId::NONE);
        apply(&mut tree, 8, 1000, Txn::Delete { path: "/used/x".into(), container: false });
        assert_eq!(found(&tree, 1, 0, None), ["/used".into()]);
    }
}
