//! Finds a write that the server would refuse, before a command of several transactions has changed anything.
//!
//! Only the server knows the session's rights, so it is asked by *trials*: requests that are built to fail, at a point
//! behind the check in question. A tree that is open to all needs no trial.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_client::{ANY_VERSION, Change, Client, Error, NewNode, Pending, Refusal, pipelined_small};
use ringkeeper_history::undo::{Step, requests};
use ringkeeper_state::access::AccessMode;
use ringkeeper_state::tree::acl_input::is_incomplete;
use ringkeeper_wire::base::{Acl, ErrorCode, OPEN_ACL, Perms, Stat, path};
use ringkeeper_wire::phrases::{ACCESS_RULES, QUOTAS_ENFORCED};

use super::batch::{self, Limits};
use super::{paths, quota};
use crate::error::{CommandError, Outcome};

/// The limits for one trial of the access rules. They are lower than those of a real multi, because a trial adds two
/// checks.
const STEPS_MAX: usize = 2500;
const BYTES_MAX: usize = 500_000;

/// The default `jute.maxbuffer` leaves room for such a value.
pub(crate) const SAFE_VALUE_BYTES: usize = 1_000_000;

/// A version that a znode has only after two billion changes.
const WRONG_VERSION: i32 = i32::MIN;

/// A refusal that a step would meet.
pub(crate) struct Obstacle {
    pub step: usize,
    pub error: Error,
    why: Option<&'static str>,
}

impl Obstacle {
    fn new(step: usize, code: ErrorCode) -> Obstacle {
        Obstacle { step, error: Error::Refused(code), why: None }
    }

    /// `name` is the step's operation and path.
    pub(crate) fn into_error(self, (verb, path): (&str, &str)) -> CommandError {
        let error = CommandError::from(self.error);
        let error = self.why.into_iter().fold(error, CommandError::with_message);
        error.about(format_args!("{verb} {path}")).hint("nothing was changed")
    }
}

/// Fails if a shell command would stop half way. It creates `parents` before it makes `steps`.
pub(crate) fn check(client: &Client, parents: &[Step], steps: &[Step]) -> Outcome {
    if parents.len() + Limits::SHELL.transactions(steps) <= 1 {
        return Ok(());
    }
    let steps = if parents.is_empty() { steps } else { &[parents, steps].concat() };
    let Some(obstacle) = first_obstacle(client, steps)? else { return Ok(()) };
    let name = batch::describe(&steps[obstacle.step]);
    Err(obstacle.into_error(name))
}

pub(crate) fn first_obstacle(client: &Client, steps: &[Step]) -> Outcome<Option<Obstacle>> {
    let srvr = client.status().server.and_then(|server| ringkeeper_client::ask(client.options(), &server, "srvr").ok());
    let says = |phrase: &str| srvr.iter().flat_map(|it| it.lines()).any(|line| line.starts_with(phrase));
    let has_rules = says(&format!("{ACCESS_RULES}{}", AccessMode::Enforce.name()));
    let checks: [&dyn Fn() -> Outcome<Option<Obstacle>>; 6] = [
        &|| Ok(deletes_system_znode(client, steps)),
        &|| if has_rules { try_access_rules(client, steps) } else { Ok(None) },
        &|| try_present_acls(client, steps, has_rules),
        &|| try_new_acls(client, steps),
        &|| Ok(says(QUOTAS_ENFORCED).then(|| exceeds_quota(client, steps)).flatten()),
        &|| try_largest_value(client, steps),
    ];
    checks.iter().find_map(|check| check().transpose()).transpose()
}

enum Trial {
    Multi(Pending<Result<Vec<ringkeeper_client::Done>, Refusal>>),
    SetAcl(Pending<Stat>),
}

impl Trial {
    /// Sends `changes` in a multi that fails at the index `at`. It checks there that one znode has two versions.
    fn multi(client: &Client, mut changes: Vec<Change>, at: usize) -> Trial {
        let checks = [0, 1].map(|version| Change::Check { path: changes[0].path().to_owned(), version });
        changes.splice(at..at, checks);
        Trial::Multi(client.multi(&changes))
    }

    /// The index of the operation that has failed, and the server's reason.
    fn failure(self) -> Outcome<Option<(usize, ErrorCode)>> {
        let refusal = match self {
            Trial::Multi(reply) => reply.wait()?.err(),
            Trial::SetAcl(reply) => reply.wait().err().map(|error| Refusal { index: 0, error }),
        };
        match refusal {
            Some(Refusal { index, error: Error::Refused(code) }) => Ok(Some((index, code))),
            other => other.map_or(Ok(None), |it| Err(it.error.into())),
        }
    }
}

