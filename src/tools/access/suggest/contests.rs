//! Finds the *contests*: the locks and elections of the clients, and who contends in each.
//!
//! A contest is a queue of sequential znodes below one parent, or a single ephemeral znode that every contender
//! tries to create. Libraries build elections from locks, so only names can tell the two apart. Whatever is not
//! evidently an election counts as a lock.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use ringkeeper_config::access::write::quoted;
use ringkeeper_machines::admin::recipes::{Kind, recognise, recognise_leader_znode, split_sequence_number};
use ringkeeper_state::access::Action;
use ringkeeper_wire::base::{Id, path};

use super::subtrees::{is_at_or_below, is_generated};
use super::uses::{Use, Uses};

const LEADER_WORDS: [&str; 9] =
    ["leader", "leaders", "leadership", "elect", "election", "elector", "master", "primary", "latch"];

#[derive(Default)]
pub(super) struct Contest {
    pub is_election: bool,
    is_single_znode: bool,
    /// Some contenders have not tried the znode, and count only because they register where its holder does.
    pub is_presumed: bool,
    pub contenders: BTreeSet<Id>,
    /// Those who may be waiting for their turn, or may only want to know the winner. They look at the znode, or the
    /// enforced rules have kept them from contending.
    pub onlookers: BTreeSet<Id>,
}

/// By the path of the queue's parent, or of the single znode.
pub(super) type Contests = BTreeMap<String, Contest>;

/// Whether a name such as `leader_election` or `masterLock` says that a leader is elected, and names no application.
pub(super) fn is_leader_name(name: &str) -> bool {
    let spaced = name.chars().flat_map(|it| it.is_ascii_uppercase().then_some(' ').into_iter().chain([it]));
    let spaced = String::from_iter(spaced).to_ascii_lowercase();
    let words = spaced.split(|it: char| !it.is_alphanumeric()).filter(|it| !["", "lock"].contains(it));
    words.clone().next().is_some() && words.into_iter().all(|it| LEADER_WORDS.contains(&it))
}

pub(super) fn is_leader_znode(path: &str) -> bool {
    recognise_leader_znode(path).is_some() || is_leader_name(path::name(path))
}

pub(super) fn find(uses: &Uses) -> Contests {
    let mut contests = queues(uses);
    for (path, contest) in single_znodes(uses, &contests) {
        // Any ephemeral with a fixed name could be a contest, but only if somebody else wants it.
        if contest.contenders.len() + contest.onlookers.len() > 1 {
            contests.entry(path).or_insert(Contest { is_single_znode: true, ..contest });
        }
    }
    contests.retain(|path, it| path != "/" && !it.contenders.is_empty());
    contests
}

/// Sets `Use::is_contending`.
pub(super) fn mark(contests: &Contests, by_identity: &mut BTreeMap<Id, Vec<Use>>) {
    for (top, contest) in contests.iter().filter(|(_, it)| !it.is_single_znode || it.contenders.len() > 1) {
        for id in &contest.contenders {
            for it in by_identity.get_mut(id).into_iter().flatten() {
                let is_entry = path::parent(&it.path) == Some(top) && is_generated(&it.path);
                let is_parent = matches!(it.action, Action::Create | Action::Delete)
                    && !it.is_subtree
                    && is_at_or_below(top, &it.path);
                it.is_contending |= it.path == *top || is_entry || is_parent;
            }
        }
    }
}

impl Contest {
    /// What the contenders have been seen to do, as the predicate of a sentence.
    pub(super) fn predicate(&self, path: &str) -> String {
        match (self.is_election, self.is_presumed) {
            (true, false) => format!("contend in the election {}", quoted(path)),
            (true, true) => format!("register in the same place, and may all contend for {}", quoted(path)),
            (false, _) => format!("share {}, which may be a lock or an election", quoted(path)),
        }
    }

    fn join(&mut self, id: &Id, was_refused: bool) {
        if !was_refused {
            self.onlookers.remove(id);
            self.contenders.insert(id.clone());
        } else if !self.contenders.contains(id) {
            self.onlookers.insert(id.clone());
        }
    }
}

