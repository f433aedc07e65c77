//! The shell commands `lock` and `elect`: run a program while this client's ephemeral sequential znode is first in
//! line.
//!
//! The lock passes to the next contender when our session expires, so the program must have stopped by then.
//! The holder therefore keeps sending a `check` operation, which a quorum must confirm. A ping would not do, because a
//! partitioned server still answers pings. The deadlines below are fractions of the session timeout, counted from when
//! the last confirmed check was sent. The job's guard enforces them, so they also hold while the shell is suspended.
//!
//! ```text
//!   check sent ----- 1/6: next check ----- 2/3: SIGTERM ----- 5/6: SIGKILL ----- 1: the session may expire
//! ```

use std::time::{Duration, Instant};

use clap::Args;
use ringkeeper_client::{ANY_VERSION, Change, Client, Done, Error, Lifetime, NewNode, Pending, Refusal, State};
use ringkeeper_machines::admin::recipes::is_alias;
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{self, ErrorCode, SessionId};

use super::job::{self, Deadlines, Job};
use super::lock_names::{Library, Name, Purpose};
use super::watch::{Events, reconnect};
use crate::error::{CommandError, Explain, Kind, Outcome};
use crate::output::{Cell, note};
use crate::signals::{self, SignalGuard};
use crate::text;
use crate::znodes::context::Context;
use crate::znodes::{batch, paths};

#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// Give up after this time; 0 does not wait at all
    #[arg(short, long, value_parser = text::parse_duration, value_name = "TIME")]
    wait: Option<Duration>,
    #[command(flatten)]
    claim: Claim,
}

#[derive(Debug, Args)]
pub(crate) struct Claim {
    /// The parent znode under which contenders queue; created if missing
    path: String,
    /// The holder's name, as other clients see it [default: host name and process id]
    #[arg(long, value_name = "TEXT")]
    id: Option<String>,
    /// Name the lock znode exactly as this library does [default: a name that Curator, kazoo and the Go client all see]
    #[arg(long, value_enum, value_name = "LIBRARY")]
    like: Option<Library>,
    /// Release the lock when the program exits by itself, and let the processes that it has started run on [default: wait
    /// until they have exited too]
    #[arg(long)]
    leave_daemons: bool,
    /// The program to run; gets RINGKEEPER_PATH and RINGKEEPER_FENCE (the fencing token) in its environment
    #[arg(last = true, required = true)]
    program: Vec<String>,
}

enum End {
    /// The program has exited, with this result.
    Program(Outcome),
    /// The program was stopped, for this reason.
    Lost(String),
}

pub(super) fn lock(shell: &Context, args: &Lock) -> Outcome {
    let path = shell.path(&args.claim.path)?;
    if !shell.may_write([("lock", path.as_str())])? {
        return Ok(());
    }
    let _signal_guard = SignalGuard::all();
    let mut contender = Contender::new(Client::connect_in_order(&shell.options)?, &path, &args.claim, Purpose::Lock);
    match contender.run(args.wait.map(|wait| Instant::now() + wait))? {
        End::Program(outcome) => outcome,
        End::Lost(why) => {
            Err(Kind::Lock.because(format!("the lock {path} is lost, and the program was stopped: {why}")))
        }
    }
}

pub(super) fn elect(shell: &Context, claim: &Claim) -> Outcome {
    let path = shell.path(&claim.path)?;
    if !shell.may_write([("elect", path.as_str())])? {
        return Ok(());
    }
    let _signal_guard = SignalGuard::all();
    let mut client = Client::connect_in_order(&shell.options)?;
    loop {
        let why = match Contender::new(client, &path, claim, Purpose::Election).run(None) {
            Ok(End::Program(outcome)) => return outcome,
            Ok(End::Lost(why)) => why,
            Err(failure) if failure.is(Kind::Connection) => failure.sentence(),
            Err(failure) => return Err(failure),
        };
        note(&format!("Not the leader of {path}: {why}. Rejoining the election."));
        client = reconnect(&shell.options)?;
    }
}

/// The sequential children, except aliases, in the order of their numbers.
fn queue(mut names: Vec<String>) -> Vec<String> {
    names.retain(|name| paths::sequence(name).is_some() && !is_alias(name));
    names.sort_by_key(|name| paths::sequence(name));
    names
}

/// Whether the parent's sequence counter has overflowed, so that numbers no longer show the order.
/// Apache ZooKeeper then gives the maximum number to every new child.
fn has_overflowed(number: &str) -> bool {
    number.starts_with('-') || number.parse() == Ok(i32::MAX)
}

