//! Works out the suggested rules: the rules to keep, a rule for each chosen subtree, and whatever else a recorded
//! request needs.
//!
//! Only the innermost rule counts for a znode. So a new rule starts with the entries of the rule that it is carved out
//! of, and an entry on a parent reaches no child that has a rule of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ringkeeper_config::access::write::quoted;
use ringkeeper_history::undo::upwards;
use ringkeeper_remote::evidence::{Evidence, Rules, Znode};
use ringkeeper_state::access::{AccessRules, Action, Requester};
use ringkeeper_wire::base::{Acl, Id, Perms, path};

use super::subtrees::{Chooser, is_at_or_below};
use super::uses::{Use, Uses, display, list_some};
use super::warning::Warning;
use super::{contests, gaps, teams};

#[derive(Default)]
pub(super) struct Rule {
    /// The permissions of each identity.
    pub entries: BTreeMap<Id, i32>,
    /// Comments that need no decision.
    pub remarks: BTreeSet<String>,
    pub warnings: BTreeSet<Warning>,
}

pub(super) struct Suggestion {
    pub users: Option<BTreeMap<String, String>>,
    pub rules: BTreeMap<String, Rule>,
    /// The warnings that concern no single rule.
    pub warnings: BTreeSet<Warning>,
}

impl Suggestion {
    pub(super) fn all_warnings(&self) -> impl Iterator<Item = &Warning> {
        self.warnings.iter().chain(self.rules.values().flat_map(|it| &it.warnings))
    }

    pub(super) fn access_rules(&self) -> AccessRules {
        let entries =
            |rule: &Rule| rule.entries.iter().map(|(id, perms)| Acl { perms: *perms, id: id.clone() }).collect();
        AccessRules::new(self.users.clone(), self.rules.iter().map(|(path, it)| (path.clone(), entries(it))).collect())
    }
}

type Entries = BTreeMap<Id, i32>;

fn entries_by_path(rules: &Rules) -> impl Iterator<Item = (String, Entries)> {
    rules.subtrees.iter().map(|(path, listed)| {
        let mut entries = Entries::new();
        listed.iter().for_each(|((scheme, id), perms)| *entries.entry(Id::new(scheme, id)).or_default() |= perms);
        (path.clone(), entries)
    })
}

pub(super) fn requester(id: &Id) -> Requester<'_> {
    let address = Some(id).filter(|id| id.scheme == "ip").and_then(|id| id.id.parse::<IpAddr>().ok());
    Requester { ids: std::slice::from_ref(id), address: address.unwrap_or(Ipv4Addr::BROADCAST.into()) }
}

struct Builder<'a> {
    /// The rules of the access file and the candidate file. If both list a path, the candidate's rule is kept.
    kept: BTreeMap<String, Entries>,
    znodes: &'a BTreeMap<String, Option<Znode>>,
    suggestion: Suggestion,
}

pub(super) fn suggest(evidence: &Evidence) -> Suggestion {
    let mut builder = Builder::keeping_rules(evidence);
    let mut uses = Uses::of(evidence, builder.suggestion.users.as_ref());
    builder.suggestion.warnings.append(&mut uses.warnings);
    let listed = Vec::from_iter(builder.kept.keys().cloned());
    let contests = contests::find(&uses);
    contests::mark(&contests, &mut uses.by_identity);
    // The subtrees of the single identities show who forms a team. The rules follow from their shared uses.
    let chooser = Chooser::new(&uses.by_identity, listed.iter().map(String::as_str), &evidence.znodes);
    let teams = teams::find(&contests, &uses.by_identity, &chooser);
    let teams = teams::share(teams, &mut uses.by_identity, |path| builder.is_decided(path));
    teams.iter().for_each(|team| builder.warn_of_team(team));
    let chooser = Chooser::new(&uses.by_identity, listed.iter().map(String::as_str), &evidence.znodes);
    let tops = BTreeMap::from_iter(uses.by_identity.keys().map(|id| (id, chooser.subtrees_of(id))));
    tops.values().flatten().for_each(|top| _ = builder.rule(top));
    let (mut needs, mut parent_creates) = (Vec::new(), Vec::new());
    for (id, all) in &uses.by_identity {
        let (inside, on_the_way): (Vec<_>, Vec<_>) =
            all.iter().partition(|it| tops[id].iter().any(|top| is_at_or_below(&it.path, top)));
        needs.extend(builder.creates_of_reader(id, &tops[id], all).into_iter().map(|it| (id, it)));
        needs.extend(inside.into_iter().map(|it| (id, it.clone())));
        parent_creates.extend(on_the_way.iter().filter(|it| it.action == Action::Create).map(|it| (id, (*it).clone())));
        needs.extend(on_the_way.into_iter().filter_map(|it| builder.need_on_the_way(id, it, all)).map(|it| (id, it)));
    }
    builder.allow(&needs);
    for (id, all) in &uses.by_identity {
        for top in &tops[id] {
            builder.complete_if_owner(id, top, &uses.by_identity);
            builder.complete_inner_rules(id, top, &uses.by_identity);
        }
        builder.warn_of_containers(id, all);
    }
    builder.allow_unanswered(parent_creates);
    for (id, all) in &uses.by_identity {
        for top in &tops[id] {
            builder.warn_of_reach(id, top, all, &chooser);
            builder.warn_of_partial_rights(id, top, all);
        }
    }
    builder.warn_of_open_rules();
    let gaps = gaps::find(&builder.suggestion, evidence, &uses, &contests);
    builder.suggestion.warnings.extend(gaps);
    builder.suggestion
}

