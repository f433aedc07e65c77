//! `ringkeeper member` lists and changes the members of a running ensemble. `ringkeeper ok-to-stop` checks that a
//! quorum remains if some members stop.
//!
//! Both repeat a roll call ([`Roll`]). After each roll call, a change takes the next safe reconfig step, or waits.

mod set;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use ringkeeper_client::{Answer, Error, Options, Reconfig};
use ringkeeper_remote::ConnectArgs;
use ringkeeper_remote::roll::{Roll, client_address};
use ringkeeper_sys::{errln, outln};
use ringkeeper_wire::base::{ErrorCode, ServerId};
use ringkeeper_zab::{Member, View};

use super::listing::{self, Form};
use super::steps::{Change, NextStep};
use super::{PROGRESS, server_list, with_progress};
use crate::ensemble::roll::EnsembleClient;
use crate::error::{CommandError, Outcome};

#[derive(Clone, Debug, Args)]
pub struct MemberArgs {
    #[command(subcommand)]
    verb: Verb,

    /// How long to wait for the change to complete, like 90s or 10m.
    #[arg(long, global = true, default_value = "5m", value_parser = ringkeeper_remote::time_flags::seconds::<u32>, value_name = "TIME")]
    timeout: u32,

    /// Allow a plaintext client port in the new server line, although no other line has one.
    #[arg(long, global = true)]
    open_port: bool,

    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum Verb {
    /// List the members, and whether each is in sync with the leader.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// Exit with code 1 unless all members are in sync.
        #[arg(long)]
        strict: bool,
    },
    /// Add a new server once it is running and has caught up.
    Add {
        /// For example 'server.4=zk4:2888:3888;2181', or 'server.4=zk4:2888:3888:observer;2181'. With TLS alone: 'server.4=zk4:2888:3888;;2281', or no client port.
        #[arg(value_parser = parse_line)]
        line: Member,
    },
    /// Remove a member, if the remaining members form a quorum.
    Remove {
        /// The member's id: the N in server.N.
        id: i64,
        /// Leave the quorum check to the leader; use this if the members' client ports are unreachable from here.
        #[arg(long)]
        force: bool,
    },
    /// Replace a member with a new server in one step, once that server has caught up.
    Replace {
        /// The id of the member to remove.
        id: i64,
        /// The server.N line of the new member, as for `add`.
        #[arg(value_parser = parse_line)]
        line: Member,
    },
    /// Remove and add members, one at a time, until the ensemble has exactly the given members.
    Set(set::SetArgs),
}

#[derive(Clone, Debug, Args)]
pub struct OkToStopArgs {
    /// The members that would stop together [default: the first one in --server].
    #[arg(value_name = "ID")]
    ids: Vec<i64>,

    /// Print JSON. The fields are ok, stopping and in_step; after a failure, ok, error and code.
    #[arg(long)]
    pub(super) json: bool,

    /// Wait until it is safe to stop. Takes no value: --timeout sets the limit.
    #[arg(long)]
    wait: bool,

    /// With --wait: how long to wait, like 60s or 10m.
    #[arg(long, default_value = "5m", requires = "wait", value_parser = ringkeeper_remote::time_flags::seconds::<u32>, value_name = "TIME")]
    timeout: u32,

    #[command(flatten)]
    connect: ConnectArgs,
}

const ROLL_CALL_INTERVAL: Duration = Duration::from_millis(250);
/// The time that servers get to find their leader. The command waits this long before it:
/// - adds a new server as an observer because that server has not connected by itself,
/// - refuses a change because too few voters are in sync, or
/// - reports success although a voter is out of sync.
const GRACE: Duration = Duration::from_secs(3);

const LINE_SYNTAX_HINT: &str = "write 'server.N=HOST:QUORUM_PORT:ELECTION_PORT[:observer];CLIENT_PORT', in quotes";

fn parse_line(text: &str) -> Result<Member, String> {
    if text.contains([',', '\n']) {
        return Err("add one server at a time".into());
    }
    Member::parse(text).map_err(|why| format!("{why}; {LINE_SYNTAX_HINT}"))
}