fn queues(uses: &Uses) -> Contests {
    // Who has created which sequential znode, and whether it was refused.
    let mut entries = Vec::new();
    for (path, id) in uses.ephemerals.iter().filter(|(path, _)| split_sequence_number(path).is_some()) {
        entries.push((id, path, false));
    }
    let live_parents = BTreeSet::from_iter(entries.iter().filter_map(|(_, path, _)| path::parent(path)));
    let mut contests = Contests::new();
    for (id, all) in &uses.by_identity {
        for it in all.iter().filter(|it| it.is_sequential) {
            if !it.is_subtree {
                entries.push((id, &it.path, it.was_enforced));
            } else if all.iter().any(|other| other.action == Action::Delete && is_at_or_below(&other.path, &it.path)) {
                // The names of a busy lock's znodes have been merged into its path.
                let contest = contests.entry(it.path.clone()).or_default();
                contest.is_election |= is_leader_name(path::name(&it.path));
                contest.join(id, it.was_enforced);
            }
        }
    }
    for (id, path, was_refused) in entries {
        let (Some(parent), Some(recipe)) = (path::parent(path), recognise(&[path::name(path)])) else { continue };
        // Without a library, the pattern of an election is so short that other names end in it too.
        let is_election =
            is_leader_name(path::name(parent)) || recipe.kind == Kind::Election && !recipe.library.is_empty();
        // Other sequential znodes may be persistent, such as the items of a work queue.
        let is_ephemeral = live_parents.contains(parent)
            || matches!(recipe.kind, Kind::Lock | Kind::Semaphore)
            || is_election && recipe.kind != Kind::Unknown;
        if is_ephemeral && (is_election || recipe.kind != Kind::Party) {
            let contest = contests.entry(parent.to_owned()).or_default();
            contest.is_election |= is_election;
            contest.join(id, was_refused);
        }
    }
    contests
}

fn single_znodes(uses: &Uses, queues: &Contests) -> Contests {
    let all_uses = || uses.by_identity.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it)));
    let (mut contests, mut groups) = (Contests::new(), BTreeMap::<&str, BTreeSet<&Id>>::new());
    for (path, id) in &uses.ephemerals {
        if !is_generated(path) {
            contests.entry(path.clone()).or_default().join(id, false);
        }
        let parent = path::parent(path).filter(|it| !queues.contains_key(*it));
        parent.into_iter().for_each(|it| _ = groups.entry(it).or_default().insert(id));
    }
    // A leader znode that is absent now is known only by its name.
    let parents = BTreeSet::from_iter(all_uses().filter_map(|(_, it)| path::parent(&it.path)));
    for (_, it) in all_uses().filter(|(_, it)| it.action == Action::Create && !it.is_subtree) {
        if is_leader_znode(&it.path) && !parents.contains(&*it.path) {
            contests.entry(it.path.clone()).or_default();
        }
    }
    let reads = all_uses().filter(|(_, it)| it.action == Action::Read).map(|(id, it)| (id, &*it.path));
    let reads = BTreeSet::from_iter(reads);
    for (id, it) in all_uses() {
        let Some(contest) = contests.get_mut(&it.path) else { continue };
        // A client that lists the parent reads the entries of a registry.
        let lists_parent = path::parent(&it.path).is_some_and(|parent| reads.contains(&(id, parent)));
        if it.action == Action::Create {
            contest.join(id, it.was_enforced);
        } else if (is_leader_znode(&it.path) || !lists_parent) && !contest.contenders.contains(id) {
            contest.onlookers.insert(id.clone());
        }
    }
    add_listers(&mut contests, uses, &groups);
    for (path, contest) in contests.iter_mut().filter(|(path, _)| is_leader_znode(path)) {
        contest.is_election = true;
        // A standby may never try to create a leader znode that exists. But it registers where the leader does,
        // as in Patroni's `members`.
        let parent = path::parent(path).unwrap_or("/");
        let nearby = groups.iter().filter(|(group, _)| **group != parent && is_at_or_below(group, parent));
        let peers = nearby.map(|(_, ids)| ids).filter(|ids| contest.contenders.iter().any(|id| ids.contains(id)));
        // Every application is near a top-level znode, so there the peer must also have looked at it.
        let peers = peers.flatten().filter(|id| parent != "/" || contest.onlookers.contains(**id));
        for id in Vec::from_iter(peers) {
            contest.is_presumed |= !contest.contenders.contains(*id);
            contest.join(id, false);
        }
    }
    contests
}

/// A standby may wait for such a znode by listing its parent. That counts unless the parent looks like a registry: it has
/// several clients' ephemerals, or no data of the holder. `groups` has the owners of the ephemerals in each parent.
fn add_listers(contests: &mut Contests, uses: &Uses, groups: &BTreeMap<&str, BTreeSet<&Id>>) {
    let (mut readers, mut with_data) = (BTreeMap::<&str, BTreeSet<&Id>>::new(), BTreeSet::new());
    for (id, it) in uses.by_identity.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it))) {
        if it.action == Action::Read {
            readers.entry(&it.path).or_default().insert(id);
        } else if it.is_write() && !uses.ephemerals.contains_key(&it.path) && !is_generated(&it.path) {
            with_data.extend(successors(path::parent(&it.path), |it| path::parent(it)).map(|it| (id, it)));
        }
    }
    for (path, contest) in contests {
        let Some(parent) = path::parent(path).filter(|it| *it != "/") else { continue };
        let is_alone = groups.get(parent).is_some_and(|it| it.len() == 1);
        if is_leader_znode(path) || is_alone && contest.contenders.iter().any(|id| with_data.contains(&(id, parent))) {
            let listers = readers.get(parent).into_iter().flatten().filter(|id| !contest.contenders.contains(**id));
            contest.onlookers.extend(listers.map(|id| (*id).clone()));
        }
    }
}