impl<'a> Builder<'a> {
    fn keeping_rules(evidence: &'a Evidence) -> Builder<'a> {
        let files = || evidence.present.iter().chain(&evidence.candidate);
        let users = files().filter_map(|it| it.users.clone()).reduce(|mut all, next| {
            all.extend(next);
            all
        });
        let kept = BTreeMap::from_iter(files().flat_map(entries_by_path));
        let rule = |entries: &Entries| Rule { entries: entries.clone(), ..Rule::default() };
        let mut rules = BTreeMap::from_iter(kept.iter().map(|(path, entries)| (path.clone(), rule(entries))));
        for (path, present) in evidence.present.iter().flat_map(entries_by_path) {
            let dropped = present.iter().filter(|(id, perms)| **perms & !kept[&path].get(id).unwrap_or(&0) != 0);
            let remark = |(id, _): (&Id, _)| {
                format!("This rule is the candidate's. The present rule gives {} more.", display(id))
            };
            rules.entry(path.clone()).or_default().remarks.extend(dropped.map(remark));
        }
        Builder { kept, znodes: &evidence.znodes, suggestion: Suggestion { users, rules, warnings: BTreeSet::new() } }
    }

    /// The innermost kept rule that covers `path`.
    fn kept_rule(&self, path: &str) -> Option<(&String, &Entries)> {
        upwards(path).find_map(|it| self.kept.get_key_value(it))
    }

    /// Whether the operator has already said who may use `path`, or has left it open to all.
    fn is_decided(&self, path: &str) -> bool {
        self.kept_rule(path).is_none_or(|(top, entries)| top != "/" && !entries.is_empty())
    }

    /// The paths of the rules below `top`.
    fn inner_rules(&self, top: &str) -> Vec<String> {
        let prefix = format!("{top}/");
        let below = self.suggestion.rules.range(prefix.clone()..).map(|(path, _)| path);
        below.take_while(|path| path.starts_with(&prefix)).cloned().collect()
    }

    fn has_all(&self, id: &Id, top: &str) -> bool {
        self.suggestion.rules.get(top).is_some_and(|rule| rule.entries.get(id) == Some(&Perms::ALL))
    }

    /// The rule of `path`, which is added if it is new. `None` where no kept rule restricts anybody, because a new rule
    /// there would lock out clients that were never recorded.
    fn rule(&mut self, path: &str) -> Option<&mut Rule> {
        let entries = self.kept_rule(path)?.1.clone();
        Some(self.suggestion.rules.entry(path.to_owned()).or_insert_with(|| Rule { entries, ..Rule::default() }))
    }

    /// The permission that a client needs for `it`, a request on an ancestor of its subtrees. Usually `None`, because
    /// `AccessRules::harmless_answer` answers most such requests without any entry.
    fn need_on_the_way(&mut self, id: &Id, it: &Use, all: &[Use]) -> Option<Use> {
        let mut below = all.iter().filter(|other| other.is_below(it));
        let znode = self.znodes.get(&it.path);
        // If the znode is gone or will be deleted, a client library that checks for it will then create it.
        let may_vanish = self.may_vanish(&it.path);
        let was_there = znode.and_then(Option::as_ref).is_some_and(|znode| znode.ctime < it.first);
        let action = match it.action {
            action if below.clone().next().is_none() => action,
            Action::Exists if may_vanish && below.any(Use::is_write) => Action::Create,
            Action::Exists | Action::ReadAcl => return None,
            Action::Create if was_there && !may_vanish => return None,
            Action::Delete if znode.is_none_or(Option::is_some) => return None,
            action => action,
        };
        let top = if action == Action::CreateSequential { path::parent(&it.path)? } else { &it.path };
        self.close_children(top);
        let (name, verb) = (display(id), action.name());
        if let Some(rule) = self.rule(top).filter(|_| action != Action::Create || top == "/") {
            rule.warnings.insert(Warning::wide(format!(
                "{name} needs an entry here for the operation {verb}. It also counts for each child without a rule of its own."
            )));
        }
        Some(Use { action, ..it.clone() })
    }

    /// Whether the znode is gone, or the server will delete it.
    fn may_vanish(&self, path: &str) -> bool {
        self.znodes.get(path).is_some_and(|it| it.as_ref().is_none_or(|it| it.is_transient))
    }

    /// The creates that a read-only client may need later. Even a Curator recipe that only reads checks for its parent
    /// znode, and creates it and its ancestors if they are missing. The members have recorded no such create if those
    /// znodes existed at the time.
    fn creates_of_reader(&mut self, id: &Id, tops: &[&str], all: &[Use]) -> Vec<Use> {
        let mut creates = Vec::new();
        for it in all.iter().filter(|it| it.action == Action::Exists && !it.is_subtree && !it.was_enforced) {
            let Some(top) = tops.iter().find(|top| is_at_or_below(&it.path, top)) else { continue };
            let is_parent = all.iter().any(|other| other.is_below(it));
            if !is_parent || all.iter().any(|other| other.is_write() && is_at_or_below(&other.path, top)) {
                continue;
            }
            for path in Vec::from_iter(upwards(&it.path).take_while(|path| self.may_vanish(path))) {
                let top = if is_at_or_below(path, top) { top } else { path };
                if !tops.contains(&top) {
                    self.close_children(top);
                }
                let (name, znode) = (display(id), quoted(path));
                self.rule(top).into_iter().for_each(|rule| {
                    rule.warnings.insert(Warning::wide(format!(
                        "{name} only reads here. It gets the permission c, because Curator creates {znode} when it is missing."
                    )));
                });
                creates.push(Use { path: path.to_owned(), action: Action::Create, ..it.clone() });
            }
        }
        creates
    }

    /// Gives each existing child a rule, so that a new entry on `parent` does not reach it.
    fn close_children(&mut self, parent: &str) {
        let names = self.znodes.get(parent).and_then(|it| it.as_ref()?.children.as_ref()).into_iter().flatten();
        for child in
            names.map(|name| format!("{}/{name}", parent.trim_end_matches('/'))).filter(|it| path::is_valid(it))
        {
            if !self.suggestion.rules.contains_key(&child)
                && let Some(rule) = self.rule(&child)
            {
                rule.remarks
                    .insert(format!("This rule keeps the new entries of {} from counting here.", quoted(parent)));
            }
        }
    }

    /// Adds permissions until `AccessRules::decide` allows all `needs`.
    fn allow(&mut self, needs: &[(&Id, Use)]) {
        // A member merges many paths into their common ancestor (`is_subtree`). The original paths are unknown, so such
        // a use must also be allowed in each new rule below that ancestor.
        let mut requests = Vec::new();
        for (id, it) in needs {
            let action = match it.action {
                Action::Exists | Action::ReadAcl if it.is_subtree => Action::Read,
                action => action,
            };
            let below = if it.is_subtree { self.inner_rules(&it.path) } else { Vec::new() };
            let carved_out = below.iter().filter(|path| self.kept_rule(path) == self.kept_rule(&it.path));
            requests.extend(carved_out.chain([&it.path]).map(|path| (*id, action, path.clone(), it.was_enforced)));
        }
        // A recursive removal may need several rules, and each round finds one of them.
        while !requests.is_empty() {
            let rules = self.suggestion.access_rules();
            requests.retain(|(id, action, path, was_enforced)| {
                let who = requester(id);
                let sent = if *action == Action::CreateSequential { &path[..path.len() - 10] } else { path };
                let Err(denial) = rules.decide(&who, *action, sent.as_bytes()) else { return false };
                self.grant(rules.subtree_of(denial), id, *action, *was_enforced);
                true
            });
        }
    }

    /// Allows those creates of existing ancestors that get no harmless answer. A client gets none if it may delete that
    /// ancestor.
    fn allow_unanswered(&mut self, mut creates: Vec<(&Id, Use)>) {
        let rules = self.suggestion.access_rules();
        creates.retain(|(id, it)| {
            let (who, path) = (requester(id), it.path.as_bytes());
            rules.decide(&who, it.action, path).is_err()
                && rules.harmless_answer(&who, it.action, path, &|| true).is_none()
        });
        for (_, it) in &creates {
            self.close_children(&it.path);
            self.rule(&it.path);
        }
        self.allow(&creates);
    }

    fn grant(&mut self, top: &str, id: &Id, action: Action, was_enforced: bool) {
        let has_other_owner = self.has_other_owner(top, id);
        let rule = self.suggestion.rules.get_mut(top).expect("a denial names a listed subtree");
        // READ is enough to read an ACL, so do not grant ADMIN.
        *rule.entries.entry(id.clone()).or_default() |=
            if action == Action::ReadAcl { Perms::READ } else { action.permissions() };
        let name = display(id);
        if top == "/" {
            rule.warnings.insert(Warning::wide(format!(
                "{name} gets a permission on /, and so in every subtree that has no rule, now or later."
            )));
        } else if has_other_owner {
            rule.warnings.insert(Warning::wide(format!(
                "{name} gets a permission in a subtree that your rules give to others."
            )));
        }
        if was_enforced {
            rule.warnings.insert(Warning::wide(format!(
                "The present rules refuse {name} here. Keep its entry only if that was a mistake."
            )));
        }
    }

    /// Whether a kept rule other than that of `/` gives this znode to somebody else, and nothing to `id`.
    fn has_other_owner(&self, path: &str, id: &Id) -> bool {
        self.kept_rule(path)
            .is_some_and(|(top, entries)| top != "/" && !entries.is_empty() && !entries.contains_key(id))
    }

    /// Grants all permissions in a subtree that is evidently the application's own, because the records may lack rare
    /// work such as a failover. A subtree is its own if it creates or deletes znodes there, if it contends for that very
    /// znode, or if it writes there and no other client uses the subtree.
    fn complete_if_owner(&mut self, id: &Id, top: &str, uses: &BTreeMap<Id, Vec<Use>>) {
        let writes =
            |id: &Id| Vec::from_iter(uses[id].iter().filter(|it| it.is_write() && is_at_or_below(&it.path, top)));
        let changes_children =
            |it: &&Use| (it.is_subtree || it.path != top) && !matches!(it.action, Action::SetData | Action::SetAcl);
        let creates_top = |it: &&Use| it.action == Action::Create;
        let own = writes(id);
        let is_only_writer = || uses.keys().all(|other| other == id || writes(other).is_empty());
        let is_alone =
            || uses.iter().all(|(other, all)| other == id || !all.iter().any(|it| is_at_or_below(&it.path, top)));
        let is_owner = own.iter().any(changes_children)
            || own.iter().any(|it| creates_top(it) && (it.is_contending || is_only_writer()))
            || !own.is_empty() && is_alone();
        if is_owner && !self.is_decided(top) && !own.iter().any(|it| it.was_enforced) {
            self.rule(top).into_iter().for_each(|rule| _ = rule.entries.insert(id.clone(), Perms::ALL));
        }
    }

    /// Another client's rule inside an application's own subtree, such as that of a shared lock, must not take away the
    /// permissions for the znodes that the application creates there.
    fn complete_inner_rules(&mut self, id: &Id, top: &str, uses: &BTreeMap<Id, Vec<Use>>) {
        let inner_rules = if self.has_all(id, top) { self.inner_rules(top) } else { Vec::new() };
        for inner in inner_rules {
            if uses[id].iter().any(|it| it.is_write() && (it.path == inner || path::parent(&it.path) == Some(&inner))) {
                self.complete_if_owner(id, &inner, uses);
            }
        }
    }

    fn warn_of_team(&mut self, team: &teams::Team<'_>) {
        self.suggestion.warnings.insert(Warning::wide(format!(
            "{} {}, so each gets what the others have used in {}. If they are different \
             applications, remove those entries.",
            list_some(team.contest.contenders.iter().map(display).collect()),
            team.contest.predicate(team.election),
            quoted(team.home)
        )));
    }

    /// Warns where a client that may own a subtree lacks permissions: it writes there, or the rule was carved out of its
    /// own subtree for mere readers.
    fn warn_of_partial_rights(&mut self, id: &Id, top: &str, uses: &[Use]) {
        let rules = &self.suggestion.rules;
        let written = uses.iter().filter(|it| it.is_write() && is_at_or_below(&it.path, top));
        let written = written.filter_map(|it| upwards(&it.path).find(|it| rules.contains_key(*it)));
        let mut partial = BTreeSet::from_iter(written.map(str::to_owned));
        if self.has_all(id, top) {
            let is_only_read = |it: &String| rules[it].entries.values().max() == Some(&Perms::READ);
            partial.extend(self.inner_rules(top).into_iter().filter(|it| is_only_read(it) && !self.is_decided(it)));
        }
        for path in partial.iter().filter(|it| is_at_or_below(it, top)) {
            let rule = self.suggestion.rules.get_mut(path).expect("found above");
            if rule.entries.get(id) != Some(&Perms::ALL) {
                rule.warnings.insert(Warning::narrow(format!(
                    "{} gets only the permissions here that it has asked for so far, and may need more at a restart or a \
                     failover. If this subtree is its own, give it cdrwa.",
                    display(id)
                )));
            }
        }
    }

    /// Warns where a new entry opens more than the client has used, because that may be another application's data.
    fn warn_of_reach(&mut self, id: &Id, top: &str, uses: &[Use], chooser: &Chooser<'_>) {
        let had = self.kept_rule(top).and_then(|(_, entries)| entries.get(id)).copied().unwrap_or(0);
        let mut foreign = chooser.foreign_children(id, top);
        foreign.retain(|child| self.suggestion.rules.get(child).is_none_or(|rule| rule.entries.contains_key(id)));
        let Some(rule) = self.suggestion.rules.get_mut(top) else { return };
        if rule.entries.get(id).is_none_or(|perms| perms & !had == 0) {
            return;
        }
        let name = display(id);
        if !foreign.is_empty() {
            let children = list_some(foreign.iter().map(|it| quoted(it)).collect());
            let usage = if chooser.is_merged(id, top) { "may not have used" } else { "has not used" };
            rule.warnings
                .insert(Warning::wide(format!("This rule also opens znodes to {name} that it {usage}: {children}.")));
        }
        let mut actions = uses.iter().filter(|it| is_at_or_below(&it.path, top)).map(|it| it.action);
        if rule.entries.len() > 1 && actions.all(|it| matches!(it, Action::Exists | Action::ReadAcl)) {
            rule.warnings.insert(Warning::wide(format!(
                "{name} has read no value here, but its entry lets it read those of the others."
            )));
        }
    }

    /// Warns if the client uses a container or TTL znode that it may not create again. Curator's recipes create a
    /// missing container even if they only want to read it.
    fn warn_of_containers(&mut self, id: &Id, uses: &[Use]) {
        let is_transient = |path: &&str| matches!(self.znodes.get(*path), Some(Some(Znode { is_transient: true, .. })));
        for path in BTreeSet::from_iter(uses.iter().flat_map(|it| upwards(&it.path)).filter(is_transient)) {
            let Some(top) = upwards(path).find(|it| self.suggestion.rules.contains_key(*it)) else {
                continue;
            };
            let rule = self.suggestion.rules.get_mut(top).expect("found above");
            if rule.entries.get(id).is_none_or(|perms| perms & Perms::CREATE == 0) {
                rule.warnings.insert(Warning::narrow(format!(
                    "{} is a container or TTL znode, and {} cannot create it again. Give that znode a persistent child.",
                    quoted(path),
                    display(id)
                )));
            }
        }
    }

    /// Warns of the kept entries for everybody, also where a new rule has copied them, and of the kept entries on `/`.
    fn warn_of_open_rules(&mut self) {
        let anyone = Id::new("world", "anyone");
        for (path, rule) in &mut self.suggestion.rules {
            if let Some(perms) = rule.entries.get(&anyone) {
                rule.warnings.insert(Warning::wide(format!(
                    "Everybody has the permissions {} here, as in your rules.",
                    Perms::letters(*perms)
                )));
            }
            if path == "/" && self.kept.get("/").is_some_and(|kept| kept.keys().any(|id| *id != anyone)) {
                rule.warnings
                    .insert(Warning::wide("Your entries on / count in every subtree that has no rule.".to_owned()));
            }
        }
    }
}