/// Checks the client port in a new `server.N` line, and returns the line to use.
///
/// A server opens the port behind the first semicolon without TLS. If this command uses TLS, two mistakes are caught:
/// - The user wrote the new server's TLS port. The port is then removed from the line.
/// - No other line has a port, so this one would open the ensemble to plaintext clients. That needs `--open-port`.
fn check_client_port(
    mut line: Member,
    args: &MemberArgs,
    view: &View,
    ensemble: &mut EnsembleClient,
) -> Outcome<Member> {
    let (is_tls, usual_port) = (ensemble.options.tls.is_some(), ensemble.options.servers[0].port);
    let plain_lines = view.members.values().filter(|it| it.client.is_some()).count();
    if !has_client_port(&line) && plain_lines == view.members.len() && !is_tls {
        return Err(refused("the client port is missing, but all other server.N lines have one").hint(LINE_SYNTAX_HINT));
    }
    if line.client.is_none() || !is_tls {
        return Ok(line);
    }
    let address = client_address(&line, usual_port, false);
    let speaks_tls = || !matches!(ensemble.answer_at(&address), Answer::Silent(_));
    let speaks_plain = || {
        let plain = Options { tls: None, connect_timeout: GRACE, ..ensemble.options.clone() };
        !matches!(Answer::of(&address, ringkeeper_client::ask(&plain, &address, "srvr")), Answer::Silent(_))
    };
    let opens_first_plain_port = plain_lines == 0 && !args.open_port;
    if line.secure_client.is_none() && speaks_tls() && (opens_first_plain_port || !speaks_plain()) {
        errln!(
            "{address} is the new server's port for TLS. The first port behind the semicolon is for plaintext, so \
             the server is added without a client port"
        );
        ensemble.add_address(address);
        line.client = None;
    } else if opens_first_plain_port {
        return Err(refused(format!(
            "this line would open port {} to clients without TLS, and no other line has such a port. Leave out that \
             port, or give --open-port",
            address.port
        )));
    }
    Ok(line)
}

fn has_client_port(line: &Member) -> bool {
    line.client.is_some() || line.secure_client.is_some()
}

/// Refuses a step if the leader would commit it without the TLS ports. Release 0.10.0 deletes this.
fn check_leader_keeps_tls_ports(step: &Change, roll: &Roll, ensemble: &EnsembleClient) -> Outcome {
    let has_tls_ports = roll.view.members.values().chain(&step.joining).any(|it| it.secure_client.is_some());
    let drops_them = |id: &ServerId| has_tls_ports && roll.mode(*id) == Some("leader") && ensemble.drops_tls_ports(*id);
    match roll.view.voters().find(drops_them) {
        Some(id) => Err(refused(format!(
            "the leader, server {id}, runs ringkeeper 0.8, which drops the TLS ports of server.N lines; upgrade it first"
        ))),
        None => Ok(()),
    }
}

/// Fails if this user may not change the members, which takes write access to `/zookeeper/config`.
///
/// A reconfig cannot test that, because the server checks its ACL last. So this sends a setData with an impossible
/// version. It changes nothing, and fails with NoAuth if the permission is missing.
fn check_permission(ensemble: &mut EnsembleClient) -> Outcome {
    const NO_SUCH_VERSION: i32 = -2;
    match ensemble
        .with_session(|session| session.set(ringkeeper_wire::base::path::CONFIG, None, NO_SUCH_VERSION).wait())
    {
        Err(error @ Error::Refused(ErrorCode::NoAuth)) => transient_reason(&error, ensemble).map(drop),
        _ => Ok(()),
    }
}