/// The step as an operation of a trial, without its value. `None` for a setACL.
fn without_value(step: &Step) -> Option<Change> {
    let path = step.path().to_owned();
    Some(match step {
        Step::Create { .. } => Change::Create(NewNode::new(&path, b"")),
        Step::Set { .. } => Change::Set { path, data: None, version: ANY_VERSION },
        Step::Delete { .. } => Change::Delete { path, version: ANY_VERSION },
        Step::SetAcl { .. } => return None,
    })
}

/// The znode whose ACL decides about the step, and the permission that it must grant.
fn needs(step: &Step) -> (&str, i32) {
    let parent = path::parent(step.path()).unwrap_or("/");
    match step {
        Step::Create { .. } => (parent, Perms::CREATE),
        Step::Delete { .. } => (parent, Perms::DELETE),
        Step::Set { path, .. } => (path, Perms::WRITE),
        Step::SetAcl { path, .. } => (path, Perms::ADMIN),
    }
}

fn grants_everyone(acl: &[Acl], permission: i32) -> bool {
    acl.iter().any(|it| it.id == OPEN_ACL[0].id && it.perms & permission != 0)
}

fn deletes_system_znode(client: &Client, steps: &[Step]) -> Option<Obstacle> {
    let is_system = |it: &str| matches!(&*client.options().server_path(it), "/" | path::QUOTA | path::CONFIG);
    let step = steps.iter().position(|step| matches!(step, Step::Delete { path, .. } if is_system(path)))?;
    Some(Obstacle { why: Some("the servers keep this znode"), ..Obstacle::new(step, ErrorCode::BadArguments) })
}

/// A server applies the rules to a whole request before it looks at the tree. So these trials fail at their start.
fn try_access_rules(client: &Client, steps: &[Step]) -> Outcome<Option<Obstacle>> {
    let trials = requests(steps, STEPS_MAX, BYTES_MAX).into_iter().map(|request| match request {
        // Every server rejects an empty ACL.
        [Step::SetAcl { path, .. }] => (Trial::SetAcl(client.set_acl(path, &[], WRONG_VERSION)), 0, 1),
        _ => (Trial::multi(client, request.iter().filter_map(without_value).collect(), 0), 2, request.len()),
    });
    let mut first = 0;
    for (trial, checks, count) in pipelined_small(trials) {
        if let Some((index, ErrorCode::NoAuth)) = trial.failure()?.filter(|(index, _)| *index >= checks) {
            let obstacle = Obstacle::new(first + index - checks, ErrorCode::NoAuth);
            return Ok(Some(Obstacle { why: Some("the access rules do not allow it"), ..obstacle }));
        }
        first += count;
    }
    Ok(None)
}

/// Tries one step for each pair of a permission and an ACL that is in the tree now.
///
/// Under access rules the ACLs are not read, because the server would count a hidden one as a refusal.
fn try_present_acls(client: &Client, steps: &[Step], has_rules: bool) -> Outcome<Option<Obstacle>> {
    let (mut has_new_acl, mut needed) = (BTreeSet::new(), BTreeSet::new());
    let first_uses = steps.iter().enumerate().filter(|(_, step)| {
        let is_first = !has_new_acl.contains(needs(step).0) && needed.insert(needs(step));
        has_new_acl.extend(matches!(step, Step::Create { .. } | Step::SetAcl { .. }).then(|| step.path()));
        is_first
    });
    let reads = first_uses.map(|(at, step)| (at, step, (!has_rules).then(|| client.acl(needs(step).0))));
    let mut tried = BTreeSet::new();
    let trials = pipelined_small(reads).filter_map(|(at, step, read)| {
        // Hidden hashes can make different ACLs look equal.
        let known = read.and_then(|it| it.wait().ok()).map(|(acl, _)| acl);
        let permission = needs(step).1;
        if known.is_some_and(|acl| {
            grants_everyone(&acl, permission) || !is_incomplete(&acl) && !tried.insert((acl, permission))
        }) {
            return None;
        }
        let trial = match without_value(step) {
            Some(change) => Trial::multi(client, vec![change], 1),
            None => Trial::SetAcl(client.set_acl(step.path(), &OPEN_ACL, WRONG_VERSION)),
        };
        Some((at, trial))
    });
    for (at, trial) in pipelined_small(trials) {
        if let Some((0, code @ (ErrorCode::NoAuth | ErrorCode::NoChildrenForEphemerals))) = trial.failure()? {
            return Ok(Some(Obstacle::new(at, code)));
        }
    }
    Ok(None)
}

