//! Lets the contenders of an election share their uses, because any of them may become the leader.
//!
//! This happens only for a *team*: contenders that are evidently the instances of one application. It happens only in
//! the team's *home*, the application's subtree around the election. Where either is in doubt, nothing is shared, and
//! `gaps.rs` asks the operator.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use ringkeeper_wire::base::{Id, path};

use super::contests::{Contest, Contests, is_leader_name, is_leader_znode};
use super::subtrees::{Chooser, is_at_or_below};
use super::uses::Use;

/// The most uses that are copied for one team.
const COPIES_MAX: usize = 100_000;

type UsesById = BTreeMap<Id, Vec<Use>>;

pub(super) struct Team<'a> {
    pub election: &'a str,
    pub contest: &'a Contest,
    pub home: &'a str,
}

/// The innermost subtree that can be the whole application of an election. A name like `leader` is no application's.
pub(super) fn surroundings(election: &str) -> &str {
    let is_part = |it: &str| is_leader_name(path::name(it)) || it == election && is_leader_znode(it);
    successors(Some(election), |it| path::parent(it))
        .find(|it| !is_part(it))
        .filter(|it| *it != "/")
        .unwrap_or(election)
}

pub(super) fn find<'a>(contests: &'a Contests, uses: &UsesById, chooser: &Chooser<'_>) -> Vec<Team<'a>> {
    let (mut teams, mut known) = (Vec::new(), BTreeSet::new());
    let tops = BTreeMap::from_iter(uses.keys().map(|id| (id, chooser.subtrees_of(id))));
    for (election, contest) in contests.iter().filter(|(_, it)| it.is_election && it.contenders.len() > 1) {
        let members = &contest.contenders;
        if !members.iter().all(|id| tops.contains_key(id)) {
            continue;
        }
        let home_of = |leader: &Id| {
            let own = successors(Some(election.as_str()), |it| path::parent(it)).find(|it| tops[leader].contains(it));
            let home = own.into_iter().chain([surroundings(election)]).min_by_key(|it| it.len())?;
            let follows = |id: &Id| tops[id].iter().all(|top| is_covered(top, &uses[id], &tops[leader], home));
            (members.iter().all(follows) && !is_directory(home, leader, members, uses)).then_some(home)
        };
        let home = members.iter().filter_map(home_of).min_by_key(|it| it.len());
        let was_refused = |home: &str| {
            members.iter().flat_map(|id| &uses[id]).any(|it| it.was_enforced && is_at_or_below(&it.path, home))
        };
        if let Some(home) = home.filter(|home| !was_refused(home) && known.insert((members, *home))) {
            teams.push(Team { election, contest, home });
        }
    }
    teams
}

/// Whether a contender's subtree `top` is no sign of another application than the leader's. A standby has no znodes of
/// its own in the home, and writes nowhere else without the leader.
fn is_covered(top: &str, uses: &[Use], leader_tops: &[&str], home: &str) -> bool {
    let is_written = || uses.iter().any(|it| it.is_write() && is_at_or_below(&it.path, top));
    leader_tops.iter().any(|it| is_at_or_below(top, it))
        || !is_at_or_below(top, home)
            && !is_at_or_below(home, top)
            && (!is_written() || leader_tops.iter().any(|it| is_at_or_below(it, top)))
}

/// Whether `home` holds other applications too: an outsider writes in one of its children where the leader keeps no data.
fn is_directory(home: &str, leader: &Id, members: &BTreeSet<Id>, uses: &UsesById) -> bool {
    fn child_of<'a>(home: &str, it: &'a Use) -> Option<&'a str> {
        let is_written = it.is_write() && is_at_or_below(&it.path, home);
        successors(is_written.then_some(it.path.as_str()), |it| path::parent(it))
            .find(|it| path::parent(it) == Some(home))
    }
    let own =
        BTreeSet::from_iter(uses[leader].iter().filter(|it| !it.is_contending).filter_map(|it| child_of(home, it)));
    let of_outsiders = uses.iter().filter(|(id, _)| !members.contains(id)).flat_map(|(_, all)| all);
    of_outsiders.filter_map(|it| child_of(home, it)).any(|it| !own.contains(it))
}

/// Gives each member what the others have used in its team's home and on the way there, except where `is_decided`.
/// Returns the teams in which a member has gained more than an election in which it was seen to contend.
pub(super) fn share<'a>(
    mut teams: Vec<Team<'a>>,
    uses: &mut UsesById,
    is_decided: impl Fn(&str) -> bool,
) -> Vec<Team<'a>> {
    // The copies are added at the end, so that nothing passes from one team to the next through a common member.
    let mut copies = Vec::new();
    teams.retain(|team| {
        let is_on_the_way = |it: &Use| it.path != "/" && !it.is_subtree && is_at_or_below(team.home, &it.path);
        let is_shared = |it: &&Use| {
            (is_at_or_below(&it.path, team.home) || is_on_the_way(it)) && !it.was_enforced && !is_decided(&it.path)
        };
        let members = &team.contest.contenders;
        let of_team = members.iter().flat_map(|id| &uses[id]).filter(is_shared);
        let shared = BTreeMap::from_iter(of_team.map(|it| (it.key(), it)));
        if shared.len() * members.len() > COPIES_MAX {
            return false;
        }
        let start = copies.len();
        for id in members {
            let own = BTreeSet::from_iter(uses[id].iter().map(Use::key));
            copies.extend(shared.iter().filter(|(key, _)| !own.contains(key)).map(|(_, it)| (id, (*it).clone())));
        }
        let is_data = |it: &Use| is_at_or_below(&it.path, team.home) && !is_at_or_below(&it.path, team.election);
        copies[start..].iter().any(|(_, it)| team.contest.is_presumed || is_data(it) && !it.is_contending)
    });
    copies.into_iter().for_each(|(id, it)| uses.entry(id.clone()).or_default().push(it));
    teams
}