pub fn member(args: &MemberArgs) -> Outcome {
    let mut ensemble = EnsembleClient::new(args.connect.options().map_err(cannot_ask)?);
    let (joining, leaving, force) = match args.verb.clone() {
        Verb::List { json, strict } => {
            let form = if json { Form::Json } else { Form::Table };
            let roll = with_progress("asking the members", || ensemble.roll_call(None))
                .map_err(|error| cannot_ask(listing::without_session(&error, &ensemble, form)))?;
            listing::print(&roll, &ensemble, form);
            let out_of_sync: Vec<_> = roll.view.members.keys().filter(|id| strict && !roll.is_in_step(**id)).collect();
            let verb = if out_of_sync.len() == 1 { "is" } else { "are" };
            return out_of_sync
                .is_empty()
                .then_some(())
                .ok_or_else(|| cannot_ask(format!("{} {verb} not in sync", server_list(out_of_sync))));
        }
        Verb::Set(wanted) => return set::run(&wanted, args, &mut ensemble),
        Verb::Add { line } => (Some(line), None, false),
        Verb::Remove { id, force } => (None, Some(ServerId(id)), force),
        Verb::Replace { id, line } if id == line.id.0 => {
            return Err(CommandError::new("RK6031", "the new server needs another id")
                .hint("or remove the old one first, and then add it"));
        }
        Verb::Replace { id, line } => (Some(line), Some(ServerId(id)), false),
    };
    let (mut wanted, mut deadline) = (Change { joining, leaving }, Deadline::at_most(args.timeout));
    if let Some(line) = wanted.joining.take() {
        let view = first_roll(&mut ensemble, &mut deadline)?.view;
        wanted.joining = Some(check_client_port(line, args, &view, &mut ensemble)?);
    }
    let roll = change(&wanted, force, &mut ensemble, deadline)?;
    listing::print(&roll, &ensemble, Form::Table);
    wanted.joining.iter().for_each(|new| warn_of_lagging_voters(&roll, new));
    leaving.iter().for_each(|id| outln!("Server {id} is not a member. Stop it, if it still runs."));
    Ok(())
}

fn first_roll(ensemble: &mut EnsembleClient, deadline: &mut Deadline) -> Outcome<Roll> {
    loop {
        match with_progress("asking the members", || ensemble.roll_call(None)) {
            Ok(roll) => return Ok(roll),
            Err(error) => deadline.pause_or_give_up(&transient_reason(&error, ensemble)?, UNCHANGED)?,
        }
    }
}

const UNCHANGED: &str = "Nothing was changed";

/// Warns about voters that are out of sync, and so may still have the old member list. When such a voter returns, it
/// does not know the new server's address. It then rejects the new server, unless that server can authenticate itself.
fn warn_of_lagging_voters(roll: &Roll, new: &Member) {
    let out_of_sync: Vec<ServerId> = roll.view.voters().filter(|id| *id != new.id && !roll.is_in_step(*id)).collect();
    if !out_of_sync.is_empty() {
        errln!(
            "{} may have missed this change, and may therefore refuse connections from server {id}. A member logs \
             each refused address as RK3001. If that address belongs to server {id} ({hosts}), add it to \
             ringkeeper.peerAddresses on that member",
            server_list(&out_of_sync),
            id = new.id,
            hosts = new.hosts().collect::<Vec<_>>().join(" and ")
        );
    }
}

/// Takes reconfig steps until the `wanted` change is complete, and returns the last roll call.
/// A new server that the members do not accept yet is first added as an observer.
fn change(wanted: &Change, force: bool, ensemble: &mut EnsembleClient, mut deadline: Deadline) -> Outcome<Roll> {
    let (mut was_listed, mut has_sent_reconfig, mut grace_since) = (false, false, None);
    let mut has_checked_acl = false;
    loop {
        let why = match with_progress("asking the members", || ensemble.roll_call(wanted.joining.as_ref())) {
            Err(error) => transient_reason(&error, ensemble)?,
            Ok(roll) => {
                was_listed |= wanted.joining.as_ref().is_some_and(|new| roll.view.members.contains_key(&new.id));
                let step = match wanted.next(&roll, was_listed) {
                    NextStep::Unsafe(_) if force => NextStep::Reconfigure(wanted.clone()),
                    step => step,
                };
                let is_catching_up = has_sent_reconfig && !roll.view.voters().all(|id| roll.acknowledges(id));
                let needs_grace = matches!(step, NextStep::AddAsObserver(_) | NextStep::Unsafe(_))
                    || (step == NextStep::Done && is_catching_up);
                grace_since = needs_grace.then(|| grace_since.unwrap_or_else(Instant::now));
                let is_in_grace_period = grace_since.is_some_and(|since| since.elapsed() < GRACE);
                match step {
                    NextStep::Done if is_in_grace_period && !deadline.is_expired() => "a voter is not in sync".into(),
                    NextStep::Done => return Ok(roll),
                    // Check the permission once before the first wait, so that a missing login fails early.
                    NextStep::Wait(why) if has_sent_reconfig || std::mem::replace(&mut has_checked_acl, true) => why,
                    NextStep::Wait(why) => check_permission(ensemble).map(|()| why)?,
                    NextStep::Unsafe(why) if is_in_grace_period || deadline.awaits_quorum() => why,
                    NextStep::AddAsObserver(_) if is_in_grace_period => {
                        "the new server is looking for the leader".into()
                    }
                    NextStep::Unsafe(why) | NextStep::Impossible(why) => {
                        return Err(refused(why));
                    }
                    NextStep::AddAsObserver(step) | NextStep::Reconfigure(step) => {
                        check_leader_keeps_tls_ports(&step, &roll, ensemble)?;
                        (has_sent_reconfig, grace_since) = (true, None);
                        match send_reconfig(&step, wanted, &roll, ensemble) {
                            Ok(()) if !deadline.is_expired() => continue,
                            Ok(()) => "the latest reconfig succeeded, but more may be needed".into(),
                            Err(error) => transient_reason(&error, ensemble)?,
                        }
                    }
                }
            }
        };
        deadline.pause_or_give_up(
            &why,
            if has_sent_reconfig { "`member list` shows the current members" } else { UNCHANGED },
        )?;
    }
}