/// Tries each ACL that the steps give to a znode: the server must accept it. If a new znode gets children, its ACL must
/// also allow that.
fn try_new_acls(client: &Client, steps: &[Step]) -> Outcome<Option<Obstacle>> {
    // For each ACL, the first step that gives it, and the first step that creates a child under it.
    let (mut uses, mut created) = (BTreeMap::<&[Acl], (usize, Option<usize>)>::new(), BTreeMap::new());
    for (at, step) in steps.iter().enumerate() {
        let (Step::Create { path, acl, .. } | Step::SetAcl { path, acl, .. }) = step else { continue };
        if *acl != OPEN_ACL {
            uses.entry(acl).or_insert((at, None));
        }
        if let Step::Create { .. } = step {
            if let Some((_, child)) = created.get(needs(step).0).and_then(|acl| uses.get_mut(acl)) {
                child.get_or_insert(at);
            }
            created.extend((!grants_everyone(acl, Perms::CREATE)).then_some((&**path, &acl[..])));
        }
    }
    // The first new znode has a parent that exists, so it can stand for all of them.
    let top = steps.iter().find(|step| matches!(step, Step::Create { .. })).map(Step::path);
    let trials = uses.into_iter().map(|(acl, (at, child))| {
        let Some(top) = top.filter(|_| child.is_some() || matches!(steps[at], Step::Create { .. })) else {
            return (at, child, Trial::SetAcl(client.set_acl(steps[at].path(), acl, WRONG_VERSION)));
        };
        let nodes =
            [NewNode { acl: acl.to_vec(), ..NewNode::new(top, b"") }, NewNode::new(&paths::join(top, "x"), b"")];
        (at, child, Trial::multi(client, nodes.map(Change::Create).into(), 2))
    });
    for (at, child, trial) in pipelined_small(trials) {
        match (trial.failure()?, child) {
            (Some((0, code @ ErrorCode::InvalidAcl)), _) => return Ok(Some(Obstacle::new(at, code))),
            (Some((1, code @ ErrorCode::NoAuth)), Some(child)) => {
                let why = Some("the ACL that its parent gets does not allow it");
                return Ok(Some(Obstacle { why, ..Obstacle::new(child, code) }));
            }
            _ => {}
        }
    }
    Ok(None)
}

/// Adds up the steps below each hard quota, in their order. Quotas that this user cannot read are passed over.
fn exceeds_quota(client: &Client, steps: &[Step]) -> Option<Obstacle> {
    steps.iter().find(|step| matches!(step, Step::Create { .. } | Step::Set { .. }))?;
    let mut quotas = quota::room(client).ok()?;
    let limited = steps.iter().enumerate().filter_map(|(at, step)| {
        let quota = quotas.iter().position(|(top, _)| paths::within(top, step.path()).is_some())?;
        Some((at, step, quota))
    });
    let limited = Vec::from_iter(limited).into_iter().map(|it @ (_, step, _)| {
        (it, matches!(step, Step::Set { .. } | Step::Delete { .. }).then(|| client.stat(step.path(), false)))
    });
    pipelined_small(limited).find_map(|((at, step, quota), stat)| {
        let old = stat.and_then(|it| it.wait().ok()).map_or(0, |it| i64::from(it.data_length));
        let growth = match step {
            Step::Create { value, .. } => [1, value.as_ref().map_or(0, |it| it.len() as i64)],
            Step::Set { value, .. } => [0, value.as_ref().map_or(0, |it| it.len() as i64) - old],
            Step::Delete { .. } => [-1, -old],
            Step::SetAcl { .. } => [0, 0],
        };
        let mut is_exceeded = false;
        for (room, growth) in quotas[quota].1.iter_mut().zip(growth) {
            *room = room.saturating_sub(growth);
            is_exceeded |= growth > 0 && *room < 0;
        }
        is_exceeded.then(|| Obstacle::new(at, ErrorCode::QuotaExceeded))
    })
}

/// A server closes the connection without a reason when a request exceeds its `jute.maxbuffer`.
fn try_largest_value(client: &Client, steps: &[Step]) -> Outcome<Option<Obstacle>> {
    let values = steps.iter().enumerate().filter_map(|(at, step)| match step {
        Step::Create { value, .. } | Step::Set { value, .. } => Some((at, value.as_ref()?)),
        _ => None,
    });
    let Some((step, value)) = values.filter(|(_, it)| it.len() > SAFE_VALUE_BYTES).max_by_key(|(_, it)| it.len())
    else {
        return Ok(None);
    };
    match client.set(steps[step].path(), Some(value.to_vec()), WRONG_VERSION).wait() {
        Err(error @ Error::ConnectionLoss) => {
            let why = Some("the connection closed; the value may exceed the server's jute.maxbuffer");
            Ok(Some(Obstacle { step, error, why }))
        }
        _ => Ok(None),
    }
}
