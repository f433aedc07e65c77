//! Warns where the suggested rules may be too narrow: where a client may need more at its next start, or when it becomes
//! the leader, than the evidence can justify.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_config::access::write::quoted;
use ringkeeper_remote::evidence::Evidence;
use ringkeeper_state::access::{AccessRules, Action};
use ringkeeper_wire::base::{Id, path};

use super::contests::{Contest, Contests};
use super::grants::{Rule, Suggestion, requester};
use super::subtrees::is_at_or_below;
use super::teams::surroundings;
use super::uses::{Uses, display, list_some};
use super::warning::Warning;

/// One action for each permission.
const ACTIONS: [Action; 5] = [Action::Read, Action::SetData, Action::Create, Action::Delete, Action::SetAcl];

struct Gaps<'a> {
    rules: AccessRules,
    /// The paths of the rules that name each identity.
    named_in: BTreeMap<&'a Id, Vec<&'a str>>,
    evidence: &'a Evidence,
}

pub(super) fn find(suggestion: &Suggestion, evidence: &Evidence, uses: &Uses, contests: &Contests) -> Vec<Warning> {
    let mut named_in = BTreeMap::<&Id, Vec<&str>>::new();
    for (path, rule) in &suggestion.rules {
        rule.entries.keys().for_each(|id| named_in.entry(id).or_default().push(path));
    }
    let gaps = Gaps { rules: suggestion.access_rules(), named_in, evidence };
    let mut texts = gaps.unseen_starts(uses);
    // The same clients may share thousands of locks, and one question is enough.
    let (mut asked, mut asked_homes) = (BTreeSet::new(), BTreeSet::new());
    for (path, contest) in contests {
        if asked.insert((&contest.contenders, &contest.onlookers, contest.is_election)) {
            texts.extend(gaps.unequal_contenders(path, contest));
            texts.extend(gaps.onlookers(path, contest));
        }
        if let Some(home) =
            possible_home(path, contest, uses).filter(|it| asked_homes.insert((&contest.contenders, *it)))
        {
            texts.extend(gaps.closed_surroundings(home, path, contest, suggestion));
        }
    }
    texts.into_iter().map(Warning::narrow).collect()
}

/// The subtree in which the winner of a contest may keep its state. Where no name tells, it is the parent if the
/// contenders write nothing else. A lock counts only while one of them waits for another, as in kazoo's `Election`.
fn possible_home<'a>(path: &'a str, contest: &Contest, uses: &Uses) -> Option<&'a str> {
    if contest.contenders.len() < 2 {
        return None;
    }
    let named = Some(surroundings(path)).filter(|it| *it != path);
    if contest.is_election && named.is_some() {
        return named;
    }
    let prefix = format!("{path}/");
    let queue = uses.ephemerals.range(prefix.clone()..).take_while(|(it, _)| it.starts_with(&prefix));
    let is_awaited = BTreeSet::from_iter(queue.map(|(_, id)| id)).len() > 1;
    let mut all = contest.contenders.iter().filter_map(|id| uses.by_identity.get(id)).flatten();
    let is_idle = (contest.is_election || is_awaited) && all.all(|it| !it.is_write() || it.is_contending);
    path::parent(path).filter(|it| is_idle && *it != "/")
}

fn names<'a>(ids: impl IntoIterator<Item = &'a Id>) -> String {
    Vec::from_iter(ids.into_iter().map(display)).join(", ")
}

fn paths<'a>(paths: impl IntoIterator<Item = &'a str>) -> String {
    list_some(paths.into_iter().map(quoted).collect())
}

