//! Sends the writes of a command of many steps, in transactions that are small enough for every server.
//!
//! Such a command first calls `preflight`, which finds the refusals that can be foreseen. If it stops early all the
//! same, its error says what is done, and [`finishing`] adds the command that does the rest.

use ringkeeper_client::{ANY_VERSION, Change, Client, Error, Lifetime, NewNode, Refusal, pipelined_small};
use ringkeeper_history::undo::{Step, requests};
use ringkeeper_state::tree::ZnodeKind;
use ringkeeper_wire::base::{Acl, ErrorCode, OPEN_ACL};

use super::paths;
use crate::error::{CommandError, Explain, Kind, Outcome};
use crate::output::Bar;
use crate::signals::{self, SignalGuard};

/// How much one request may have.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub steps: usize,
    pub bytes: usize,
    /// Whether no change of an ACL relies on the one before it. Such changes are in flight together, and a znode that is
    /// gone is passed over.
    pub acls_are_independent: bool,
}

impl Limits {
    /// The bytes are half of the default of `jute.maxbuffer`.
    pub(crate) const SHELL: Limits = Limits { steps: 1000, bytes: 512 << 10, acls_are_independent: true };

    pub(crate) fn transactions(self, steps: &[Step]) -> usize {
        requests(steps, self.steps, self.bytes).len()
    }
}

/// Where and why [`send`] has stopped.
pub(crate) struct Stop {
    /// So many of the first steps are made.
    pub done: usize,
    /// So many of the next steps got no answer, and may be made too.
    pub unanswered: usize,
    pub cause: Cause,
}

pub(crate) enum Cause {
    Signal(CommandError),
    /// The index counts from the first of all steps.
    Failure(Refusal),
}

/// The verb and the path, as a dry run prints them.
pub(crate) fn describe(step: &Step) -> (&str, &str) {
    let verb = match step {
        Step::Create { .. } => "create",
        Step::Set { .. } => "set",
        Step::Delete { .. } => "delete",
        Step::SetAcl { .. } => "set-acl",
    };
    (verb, step.path())
}

/// The znode to which the step gives an ACL, and that ACL.
pub(crate) fn acl_of(step: &mut Step) -> Option<(&str, &mut Vec<Acl>)> {
    match step {
        Step::Create { path, acl, .. } | Step::SetAcl { path, acl, .. } => Some((path, acl)),
        Step::Set { .. } | Step::Delete { .. } => None,
    }
}

/// A step that creates a persistent znode.
pub(crate) fn creation(path: String, value: Option<Vec<u8>>, acl: Vec<Acl>) -> Step {
    Step::Create { path, value: value.map(Into::into), acl, kind: ZnodeKind::Persistent }
}

/// Runs the writes of a command, which Ctrl-C then stops only between two requests. An error gets `command`, which
/// finishes the job.
pub(crate) fn finishing<T>(command: &str, write: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
    let _signal_guard = SignalGuard::all();
    write().map_err(|failure| failure.or_interrupted().or_code("RK8009").next_step(format!("To finish: {command}")))
}

/// Makes the steps for a shell command. An error says how many are made, and which is the first that is not.
pub(crate) fn apply(client: &Client, steps: &mut [Step]) -> Outcome {
    let Err(Stop { done, unanswered, cause }) = send(client, steps, 0, Limits::SHELL) else { return Ok(()) };
    let failure = match cause {
        Cause::Signal(signal) => signal.or_interrupted(),
        Cause::Failure(Refusal { index, error }) => CommandError::from(error).about(steps[index].path()),
    };
    let (verb, path) = describe(&steps[done]);
    Err(failure.hint(&match unanswered {
        0 => format!("{done} of {} changes are made, and the next is {verb} {path}", steps.len()),
        _ => format!("{done} of {} changes are made, and {unanswered} more may be, from {verb} {path} on", steps.len()),
    }))
}

/// Makes the steps from `done` on, and stops at the first failure. It reorders the steps where that is needed to have
/// the finished ones in front. A znode that is to be deleted in any version may be gone already.
pub(crate) fn send(client: &Client, steps: &mut [Step], mut done: usize, limits: Limits) -> Result<(), Stop> {
    let (all, mut bar) = (steps.len(), Bar::start());
    while done < all {
        signals::check().map_err(|signal| Stop { done, unanswered: 0, cause: Cause::Signal(signal) })?;
        let rest = &mut steps[done..all.min(done + limits.steps)];
        let acls = rest.iter().take_while(|step| matches!(step, Step::SetAcl { .. })).count();
        let (made, unanswered, refusal) = match acls {
            0 => send_transaction(client, rest, limits),
            _ => send_acls(client, &mut rest[..if limits.acls_are_independent { acls } else { 1 }], limits),
        };
        if let Some(Refusal { index, error }) = refusal {
            let cause = Cause::Failure(Refusal { index: done + index, error });
            return Err(Stop { done: done + made, unanswered, cause });
        }
        done += made;
        bar.show(done, all, "changes are made");
    }
    Ok(())
}

