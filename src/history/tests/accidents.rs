//! Randomized tests of `undo`. In each *story*, one session (the culprit) damages a subtree while an application keeps
//! working in it. The story tracks what each znode should contain, and compares that with the result of the undo.

mod candidates;
mod compound;

use std::collections::BTreeSet;

use ringkeeper_wire::base::{SplitMix64, path};

use super::*;
use crate::answers::{Accident, Op, Selection};
use crate::records::Record;
use crate::undo::{self, Force, Plan, Step};

const OWNER: SessionId = SessionId(1);
const CULPRIT: SessionId = SessionId(2);
const APPLICATION: SessionId = SessionId(3);
const CONSUMER: SessionId = SessionId(4);
const OPERATOR: SessionId = SessionId(5);

/// A value, and an index into [`list`]. A higher index allows more.
type Content = (Vec<u8>, usize);
const OPEN: usize = 2;

fn list(openness: usize) -> Vec<Acl> {
    let readers = Acl { perms: Perms::READ, id: Id::new("world", "anyone") };
    [closed(), [closed(), vec![readers]].concat(), OPEN_ACL.to_vec()][openness].clone()
}

struct Story {
    server: Server,
    rng: SplitMix64,
    living: BTreeMap<String, Content>,
    /// What the culprit has destroyed, as it was just then.
    lost: BTreeMap<String, Content>,
    /// The lost paths that a bystander has given a value since.
    rewritten: BTreeSet<String>,
    log: Vec<String>,
}

impl Story {
    fn write(&mut self, session: SessionId, txn: Txn<'_>) {
        self.server.write_as(session, self.rng.below(40) as i64, txn);
        if self.rng.chance(10) {
            self.server.snapshot();
        }
    }

    fn fresh_value(&self) -> Vec<u8> {
        self.server.zxid.to_string().into_bytes()
    }

    fn create(&mut self, session: SessionId, path: &str, (value, openness): Content, ephemeral: bool) {
        self.log.push(format!("{session} creates {path} {value:?} {openness}"));
        self.living.insert(path.to_owned(), (value.clone(), openness));
        let (kind, acl) = (CreateKind::Plain { two: false, ephemeral }, list(openness).into());
        self.write(
            session,
            Txn::Create { kind, path: path.into(), data: Some(value.into()), acl, parent_cversion: -1 },
        );
    }

    fn set(&mut self, session: SessionId, path: &str, value: Vec<u8>) {
        self.log.push(format!("{session} sets {path} {value:?}"));
        self.living.get_mut(path).unwrap().0.clone_from(&value);
        let version = self.server.tree.get(path).unwrap().stat().version + 1;
        self.write(session, Txn::SetData { path: path.into(), data: Some(value.into()), version });
    }

    fn set_acl(&mut self, session: SessionId, path: &str, acl: Vec<Acl>) {
        // An undo sets temporary ACLs, which are not among the three of `list`.
        let openness = (0..=OPEN).find(|it| list(*it) == acl).unwrap_or(usize::MAX);
        self.log.push(format!("{session} sets the ACL of {path} to {openness}"));
        self.living.get_mut(path).unwrap().1 = openness;
        let version = self.server.tree.get(path).unwrap().stat().aversion + 1;
        self.write(session, Txn::SetAcl { path: path.into(), acl: acl.into(), version });
    }

    fn delete(&mut self, session: SessionId, path: &str) {
        self.log.push(format!("{session} deletes {path}"));
        self.living.remove(path);
        self.write(session, Txn::Delete { path: path.into(), container: false });
    }

    /// Creates missing parents as client recipes do: empty, and with an open ACL.
    fn ensure(&mut self, session: SessionId, path: &str) {
        if path != "/" && !self.living.contains_key(path) {
            self.ensure(session, path::parent(path).unwrap());
            self.create(session, path, (Vec::new(), OPEN), false);
        }
    }

    fn lock(&mut self, session: SessionId, parent: &str) {
        self.ensure(session, parent);
        let lock = format!("{parent}/lock");
        self.create(session, &lock, (Vec::new(), OPEN), true);
        self.delete(session, &lock);
    }