/// Sends one reconfig. It fails if the configuration has changed since `roll` was taken.
fn send_reconfig(step: &Change, wanted: &Change, roll: &Roll, ensemble: &mut EnsembleClient) -> Result<(), Error> {
    let (joining, leaving) = (step.joining.as_ref().map(Member::to_text), step.leaving.map(|id| id.to_string()));
    let mut request = Reconfig { joining, leaving, members: None, from_version: Some(roll.view.version) };
    // ZooKeeper accepts a line without a client port only in a non-incremental reconfig.
    if let Some(new) = step.joining.as_ref().filter(|new| !has_client_port(new)) {
        let staying = roll.view.members.values().filter(|it| it.id != new.id && Some(it.id) != step.leaving);
        let lines: Vec<String> = staying.chain([new]).map(Member::to_text).collect();
        request = Reconfig { joining: None, leaving: None, members: Some(lines.join(",")), ..request };
    }
    with_progress("changing the members", || ensemble.with_session(|session| session.reconfig(&request).wait()))?;
    step.joining.iter().for_each(|new| errln!("listed {}", new.to_text()));
    match step.leaving {
        Some(id) if step.leaving == wanted.leaving => errln!("took server {id} off the list"),
        // The new server itself was removed, as an intermediate step. It reconnects as a follower, and is then added.
        Some(id) => errln!("server {id} has caught up as an observer, and now joins as a voter"),
        None => {}
    }
    Ok(())
}

/// Returns `Ok` with the message if a retry may help, and `Err` with the message otherwise.
fn transient_reason(error: &Error, ensemble: &EnsembleClient) -> Outcome<String> {
    use ErrorCode::*;
    match error {
        Error::Refused(BadVersion) => Ok("somebody else has changed the members meanwhile".into()),
        Error::Unreachable(_)
        | Error::ConnectionLoss
        | Error::Expired
        | Error::Refused(NewConfigNoQuorum | ReconfigInProgress | ThrottledOp | SessionMoved) => Ok(error.to_string()),
        Error::Refused(NoAuth) => Err(cannot_ask(match ensemble.options.login {
            Some(_) => {
                "this login may not change the members. Check the password, and that the ACL and the access rule of \
                 /zookeeper/config let this user write. For the super user, check that the server has its superDigest"
            }
            None => {
                "an access rule or the ACL of /zookeeper/config does not allow the change; log in with --user \
                 (`ringkeeper help super-user`)"
            }
        })),
        Error::Refused(BadArguments) => Err(CommandError::new(
            "RK6031",
            "the leader refuses: another member already uses an address, or only one voter would be left without \
             standaloneEnabled=false, or the list would get its first TLS port beside a member of Apache ZooKeeper or \
             ringkeeper 0.8. The leader's log says which",
        )),
        _ => Err(cannot_ask(error)),
    }
}

fn cannot_ask(why: impl std::fmt::Display) -> CommandError {
    CommandError::new("RK6030", why)
}

fn refused(why: impl std::fmt::Display) -> CommandError {
    CommandError::new("RK6031", why).about("refused")
}