/// A contender has a session of its own, whose end takes it out of the queue.
struct Contender<'a> {
    client: Client,
    events: Events,
    parent: &'a str,
    claim: &'a Claim,
    purpose: Purpose,
    /// The unique name of its latest create. It identifies the znode if the create's reply is lost.
    name: Option<Name>,
    /// The path of that name's alias, when the queue was last read.
    alias_path: Option<String>,
    has_reported_wait: bool,
}

impl<'a> Contender<'a> {
    fn new(client: Client, parent: &'a str, claim: &'a Claim, purpose: Purpose) -> Contender<'a> {
        let events = Events::of(&client);
        Contender { events, client, parent, claim, purpose, name: None, alias_path: None, has_reported_wait: false }
    }

    /// Waits for the lock, at most until `deadline`, and then runs the program.
    fn run(&mut self, deadline: Option<Instant>) -> Outcome<End> {
        let is_past_deadline = || deadline.is_some_and(|deadline| Instant::now() >= deadline);
        let own_path = loop {
            signals::check()?;
            let holder = match self.join_and_watch() {
                Ok((own_path, None)) => break own_path,
                Ok((_, Some(holder))) => holder,
                Err(failure) if is_past_deadline() || matches!(self.client.status().state, State::Ended(_)) => {
                    return Err(failure);
                }
                Err(failure) if failure.is(Kind::Connection) => continue,
                Err(failure) => return Err(failure),
            };
            if is_past_deadline() {
                return Err(Kind::Lock.because(format!("{} is held by {holder}", self.parent)));
            }
            if !std::mem::replace(&mut self.has_reported_wait, true) {
                note(&format!("Waiting for {}, which is held by {holder}.", self.parent));
            }
            while self.events.poll().is_none() && !is_past_deadline() {
                signals::check()?;
            }
        };
        self.run_while_held(&own_path)
    }

    /// Joins the queue, and watches the preceding znode. Returns the path of this contender's znode, and the name of
    /// the holder if another client holds the lock.
    fn join_and_watch(&mut self) -> Outcome<(String, Option<String>)> {
        let parent = self.parent;
        loop {
            signals::check()?;
            let client = &self.client;
            client.sync(parent).wait().about(parent)?;
            let Some((children, _)) = client.children(parent, false).found().about(parent)? else {
                self.create_parent()?;
                continue;
            };
            let alias = self.name.as_ref().and_then(|own| own.alias.as_ref());
            let alias_name = alias.and_then(|prefix| children.iter().find(|name| name.starts_with(prefix)));
            self.alias_path = alias_name.map(|name| paths::join(parent, name));
            let has_lost_alias = alias.is_some() && alias_name.is_none();
            let names = queue(children);
            let path = |at: usize| paths::join(parent, &names[at]);
            match self.name.as_ref().and_then(|own| names.iter().position(|name| name.starts_with(&own.prefix))) {
                None => self.join(&names)?,
                Some(at) if has_lost_alias || self.name.as_ref().is_some_and(|own| !own.is_in_place(&names, at)) => {
                    client.delete(&path(at), ANY_VERSION).found().about(path(at))?;
                    self.fail_if_ahead_of_counter(&names[at + 1..])?;
                }
                Some(0) => return Ok((path(0), None)),
                Some(at) if client.get(&path(at - 1), true).found().about(path(at - 1))?.is_some() => {
                    let id =
                        client.get(&path(0), false).wait().ok().and_then(|node| node.data).filter(|id| !id.is_empty());
                    return Ok((
                        path(at),
                        Some(id.map_or_else(|| names[0].clone(), |id| Cell::Data(id).human_readable())),
                    ));
                }
                // The preceding znode has just disappeared, so read the queue again.
                Some(_) => {}
            }
        }
    }

    fn create_parent(&self) -> Outcome {
        // If the chroot itself is missing, retries cannot help.
        self.client.stat("/", false).wait().about("/")?;
        batch::create_parents(&self.client, &batch::missing_parents(&self.client, &paths::join(self.parent, "child")))
    }

    /// Creates this contender's znode behind those of `queue`, and its alias in the same transaction.
    fn join(&mut self, queue: &[String]) -> Outcome {
        // The alias of an earlier attempt would block a contender that this one is about to wait for.
        if let Some(stale) = &self.alias_path {
            self.client.delete(stale, ANY_VERSION).found().about(stale)?;
        }
        let id = self.claim.id.clone().unwrap_or_else(|| format!("{} pid {}", text::host_name(), std::process::id()));
        let name = self.name.insert(Name::choose(queue, self.purpose, self.claim.like).about(self.parent)?);
        let create = |prefix: &String| {
            let node = NewNode::new(&paths::join(self.parent, prefix), id.as_bytes());
            Change::Create(NewNode { lifetime: Lifetime::Ephemeral, is_sequential: true, ..node })
        };
        let creates = Vec::from_iter([&name.prefix].into_iter().chain(&name.alias).map(create));
        let is_overflowed = |(create, done): (&Change, &Done)| match done {
            Done::Created(path) => path.strip_prefix(create.path()).is_some_and(has_overflowed),
            _ => false,
        };
        let exhausted = "it has no sequence numbers left, so delete it while nobody holds the lock";
        match self.client.multi(&creates).wait().and_then(|result| result.map_err(|refusal| refusal.error)) {
            Ok(done) if creates.iter().zip(&done).any(is_overflowed) => Err(Kind::Other.because(exhausted)),
            // NoNode: the parent was an empty container znode, and the server has just deleted it. The caller retries.
            Ok(_) | Err(Error::Refused(ErrorCode::NoNode)) => Ok(()),
            Err(error @ Error::Refused(ErrorCode::BadArguments)) => {
                Err(CommandError::from(error).hint(&format!("either the server's tree is full, or {exhausted}")))
            }
            Err(error) => Err(error.into()),
        }
        .about(self.parent)
    }

    /// A persistent znode with a number that the server has not given yet would spoil the rank of every new name.
    fn fail_if_ahead_of_counter(&self, behind: &[String]) -> Outcome {
        let Some(last) = behind.last().map(|name| paths::join(self.parent, name)) else { return Ok(()) };
        match self.client.stat(&last, false).found().about(&last)? {
            Some(stat) if stat.ephemeral_owner == SessionId::NONE => {
                Err(Kind::Other.because(format!("{last} is named like a contender, but is not ephemeral; delete it")))
            }
            _ => Ok(()),
        }
    }

    fn check(&self, own_path: &str) -> Pending<Result<Vec<Done>, Refusal>> {
        let check = |path: &str| Change::Check { path: path.to_owned(), version: ANY_VERSION };
        self.client.multi(&Vec::from_iter([own_path].into_iter().chain(self.alias_path.as_deref()).map(check)))
    }

    /// Runs the program while checks keep confirming the lock.
    fn run_while_held(&self, own_path: &str) -> Outcome<End> {
        let timeout = self.client.status().timeout;
        // The fencing token is the czxid, which grows from holder to holder. The watch reports a deletion of the znode.
        let fencing_token = self.client.stat(own_path, true).wait().about(own_path)?.czxid.0.to_string();
        if let Some(alias) = &self.alias_path {
            self.client.stat(alias, true).wait().about(alias)?;
        }
        let timeout_ms = timeout.as_millis() as u64;
        let deadlines =
            |sent: base::Instant| Deadlines::new(sent.plus_ms(timeout_ms * 2 / 3), sent.plus_ms(timeout_ms * 5 / 6));
        let mut confirmed_check_sent_at = loop {
            let sent = clock::mono();
            self.check(own_path).wait().about(own_path)?.map_err(|refusal| refusal.error).about(own_path)?;
            signals::check()?;
            // A slow answer would leave the program almost no time before SIGTERM is due, so check again.
            if clock::mono().millis_since(sent) < timeout_ms / 2 {
                break sent;
            }
        };
        let variables = [("RINGKEEPER_PATH", own_path), ("RINGKEEPER_FENCE", &fencing_token)];
        let mut job =
            Job::start(&self.claim.program, &variables, deadlines(confirmed_check_sent_at), self.claim.leave_daemons)?;
        // The check in flight, and when it was sent.
        let mut check_in_flight = None;
        let why = loop {
            let has_event = self.events.poll().is_some();
            match job.poll() {
                Some(job::End::Program(outcome)) => return Ok(End::Program(outcome)),
                Some(job::End::Overdue) => break "no quorum has confirmed the session in time".to_owned(),
                None => {}
            }
            let now = clock::mono();
            if has_event || check_in_flight.is_none() && now.millis_since(confirmed_check_sent_at) > timeout_ms / 6 {
                check_in_flight = Some((now, self.check(own_path)));
            }
            let Some((sent, check)) = check_in_flight.take() else { continue };
            match check.wait_for(Duration::ZERO) {
                None => check_in_flight = Some((sent, check)),
                Some(Ok(Ok(_))) => {
                    confirmed_check_sent_at = sent;
                    job.extend(deadlines(sent));
                }
                // Another client may already hold the lock, so the job gets no time to clean up: dropping it kills it.
                Some(Ok(Err(Refusal { error, .. })) | Err(error @ Error::Expired)) => {
                    break format!("{own_path}: {error}");
                }
                // The connection was lost. Retry until the job is overdue.
                Some(Err(_)) => {}
            }
        };
        // If the user has interrupted the shell, report a final result, so that `elect` does not rejoin the election.
        Ok(if job.user_asked_to_stop { End::Program(Err(Kind::Lock.because(why))) } else { End::Lost(why) })
    }
}