    fn work(&mut self, parents: &[String], may_rewrite: bool) {
        let parent_path = self.rng.pick(parents).clone();
        let is_lost = self.lost.contains_key(&parent_path);
        match self.rng.below(6) {
            0 => self.lock(APPLICATION, &parent_path),
            1 => {
                self.ensure(APPLICATION, &parent_path);
                let job = (self.fresh_value(), self.rng.below(3) as usize);
                self.create(APPLICATION, &format!("{parent_path}/job-{:010}", self.server.zxid), job, false);
            }
            2 => {
                if let Some(job) = self.living.keys().find(|it| it.contains("job-")).cloned() {
                    self.delete(CONSUMER, &job);
                }
            }
            3 if !is_lost && self.living.contains_key(&parent_path) && self.rng.chance(300) => {
                self.set_acl(SessionId(100 + self.server.zxid), &parent_path, list(0));
            }
            _ if !is_lost || may_rewrite => {
                self.ensure(APPLICATION, &parent_path);
                self.set(APPLICATION, &parent_path, self.fresh_value());
                self.rewritten.extend(is_lost.then_some(parent_path));
            }
            _ => {}
        }
    }

    /// Makes an intended change, and then lets some time pass.
    fn intend(&mut self, parents: &[String]) {
        let session = *self.rng.pick(&[OWNER, CULPRIT, SessionId(100 + self.server.zxid)]);
        let (top, after) = (self.rng.pick(parents).clone(), Zxid(self.server.zxid));
        let mut subtree = self.living.clone();
        subtree.retain(|it, _| crate::bounds::is_within(it, &top));
        match self.rng.below(5) {
            0 => {
                let spare = [format!("{top}/old"), format!("{top}/old/part"), "/app/d/older".to_owned()];
                spare.iter().for_each(|it| self.create(OWNER, it, (self.fresh_value(), OPEN), false));
                spare.iter().rev().for_each(|it| self.delete(session, it));
            }
            1 => subtree.keys().for_each(|it| self.set(session, it, self.fresh_value())),
            2 => subtree.keys().for_each(|it| self.set_acl(session, it, list(0))),
            3 => {
                subtree.keys().rev().for_each(|it| self.delete(session, it));
                subtree
                    .keys()
                    .filter(|it| parents.contains(it))
                    .for_each(|it| self.create(session, it, (self.fresh_value(), 1), false));
                self.create(session, &format!("{top}/release{}", after.0), (self.fresh_value(), 1), false);
            }
            _ => {
                subtree.keys().rev().for_each(|it| self.delete(session, it));
                let set = Selection { session, op: Some(Op::Delete), after, through: Zxid(self.server.zxid) };
                self.carry_out(&inverse(&self.server.source(), &top, set, &Force::Normal));
            }
        }
        self.server.time +=
            *self.rng.pick(&[if session == CULPRIT { 11_000 } else { 100 }, 12_000, 240_000, 5 * 3_600_000]);
        self.server.time += if session == OWNER { 11_000 } else { 0 };
    }

    fn accident(&mut self, op: Op, top: &str, parents: &[String]) {
        let (busyness, takes_locks) = (self.rng.below(400), self.rng.chance(300));
        loop {
            let mut left = self.living.iter().filter(|(it, _)| *it == top || it.starts_with(&format!("{top}/")));
            let next =
                if op == Op::Delete { left.next_back() } else { left.find(|(it, _)| !self.lost.contains_key(*it)) };
            let Some((path, content)) = next.map(|(path, content)| (path.clone(), content.clone())) else { return };
            self.lost.entry(path.clone()).or_insert(content);
            if takes_locks {
                self.lock(CULPRIT, &path);
            }
            match op {
                Op::Delete => self.delete(CULPRIT, &path),
                Op::SetData => self.set(CULPRIT, &path, b"wrong".to_vec()),
                _ => self.set_acl(CULPRIT, &path, list(OPEN)),
            }
            while self.living.contains_key(top) && self.rng.chance(busyness) {
                self.work(parents, op != Op::Delete);
            }
        }
    }

    /// The tree after an undo, and the paths that it must name.
    fn oracle(&self, op: Op) -> (BTreeMap<String, Content>, BTreeSet<String>) {
        let (mut tree, mut named) = (self.living.clone(), BTreeSet::new());
        for (path, (value, openness)) in &self.lost {
            if op != Op::Delete && !tree.contains_key(path) {
                named.insert(path.clone());
                continue;
            }
            let content = tree.entry(path.clone()).or_default();
            if op != Op::SetData {
                content.1 = *openness;
            }
            if op != Op::SetAcl && self.rewritten.contains(path) {
                named.insert(path.clone());
            } else if op != Op::SetAcl {
                content.0.clone_from(value);
            }
        }
        (tree, named)
    }