impl Gaps<'_> {
    fn allows(&self, id: &Id, action: Action, path: &str) -> bool {
        self.rules.decide(&requester(id), action, path.as_bytes()).is_ok()
    }

    fn unseen_starts(&self, uses: &Uses) -> Vec<String> {
        let (known, silent): (Vec<_>, Vec<_>) =
            uses.unseen_starts.iter().partition(|id| self.named_in.contains_key(id));
        let remedy = "Restart them one at a time while the members observe, and then run this command again.";
        let known = (!known.is_empty()).then(|| {
            format!(
                "The members have not seen the start of these clients, which were running before the observation or have \
                 reconnected since: {}. They may need more when they start or take over. {remedy}",
                names(known)
            )
        });
        let silent = (!silent.is_empty()).then(|| {
            format!(
                "These clients are connected, but get no entry: {}. The members have not seen their start, and have \
                 recorded no request of theirs. {remedy}",
                names(silent)
            )
        });
        known.into_iter().chain(silent).collect()
    }

    /// Those of `ids` that lack a permission of a contender, and the rules in which they do. It is no loss if only the
    /// first contender to start may create the contest's ancestors.
    fn lacking<'a>(&self, ids: &'a BTreeSet<Id>, path: &str, contest: &Contest) -> Option<(String, String)> {
        let tops = BTreeSet::from_iter(contest.contenders.iter().filter_map(|id| self.named_in.get(id)).flatten());
        let (mut lacking, mut places) = (BTreeSet::<&'a Id>::new(), BTreeSet::new());
        for top in tops {
            let has = |action| contest.contenders.iter().any(|id| self.allows(id, action, top));
            let granted = Vec::from_iter(ACTIONS.into_iter().filter(|it| has(*it)));
            let has_inner_rule = || self.rules.subtrees().any(|(it, _)| it != *top && is_at_or_below(it, top));
            if granted == [Action::Create] && is_at_or_below(path, top) && has_inner_rule() {
                continue;
            }
            for id in ids.iter().filter(|id| granted.iter().any(|it| !self.allows(id, *it, top))) {
                lacking.insert(id);
                places.insert(*top);
            }
        }
        (!lacking.is_empty()).then(|| (names(lacking), paths(places)))
    }

    fn unequal_contenders(&self, path: &str, contest: &Contest) -> Option<String> {
        let (lacking, places) = self.lacking(&contest.contenders, path, contest)?;
        let (all, predicate) = (list_some(contest.contenders.iter().map(display).collect()), contest.predicate(path));
        Some(format!(
            "Are {all} one application? They {predicate}. If so, give them the same entries in {places}, or a failover to \
             {lacking} may fail. If not, change nothing."
        ))
    }

    fn onlookers(&self, path: &str, contest: &Contest) -> Option<String> {
        let (lacking, places) = self.lacking(&contest.onlookers, path, contest)?;
        let holders = list_some(contest.contenders.iter().map(display).collect());
        Some(format!(
            "Can {lacking} take over from {holders}? It can see who holds {} or has asked for it, but has not been seen \
             to contend. If it is a standby, give it the same entries in {places}. If not, change nothing.",
            quoted(path)
        ))
    }

    /// An idle leader leaves no sign of where it keeps its state, but that is usually beside the election.
    fn closed_surroundings(
        &self,
        home: &str,
        election: &str,
        contest: &Contest,
        suggestion: &Suggestion,
    ) -> Option<String> {
        let znode = self.evidence.znodes.get(home)?.as_ref()?;
        let is_unused = |child: &String| {
            let has_entries = |(top, rule): (&String, &Rule)| is_at_or_below(top, child) && !rule.entries.is_empty();
            !suggestion.rules.iter().any(has_entries)
                && !contest.contenders.iter().any(|id| self.allows(id, Action::Read, child))
        };
        let children = znode.children.iter().flatten().map(|name| format!("{home}/{name}"));
        let unused = Vec::from_iter(children.filter(|it| path::is_valid(it)).filter(is_unused));
        (!unused.is_empty()).then(|| {
            format!(
                "Is {home} the subtree of {}? They {}, but have not been seen to use {}, which \
                 their leader may need. If so, replace the rules below {home} by one for {home} that gives each of them \
                 cdrwa. Or let the application fail over and work while the members observe, and run this command again.",
                names(&contest.contenders),
                contest.predicate(election),
                paths(unused.iter().map(String::as_str)),
                home = quoted(home),
            )
        })
    }
}