/// Runs `ringkeeper ok-to-stop`. Fails if stopping is unsafe, or if that cannot be determined.
pub fn ok_to_stop(args: &OkToStopArgs) -> Outcome {
    let [ids, remaining_voters] = wait_until_safe_to_stop(args)?;
    match args.json {
        true => outln!("{}", serde_json::json!({ "ok": true, "stopping": ids, "in_step": remaining_voters })),
        false => outln!("ok to stop {}: a quorum stays in sync ({})", server_list(ids), server_list(remaining_voters)),
    }
    Ok(())
}

/// Returns the members that may stop, and the voters that are in sync without them.
fn wait_until_safe_to_stop(args: &OkToStopArgs) -> Outcome<[Vec<i64>; 2]> {
    let mut ensemble = EnsembleClient::new(args.connect.options().map_err(cannot_ask)?);
    let mut deadline = Deadline::at_most(if args.wait { args.timeout } else { 0 });
    loop {
        let why = match with_progress("asking the members", || ensemble.roll_call(None)) {
            Err(error) => transient_reason(&error, &ensemble)?,
            Ok(roll) => {
                let named = args.ids.iter().copied().map(ServerId);
                let mut ids: Vec<_> =
                    named.chain(ensemble.first_server_id(&roll.view).filter(|_| args.ids.is_empty())).collect();
                let mut seen = BTreeSet::new();
                ids.retain(|id| seen.insert(*id));
                if let Some(id) = ids.iter().find(|id| !args.ids.is_empty() && !roll.view.members.contains_key(id)) {
                    let hint = format!("; --wait takes no value: to limit the wait, use --wait --timeout {id}s");
                    return Err(cannot_ask(format!(
                        "server {id} is not a member{}",
                        if args.wait { &hint } else { "" }
                    )));
                }
                let obstacles = ensemble.obstacles(&roll);
                match obstacles.may_stop(&roll, &ids) {
                    _ if ids.is_empty() => "the first server in --server does not report its id; give its ID".into(),
                    Err(why) => format!("without {}, {}", server_list(&ids), crate::text::sanitize(&why, "")),
                    Ok(()) => {
                        obstacles.undialable.sentences().for_each(|it| errln!("warning: {it}"));
                        let remaining_voters =
                            roll.view.voters().filter(|id| roll.acknowledges(*id) && !ids.contains(id));
                        return Ok([ids.iter().map(|id| id.0).collect(), remaining_voters.map(|id| id.0).collect()]);
                    }
                }
            }
        };
        if !deadline.pause_unless_expired(&why) {
            return Err(CommandError::new("RK6033", why).about("not ok to stop"));
        }
    }
}

/// A bounded wait that prints what it waits for.
struct Deadline {
    began: Instant,
    timeout: Duration,
    printed_at: Option<Instant>,
    /// How long a step waits for a missing quorum before it is refused.
    quorum_wait: Duration,
}

impl Deadline {
    fn at_most(seconds: u32) -> Deadline {
        Deadline {
            began: Instant::now(),
            timeout: Duration::from_secs(seconds.into()),
            printed_at: None,
            quorum_wait: Duration::ZERO,
        }
    }

    fn awaits_quorum(&self) -> bool {
        self.began.elapsed() < self.quorum_wait && !self.is_expired()
    }

    fn is_expired(&self) -> bool {
        self.began.elapsed() >= self.timeout
    }

    /// Pauses before a retry, or fails after the timeout. `state` tells the user what has been changed so far.
    fn pause_or_give_up(&mut self, why: &str, state: &str) -> Outcome {
        let seconds = self.timeout.as_secs();
        let gave_up = || {
            CommandError::new("RK6032", format!("gave up after {seconds} s (--timeout): {why}. {state}"))
                .hint("run the same command again to continue")
        };
        self.pause_unless_expired(why).then_some(()).ok_or_else(gave_up)
    }

    /// Returns false if the time is up. Otherwise pauses, prints `why` every few seconds, and returns true.
    fn pause_unless_expired(&mut self, why: &str) -> bool {
        if self.is_expired() {
            return false;
        }
        if self.printed_at.is_none_or(|printed_at| printed_at.elapsed() >= PROGRESS) {
            errln!("waiting, {} s: {why}", self.began.elapsed().as_secs());
            self.printed_at = Some(Instant::now());
        }
        std::thread::sleep(ROLL_CALL_INTERVAL);
        true
    }
}
