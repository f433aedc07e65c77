//! Who may see the past. A znode of then is shown to somebody who could read it then, and can read it now.
//!
//! For a znode that is gone, "now" is the last ACL that it was given, and the ACL of its nearest ancestor that exists.
//! So closing a znode closes its past, and closing a folder that of its deleted children, for as long as it exists.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::tree::{Tree, acl};
use ringkeeper_wire::base::{Acl, AclList, Perms, Zxid, path};
use ringkeeper_wire::codec::txn::{Entry, Txn};
use ringkeeper_wire::marks::mark;

use crate::answers::{Change, Znode};
use crate::error::Error;
use crate::index::Key;
use crate::timeline::Timeline;
use crate::writes::each_write;

/// As in the console: a deeper znode is revealed only to somebody who sees all.
const DEPTH_MAX: usize = 64;

/// With more paths than this, the index is asked for their subtree instead.
const KEYS_MAX: usize = 64;

/// Somebody whom ACLs limit.
pub trait Asker {
    fn may(&self, acl: &[Acl], permission: i32) -> bool;
    /// [`Present::of`] each path, in the living tree.
    fn present(&self, paths: &[&str]) -> Result<Vec<Present>, Error>;
}

/// What guards a path in the living tree.
pub struct Present {
    /// The znode's, or else its nearest ancestor's.
    acl: AclList,
    /// The znode's, if it exists.
    czxid: Option<Zxid>,
    has_first_acl: bool,
}

impl Present {
    pub fn of(tree: &Tree, path: &str) -> Present {
        let own = tree.get(path).map(|node| node.znode().meta());
        let ends = path.match_indices('/').skip(1).take(DEPTH_MAX).map(|(end, _)| end);
        let nearest =
            || ends.map_while(|end| tree.get(&path[..end])).last().or(tree.get("/")).expect("a tree has a root");
        let acl = tree.acl_list(own.map_or_else(|| nearest().acl_id(), |meta| meta.acl)).clone();
        Present { acl, czxid: own.map(|meta| meta.czxid), has_first_acl: own.is_some_and(|meta| meta.aversion <= 0) }
    }

    /// Whether this is the znode that had the path at `zxid`.
    fn was_there_at(&self, zxid: Zxid) -> bool {
        self.czxid.is_some_and(|czxid| czxid <= zxid)
    }
}

/// What an ACL allows the asker.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Rights {
    reads: bool,
    admins: bool,
}

/// The rights of today, for some paths.
struct Today<'a> {
    present: BTreeMap<&'a str, (Present, Rights)>,
    /// The last setACL of each znode that has had the path, since the oldest moment in question.
    given: BTreeMap<&'a str, Vec<(Zxid, Rights)>>,
}

impl Today<'_> {
    fn rights(&self, path: &str, then: Zxid) -> Rights {
        let (present, now) = &self.present[path];
        // A later namesake must not open the past of the znode that is gone.
        let last = self.given.get(path).and_then(|given| given.get(given.partition_point(|(zxid, _)| *zxid <= then)));
        match last.filter(|_| !present.was_there_at(then)) {
            Some((_, last)) => Rights { reads: now.reads && last.reads, admins: now.admins && last.admins },
            None => *now,
        }
    }
}

pub(crate) struct Sight<'a> {
    pub timeline: &'a Timeline<'a>,
    pub asker: &'a dyn Asker,
}

/// For each path, whether the asker could read it from these zxids on.
type Readable<'a> = BTreeMap<&'a str, Vec<(Zxid, bool)>>;