    fn carry_out(&mut self, plan: &Plan) {
        for step in plan.steps() {
            match step {
                Step::Create { path, value, acl, .. } => {
                    let openness = (0..=OPEN).find(|it| list(*it) == acl).unwrap();
                    self.create(OPERATOR, &path, (value.unwrap().into(), openness), false);
                }
                Step::Set { path, value, .. } => self.set(OPERATOR, &path, value.unwrap().into()),
                Step::SetAcl { path, acl, .. } => self.set_acl(OPERATOR, &path, acl),
                Step::Delete { path, .. } => self.delete(OPERATOR, &path),
            }
        }
    }
}

type Planner = fn(&Source<'_>, &str, Selection, &Force) -> Plan;

fn inverse(source: &Source<'_>, top: &str, selection: Selection, force: &Force) -> Plan {
    let mut all = Vec::new();
    let rest = source.reversals(top, selection, None, &mut |page| {
        for record in page.into_iter().map(Record::Reversal) {
            let mut bytes = Vec::new();
            record.put(&mut bytes);
            let Ok(Record::Reversal(read)) = Record::decode(&bytes[4..]) else { panic!("{record:?}") };
            all.push(read);
        }
        Ok(())
    });
    undo::reverse(&all, &rest.unwrap().hidden, (&state(source, top, source.through)).into(), force)
}

/// A simpler undo of a deletion, which restores what is missing since one moment.
fn one_moment(source: &Source<'_>, top: &str, selection: Selection, _: &Force) -> Plan {
    undo::plan(&state(source, top, selection.after), &state(source, top, source.through)).only_missing()
}

fn state(source: &Source<'_>, top: &str, zxid: Zxid) -> answers::Past {
    Source { answer_bytes_max: usize::MAX, ..*source }.past(top, Moment::Zxid(zxid), None, None).unwrap()
}

fn story(seed: u64) -> Story {
    let (living, lost, rewritten, log) = Default::default();
    Story { server: Server::new(), rng: SplitMix64(seed), living, lost, rewritten, log }
}

/// An application's znodes after some intended changes, and the paths in which it works.
fn installed(seed: u64) -> (Story, Vec<String>) {
    let mut s = story(seed);
    let mut parents = Vec::from(["/app", "/app/a", "/app/a/b", "/app/a/c", "/app/d"].map(String::from));
    (0..s.rng.below(8)).for_each(|number| parents.push(format!("{}/n{number}", s.rng.pick(&parents))));
    for parent_path in &parents {
        let content = (if s.rng.chance(200) { Vec::new() } else { s.fresh_value() }, s.rng.below(3) as usize);
        s.create(OWNER, parent_path, content, false);
    }
    (0..s.rng.below(5)).for_each(|_| s.intend(&parents));
    (s, parents)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Ending {
    Right,
    /// An answer to the question restored the right state.
    Asked,
}

/// Runs one story. Fails if the undo leaves the wrong state.
fn run(seed: u64, op: Op, planner: Planner) -> Result<Ending, String> {
    let (mut s, parents) = installed(seed);
    let (names_session, parents) = (s.rng.chance(400), &parents[..]);
    (0..s.rng.below(8)).for_each(|_| s.work(parents, true));
    let top = if s.rng.chance(500) { "/app/a" } else { "/app" };
    let since = Some(zxid(s.server.zxid)).filter(|_| names_session && s.rng.chance(500));
    let began = Zxid(s.server.zxid);
    s.accident(op, top, parents);
    (0..s.rng.below(10)).for_each(|_| s.work(parents, true));

    let (due, page_bytes) = (s.oracle(op), 1500 << s.rng.below(6));
    let source = Source { answer_bytes_max: page_bytes, ..s.server.source() };
    let query = AccidentQuery { session: names_session.then_some(CULPRIT), since, ..at("/app") };
    let found = source.last_accident(&query, None).unwrap();
    let is_asked = found.accident.is_none();
    let is_culprits = |it: &Accident| it.last.session == CULPRIT && it.first > began;
    // A list that may lack the accident must say so. The operator then narrows it.
    let narrowed = AccidentQuery { session: Some(CULPRIT), op: Some(op), ..query };
    let found = if found.is_partial { source.last_accident(&narrowed, None).unwrap() } else { found };
    let accident = (found.accident.filter(is_culprits))
        .or(found.choices.into_iter().find(|it| is_culprits(it) && it.op() == Some(op)))
        .ok_or(format!("seed {seed}: the answer lacks the accident\n{}", s.log.join("\n")))?;
    let plan = planner(&source, &accident.top, accident.selection, &Force::Normal);
    s.carry_out(&plan);
    let named = BTreeSet::from_iter(plan.left_out.iter().filter(|it| it.1.leaves_a_gap()).map(|it| it.0.clone()));
    if (&s.living, &named) != (&due.0, &due.1) {
        return Err(format!(
            "seed {seed}:\n{}\n{accident:?}\nfound {:?} {named:?}\ndue  {due:?}",
            s.log.join("\n"),
            s.living
        ));
    }
    // The suggested command overwrites its znode, and no other.
    if let Some(path) = named.first() {
        let plan = planner(&s.server.source(), path, accident.selection, &Force::Overwrite(Some(path.clone())));
        s.carry_out(&plan);
        assert_eq!((plan.differences.len(), &s.living[path].0), (1, &s.lost[path].0), "seed {seed}");
    }
    Ok(if is_asked { Ending::Asked } else { Ending::Right })
}

#[test]
fn an_undo_takes_back_the_accident_and_keeps_the_work_of_others() {
    let (mut endings, mut wrong) = (BTreeMap::new(), Vec::new());
    for seed in 0..std::env::var("RINGKEEPER_ACCIDENTS")
        .map_or(ringkeeper_wire::tier::cases(2000), |count| count.parse().unwrap())
    {
        let (kind, ending) = match seed % 8 {
            at @ 0..4 => {
                ("one run", run(seed, [Op::Delete, Op::Delete, Op::SetData, Op::SetAcl][at as usize], inverse))
            }
            4 => ("repeated deletion", compound::repeated_deletion(seed)),
            5 => ("added znodes", compound::added_znodes(seed)),
            6 => ("deployment", compound::deployment(seed)),
            _ => ("shell loop", compound::shell_loop(seed)),
        };
        match ending {
            Ok(ending) => *endings.entry((kind, ending)).or_insert(0) += 1,
            Err(why) => wrong.push(format!("{kind}, {why}")),
        }
    }
    println!("{endings:?}, {} wrong", wrong.len());
    assert!(wrong.is_empty(), "{}", wrong.iter().min_by_key(|it| it.len()).unwrap());
    assert!([Ending::Right, Ending::Asked].iter().all(|it| endings.contains_key(&("one run", *it))));
}

/// The session of the only candidate, or the sessions of the listed ones.
fn meant(s: &Story, op: Option<Op>) -> Result<SessionId, Vec<SessionId>> {
    let found = s.server.source().last_accident(&AccidentQuery { op, ..at("/app") }, None).unwrap();
    found.accident.map(|it| it.last.session).ok_or(found.choices.iter().map(|it| it.last.session).collect())
}

#[test]
fn a_run_that_may_be_only_a_part_of_the_accident_is_not_taken_unasked() {
    const JOBS: [&str; 3] = ["/app/j-0000000001", "/app/j-0000000002", "/app/j-0000000003"];
    type Happening = fn(&mut Story);
    let accidents: [(&str, Happening); 6] = [
        ("creations after a narrowed ACL", |s| {
            s.set_acl(OWNER, "/app/a", list(0));
            s.ensure(CULPRIT, "/app/new");
        }),
        ("a second deletion of empty parents", |s| {
            [JOBS[0], JOBS[1], "/app/a", "/app"].iter().for_each(|it| s.delete(CULPRIT, it));
            s.lock(APPLICATION, "/app");
            s.delete(OPERATOR, "/app");
        }),
        ("two deleters at once", |s| {
            s.delete(CULPRIT, JOBS[0]);
            s.delete(OPERATOR, "/app/a");
            [JOBS[1], "/app"].iter().for_each(|it| s.delete(CULPRIT, it));
        }),
        ("a live queue is purged", |s| {
            s.set(OWNER, "/app/a", b"wanted".to_vec());
            s.server.time += 3_000;
            s.delete(CULPRIT, JOBS[0]);
            s.ensure(APPLICATION, JOBS[2]);
            JOBS[1..].iter().for_each(|it| s.delete(CULPRIT, it));
        }),
        ("a queue is wiped before another deletion", |s| {
            JOBS[..2].iter().for_each(|it| s.delete(CULPRIT, it));
            s.server.time += 12_000;
            s.delete(OWNER, "/app/a");
        }),
        ("a deployment is repeated", |s| {
            [CULPRIT, OPERATOR].into_iter().for_each(|it| s.set(it, "/app/a", b"wrong".to_vec()));
        }),
    ];
    for (name, happen) in accidents {
        let mut s = story(1);
        ["/app", "/app/a", JOBS[0], JOBS[1]].iter().for_each(|it| s.create(OWNER, it, (b"v".to_vec(), OPEN), false));
        happen(&mut s);
        assert!(meant(&s, None).is_err(), "{name}");
    }
}

#[test]
fn the_oracle_objects_to_a_return_to_one_moment() {
    let wrong = (0..100).filter(|seed| run(*seed, Op::Delete, one_moment).is_err()).count();
    assert!((30..100).contains(&wrong), "{wrong}");
}

#[test]
fn idle_time_splits_a_deletion_and_a_second_undo_changes_nothing() {
    let mut s = story(1);
    ["/app", "/app/a", "/app/b"].iter().for_each(|it| s.create(OWNER, it, (b"v".to_vec(), 0), false));
    s.delete(CULPRIT, "/app/a");
    s.server.time += 11_000;
    ["/app/b", "/app"].iter().for_each(|it| s.delete(CULPRIT, it));
    s.lock(APPLICATION, "/app");
    for differences in [2, 0] {
        s.server.time += 3_600_000;
        let deletion = AccidentQuery { op: Some(Op::Delete), ..at("/app") };
        let choices = s.server.source().last_accident(&deletion, None).unwrap().choices;
        let command = "ringkeeper undo /app --session 0x2 --op delete --since 0x3 --until 0x4";
        assert_eq!(choices[1].selection.command("/app"), command);
        let plan = inverse(&s.server.source(), "/app", choices[0].selection, &Force::Normal);
        assert_eq!(plan.differences.len(), differences);
        s.carry_out(&plan);
    }
}

#[test]
fn a_named_span_takes_creations_back_and_shows_nothing_that_an_acl_hid() {
    let mut s = story(1);
    for (path, openness) in [("/app", OPEN), ("/app/key", 0), ("/app/key/name", OPEN)] {
        s.create(OWNER, path, (b"secret".to_vec(), openness), false);
    }
    let before = s.living.clone();
    s.set(CULPRIT, "/app/key", b"public".to_vec());
    s.set_acl(CULPRIT, "/app/key", list(OPEN));
    ["/app/key/name", "/app/key"].iter().for_each(|it| s.delete(CULPRIT, it));
    s.ensure(CULPRIT, "/app/key/new/newer");
    let (set, mut shown) =
        (Selection { session: CULPRIT, op: None, after: Zxid(3), through: Zxid(s.server.zxid) }, Vec::new());
    let rest = s.server.source().reversals("/app", set, Some(&s.server), &mut |page| {
        shown.extend(page.into_iter().map(|it| it.znode.path));
        Ok(())
    });
    assert_eq!([shown, rest.unwrap().hidden], [["/app"], ["/app/key"]]);
    s.carry_out(&inverse(&s.server.source(), "/app", set, &Force::Normal));
    assert_eq!(s.living, before);
}

#[test]
fn consumed_jobs_stay_consumed_and_a_private_namesake_stays_private() {
    let mut s = story(1);
    for path in ["/app", "/app/q", "/app/q/job-0000000001", "/app/cfg", "/app/cfg/a"] {
        s.create(OWNER, path, (b"v".to_vec(), OPEN), false);
    }
    s.delete(CONSUMER, "/app/q/job-0000000001");
    ["/app/cfg/a", "/app/cfg"].iter().for_each(|it| s.delete(CULPRIT, it));
    s.create(APPLICATION, "/app/cfg", (Vec::new(), 0), false);
    s.create(APPLICATION, "/app/q/job", (Vec::new(), 0), false);
    s.delete(CONSUMER, "/app/q/job");
    let found = s.server.source().last_accident(&at("/app"), None).unwrap();
    let set = found.runs().find(|it| it.last.session == CULPRIT).unwrap().selection;
    s.carry_out(&inverse(&s.server.source(), "/app", set, &Force::Normal));
    assert_eq!(Vec::from_iter(s.living.keys()), ["/app", "/app/cfg", "/app/cfg/a", "/app/q"]);
    assert_eq!(s.living["/app/cfg"], (b"v".to_vec(), 0));
    s.delete(CONSUMER, "/app/cfg/a");
    let again = inverse(&s.server.source(), "/app", set, &Force::Normal);
    assert_eq!((again.differences.len(), again.left_out.len()), (0, 2));
}