/// How many steps are made, how many more may be, and the first failure.
type Sent = (usize, usize, Option<Refusal>);

/// Whether the request may have had its effect in spite of the error, as after a lost connection.
fn is_unanswered(error: &Error) -> bool {
    !matches!(error, Error::Refused(_) | Error::Unreachable(_) | Error::Login(_))
}

/// Sends as many of the first steps as fit into one transaction.
fn send_transaction(client: &Client, steps: &mut [Step], limits: Limits) -> Sent {
    let count = requests(steps, limits.steps, limits.bytes)[0].len();
    let mut changes: Vec<Change> = steps[..count].iter().filter_map(change).collect();
    let failed = |error| Refusal { index: 0, error };
    // A single large value is sent without a multi, whose overhead could exceed the size limit.
    let result = match (count, changes.pop()) {
        (1, Some(Change::Create(node))) => client.create(node).wait().map(drop).map_err(failed),
        (1, Some(Change::Set { path, data, version })) => {
            client.set(&path, data, version).wait().map(drop).map_err(failed)
        }
        (_, last) => {
            changes.extend(last);
            client.multi(&changes).wait().map_err(failed).flatten().map(drop)
        }
    };
    let Err(Refusal { index, error }) = result else { return (count, 0, None) };
    let index = index.min(count - 1);
    if matches!((&steps[index], &error), (Step::Delete { version: ANY_VERSION, .. }, Error::Refused(ErrorCode::NoNode)))
    {
        steps[..=index].rotate_right(1);
        return (1, 0, None);
    }
    (0, if is_unanswered(&error) { count } else { 0 }, Some(Refusal { index, error }))
}

/// A multi cannot contain a setACL, so each is a request of its own.
fn send_acls(client: &Client, steps: &mut [Step], limits: Limits) -> Sent {
    let requests = Vec::from_iter(steps.iter().filter_map(|step| match step {
        Step::SetAcl { path, acl, version, .. } => Some(client.set_acl(path, acl, *version)),
        _ => None,
    }));
    let (mut made, mut unanswered, mut first) = (0, 0, None);
    for (at, request) in requests.into_iter().enumerate() {
        match request.wait() {
            Ok(_) => {}
            Err(Error::Refused(ErrorCode::NoNode)) if limits.acls_are_independent => {}
            Err(error) => {
                unanswered += usize::from(is_unanswered(&error));
                first.get_or_insert(error);
                continue;
            }
        }
        steps[made..=at].rotate_right(1);
        made += 1;
    }
    (made, unanswered, first.map(|error| Refusal { index: made, error }))
}

/// `None` for a setACL.
pub(crate) fn change(step: &Step) -> Option<Change> {
    Some(match step.clone() {
        Step::Create { path, value, acl, kind } => {
            let lifetime = match kind {
                ZnodeKind::Container => Lifetime::Container,
                ZnodeKind::Ttl(ms) => Lifetime::Ttl(ms),
                _ => Lifetime::Persistent,
            };
            Change::Create(NewNode { path, data: value.map(Into::into), acl, lifetime, is_sequential: false })
        }
        Step::Set { path, value, version } => Change::Set { path, data: value.map(Into::into), version },
        Step::Delete { path, version } => Change::Delete { path, version },
        Step::SetAcl { .. } => return None,
    })
}

/// The steps that create the missing znodes above `path`, empty and open to all.
pub(crate) fn missing_parents(client: &Client, path: &str) -> Vec<Step> {
    let stats = pipelined_small(paths::ancestors(path).map(|parent| (client.stat(parent, false), parent)));
    let missing = stats.filter_map(|(stat, parent)| (stat.found() == Ok(None)).then_some(parent));
    missing.map(|parent| creation(parent.to_owned(), Some(Vec::new()), OPEN_ACL.to_vec())).collect()
}

/// Creates missing parents one by one, because other clients may need and create the same ones.
pub(crate) fn create_parents(client: &Client, parents: &[Step]) -> Outcome {
    parents.chunks(1).try_for_each(|parent| match send_transaction(client, &mut parent.to_vec(), Limits::SHELL).2 {
        Some(Refusal { error, .. }) if Kind::of(&error) != Kind::Exists => Err(error).about(parent[0].path()),
        _ => Ok(()),
    })
}