impl Sight<'_> {
    fn rights(&self, acl: &[Acl]) -> Rights {
        Rights { reads: self.asker.may(acl, Perms::READ), admins: self.asker.may(acl, Perms::ADMIN) }
    }

    fn today<'p>(&self, paths: &[&'p str], oldest: Zxid) -> Result<Today<'p>, Error> {
        let mut today = Today { present: BTreeMap::new(), given: BTreeMap::new() };
        for (path, present) in paths.iter().zip(self.asker.present(paths)?) {
            self.timeline.source.go_on()?;
            if !present.was_there_at(oldest) {
                today.given.insert(path, Vec::new());
            }
            let rights = self.rights(&present.acl);
            today.present.insert(path, (present, rights));
        }
        if !today.given.is_empty() {
            self.timeline.scan(
                (oldest, self.timeline.source.through),
                Some(&[Key::ACLS]),
                &mut |Entry { header, txn, .. }| {
                    each_write(txn, &mut |write| {
                        if let (Txn::SetAcl { acl, version, .. }, Some(given)) =
                            (write.txn, today.given.get_mut(write.path))
                        {
                            // Those of the living znode do not count. Each znode numbers its own from 1.
                            if today.present[write.path].0.czxid.is_none_or(|czxid| header.zxid <= czxid) {
                                given.pop_if(|_| *version != 1);
                                given.push((header.zxid, self.rights(acl)));
                            }
                        }
                    });
                },
            )?;
        }
        Ok(today)
    }

    /// How far the asker gets from `top` towards `path` in the living tree: to it, or to an ancestor that is closed.
    /// `None`: an ancestor is missing.
    pub fn name_today<'p>(&self, path: &'p str, top: &str) -> Result<Option<&'p str>, Error> {
        let ancestors = Vec::from_iter(guards(path, top).skip(1));
        let mut downwards = ancestors.iter().zip(self.asker.present(&ancestors)?).rev();
        let end = downwards.find(|(_, it)| it.czxid.is_none() || !self.rights(&it.acl).reads);
        Ok(end.map_or(Some(path), |(ancestor, it)| it.czxid.map(|_| *ancestor)))
    }

    /// Takes out what is hidden, and returns the highest of those paths. `znodes`: sorted, as they were at `zxid`.
    pub fn hide_znodes(&self, znodes: &mut Vec<Znode>, zxid: Zxid) -> Result<Vec<String>, Error> {
        let paths = Vec::from_iter(znodes.iter().map(|znode| znode.path.clone()));
        let today = self.today(&Vec::from_iter(paths.iter().map(String::as_str)), zxid)?;
        let (mut hidden, mut gone) = (Vec::new(), BTreeSet::new());
        for (znode, path) in std::mem::take(znodes).into_iter().zip(&paths) {
            self.timeline.source.go_on()?;
            let (then, now) = (self.rights(&znode.acl), today.rights(path, zxid));
            if path::parent(path).is_some_and(|parent| gone.contains(parent)) {
                gone.insert(path.as_str());
            } else if !(then.reads && now.reads) {
                gone.insert(path.as_str());
                hidden.push(znode.path);
            } else if then.admins && now.admins {
                znodes.push(znode);
            } else {
                znodes.push(Znode { acl: acl::redact(&znode.acl), ..znode });
            }
        }
        Ok(hidden)
    }

    /// Takes out what is hidden. A change also tells of a name, so the asker must be able to list its ancestors, from
    /// `top` on. `changes`: newest first.
    pub fn hide_changes(&self, changes: &mut Vec<Change>, top: &str) -> Result<(), Error> {
        changes.retain(|change| guards(&change.path, top).nth(DEPTH_MAX).is_none());
        let (Some(newest), Some(oldest)) = (changes.first(), changes.last()) else { return Ok(()) };
        let (newest, oldest) = (newest.zxid, oldest.zxid);
        let paths = Vec::from_iter(BTreeSet::from_iter(changes.iter().flat_map(|change| guards(&change.path, top))));
        let today = self.today(&paths, oldest)?;
        // Most znodes never get another ACL. Then the living one tells it, and no snapshot is read.
        // But a multi may have deleted a namesake before it created that one.
        let deleted = changes.iter().filter(|change| change.op == "delete");
        let deleted = BTreeSet::from_iter(deleted.map(|change| (change.zxid, change.path.as_str())));
        let is_settled = |path: &str, zxid| {
            let (present, _) = &today.present[path];
            present.has_first_acl
                && present.was_there_at(zxid)
                && !(deleted.contains(&(zxid, path)) && mark("a multi has replaced the znode"))
        };
        let unsettled =
            changes.iter().flat_map(|change| guards(&change.path, top).filter(|path| !is_settled(path, change.zxid)));
        let readable = self.readable(unsettled.collect(), top, (oldest, newest))?;
        let is_shown = |change: &Change| {
            guards(&change.path, top).all(|path| {
                let is_new = change.op == "create" && path == change.path;
                today.rights(path, change.zxid).reads
                    && (is_settled(path, change.zxid) || was_readable(&readable[path], change.zxid, is_new))
            })
        };
        let mut shown = Vec::from_iter(changes.iter().map(is_shown)).into_iter();
        changes.retain(|_| shown.next() == Some(true));
        Ok(())
    }

    fn readable<'p>(
        &self,
        paths: BTreeSet<&'p str>,
        top: &str,
        (oldest, newest): (Zxid, Zxid),
    ) -> Result<Readable<'p>, Error> {
        if paths.is_empty() {
            return Ok(Readable::new());
        }
        let (base, mut readable) =
            self.timeline.base(Zxid(oldest.0 - 1), |readable: &mut Readable<'p>, node, acl| {
                if let Some(path) = paths.get(node.znode.path()) {
                    readable.insert(path, vec![(Zxid::ZERO, self.asker.may(acl, Perms::READ))]);
                }
            })?;
        paths.iter().for_each(|path| _ = readable.entry(path).or_default());
        let keys = if paths.len() > KEYS_MAX {
            Key::subtree(top)
        } else {
            Some(paths.iter().map(|it| Key::path(it)).collect())
        };
        self.timeline.scan((base, newest), keys.as_deref(), &mut |Entry { header, txn, .. }| {
            each_write(txn, &mut |write| {
                if let (Txn::Create { acl, .. } | Txn::SetAcl { acl, .. }, Some(since)) =
                    (write.txn, readable.get_mut(write.path))
                {
                    let reads = self.asker.may(acl, Perms::READ);
                    if header.zxid < oldest {
                        since.clear();
                    }
                    if since.last().is_none_or(|(_, before)| *before != reads) {
                        since.push((header.zxid, reads));
                    }
                }
            });
        })?;
        Ok(readable)
    }
}

/// A path, and its ancestors up to `top`.
fn guards<'a>(path: &'a str, top: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let length = top.len();
    std::iter::successors(Some(path), |path| path::parent(path)).take_while(move |path| path.len() >= length)
}

/// Every ACL that the path had during the transaction `zxid` must allow it. A new znode has none before.
fn was_readable(since: &[(Zxid, bool)], zxid: Zxid, is_new: bool) -> bool {
    let (start, end) = (since.partition_point(|it| it.0 < zxid), since.partition_point(|it| it.0 <= zxid));
    let during = &since[if is_new && start < end { start } else { start.saturating_sub(1) }..end];
    !during.is_empty() && during.iter().all(|(_, reads)| *reads)
}
