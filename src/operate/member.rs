//! `ringkeeper member` and `ringkeeper ok-to-stop`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;

use super::roll::Caller;
use super::steps::{Change, Step};
use super::{PROGRESS, listed, patiently};
use crate::base::{ErrorCode, ServerId};
use crate::client::roll::Roll;
use crate::client::{ConnectArgs, Error, Reconfig};
use crate::zab::Member;

#[derive(Clone, Debug, Args)]
pub struct MemberArgs {
    #[command(subcommand)]
    verb: Verb,

    /// How long a change may take.
    #[arg(long, global = true, default_value_t = 300, value_name = "SECONDS")]
    timeout: u32,

    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum Verb {
    /// Show the members, and which of them are in step with the leader.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Wait until a new server runs and has caught up, then give it its role.
    Add {
        /// For example 'server.4=zk4:2888:3888;2181', or 'server.4=zk4:2888:3888:observer;2181'.
        #[arg(value_parser = parse_line)]
        line: Member,
    },
    /// Take a member out, if the others are a quorum without it.
    Remove {
        /// The N of its line server.N.
        id: i64,
        /// Leave it to the leader to count the quorum; for members whose client ports cannot be reached from here.
        #[arg(long)]
        force: bool,
    },
    /// Wait until a new server has caught up, then put it in the place of a member in one step.
    Replace {
        /// The member that goes.
        id: i64,
        /// The one that comes, as for `add`.
        #[arg(value_parser = parse_line)]
        line: Member,
    },
}

#[derive(Clone, Debug, Args)]
pub struct OkToStopArgs {
    /// The members that would stop together [default: the first one in --server].
    #[arg(value_name = "ID")]
    ids: Vec<i64>,

    /// Wait until the answer is yes.
    #[arg(long)]
    wait: bool,

    /// How long to wait.
    #[arg(long, default_value_t = 300, requires = "wait", value_name = "SECONDS")]
    timeout: u32,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// Between two roll calls.
const PAUSE: Duration = Duration::from_millis(250);
/// Servers have so long to find their leader, before a new one is invited, a change is refused or its result is shown.
const GRACE: Duration = Duration::from_secs(3);

fn parse_line(text: &str) -> Result<Member, String> {
    const FORM: &str = "write 'server.N=HOST:QUORUM_PORT:ELECTION_PORT[:observer];CLIENT_PORT', in quotes";
    if text.contains([',', '\n']) {
        return Err("add one server at a time".into());
    }
    let member = Member::parse(text).map_err(|why| format!("{why}; {FORM}"))?;
    member.client.is_some().then_some(member).ok_or_else(|| format!("the client port is missing; {FORM}"))
}

/// Errors: why the members are not as they are wanted.
pub fn member(args: &MemberArgs) -> Result<(), String> {
    let mut caller = Caller::new(args.connect.options().map_err(cannot_ask)?);
    let (joining, leaving, force) = match args.verb.clone() {
        Verb::List { json } => {
            let roll = patiently("asking the members", || caller.call(None)).map_err(cannot_ask)?;
            if json {
                print_json(&roll, &caller)
            } else {
                print_table(&roll)
            }
            return Ok(());
        }
        Verb::Add { line } => (Some(line), None, false),
        Verb::Remove { id, force } => (None, Some(ServerId(id)), force),
        Verb::Replace { id, line } if id == line.id.0 => {
            return Err("the new server needs another id; or remove the old one first, and then add it [RK6031]".into());
        }
        Verb::Replace { id, line } => (Some(line), Some(ServerId(id)), false),
    };
    let wanted = Change { joining, leaving };
    let roll = change(&wanted, force, &mut caller, Waiting::at_most(args.timeout))?;
    print_table(&roll);
    wanted.joining.iter().for_each(|new| mention_absent(&roll, new));
    leaving.iter().for_each(|id| println!("Server {id} is not a member. Stop it, if it still runs."));
    Ok(())
}

/// A member that has missed a change knows the new server only by a proof, which not every server can give.
fn mention_absent(roll: &Roll, new: &Member) {
    let absent: Vec<ServerId> = roll.view.voters().filter(|id| *id != new.id && !roll.is_in_step(*id)).collect();
    if !absent.is_empty() {
        eprintln!(
            "server {} may have missed this change; if it comes back and refuses server {} (RK3001), add the address of {} to its \
             ringkeeper.peerAddresses",
            listed(&absent),
            new.id,
            new.hosts().collect::<Vec<_>>().join(" and ")
        );
    }
}

fn change(wanted: &Change, force: bool, caller: &mut Caller, mut waiting: Waiting) -> Result<Roll, String> {
    let (mut was_listed, mut has_asked, mut doubt_since) = (false, false, None);
    loop {
        let why = match patiently("asking the members", || caller.call(wanted.joining.as_ref())) {
            Err(error) => passing(&error)?,
            Ok(roll) => {
                was_listed |= wanted.joining.as_ref().is_some_and(|new| roll.view.members.contains_key(&new.id));
                let step = match wanted.next(&roll, was_listed) {
                    Step::Unsafe(_) if force => Step::Make(wanted.clone()),
                    step => step,
                };
                let is_settling = has_asked && !roll.view.voters().all(|id| roll.acknowledges(id));
                let is_doubt = matches!(step, Step::Invite(_) | Step::Unsafe(_)) || (step == Step::Done && is_settling);
                doubt_since = is_doubt.then(|| doubt_since.unwrap_or_else(Instant::now));
                let is_early = doubt_since.is_some_and(|since| since.elapsed() < GRACE);
                match step {
                    Step::Done if is_early && !waiting.is_over() => "a voter is not in step".into(),
                    Step::Done => return Ok(roll),
                    Step::Wait(why) => why,
                    Step::Unsafe(why) if is_early => why,
                    Step::Invite(_) if is_early => "the new server looks for the leader".into(),
                    Step::Unsafe(why) | Step::Impossible(why) => return Err(format!("refused: {why} [RK6031]")),
                    Step::Invite(step) | Step::Make(step) => {
                        (has_asked, doubt_since) = (true, None);
                        match make(&step, &roll, caller) {
                            Ok(()) if !waiting.is_over() => continue,
                            Ok(()) => "the last step was made".into(),
                            Err(error) => passing(&error)?,
                        }
                    }
                }
            }
        };
        if !waiting.goes_on(&why) {
            let state = if has_asked { "`member list` shows how far it came" } else { "Nothing was changed" };
            return Err(format!("the time is over: {why}. {state}; the same command goes on from there [RK6032]"));
        }
    }
}

/// The step is made only if the members are still those of `roll`.
fn make(step: &Change, roll: &Roll, caller: &mut Caller) -> Result<(), Error> {
    let (joining, leaving) = (step.joining.as_ref().map(Member::to_text), step.leaving.map(|id| id.to_string()));
    let request = Reconfig { joining, leaving, members: None, from_version: Some(roll.view.version) };
    patiently("changing the members", || caller.ask(|session| session.reconfig(&request).wait()))?;
    request.joining.iter().for_each(|line| eprintln!("listed {line}"));
    request.leaving.iter().for_each(|id| eprintln!("took server {id} off the list"));
    Ok(())
}

/// The words for an error that may pass by itself. Errors: any other.
fn passing(error: &Error) -> Result<String, String> {
    use ErrorCode::*;
    match error {
        Error::Refused(BadVersion) => Ok("somebody else has changed the members meanwhile".into()),
        Error::Unreachable(_)
        | Error::ConnectionLoss
        | Error::Expired
        | Error::Refused(NewConfigNoQuorum | ReconfigInProgress | ThrottledOp | SessionMoved) => Ok(error.to_string()),
        Error::Refused(NoAuth) => Err(cannot_ask("the ACL of /zookeeper/config does not allow it; log in with --user")),
        Error::Refused(BadArguments) => Err("the leader refuses: an address is another member's, or only one voter \
                                             would be left without standaloneEnabled=false [RK6031]"
            .into()),
        _ => Err(cannot_ask(error)),
    }
}

fn cannot_ask(why: impl std::fmt::Display) -> String {
    format!("{why} [RK6030]")
}

/// Errors: the answer is no, or there is none.
pub fn ok_to_stop(args: &OkToStopArgs) -> Result<(), String> {
    let mut caller = Caller::new(args.connect.options().map_err(cannot_ask)?);
    let mut waiting = Waiting::at_most(if args.wait { args.timeout } else { 0 });
    loop {
        let why = match patiently("asking the members", || caller.call(None)) {
            Err(error) => passing(&error)?,
            Ok(roll) => {
                let named = args.ids.iter().copied().map(ServerId);
                let ids: Vec<_> = named.chain(caller.first(&roll.view).filter(|_| args.ids.is_empty())).collect();
                if let Some(id) = ids.iter().find(|id| !args.ids.is_empty() && !roll.view.members.contains_key(id)) {
                    return Err(cannot_ask(format!("server {id} is not a member")));
                }
                match roll.has_quorum(&roll.view, &ids) {
                    _ if ids.is_empty() => "the first server in --server does not say who it is; give its ID".into(),
                    Err(why) => format!("without server {}, {why}", listed(&ids)),
                    Ok(()) => {
                        let left = roll.view.voters().filter(|id| roll.acknowledges(*id) && !ids.contains(id));
                        println!("ok to stop server {}: {} are in step and a quorum", listed(&ids), listed(left));
                        return Ok(());
                    }
                }
            }
        };
        if !waiting.goes_on(&why) {
            return Err(format!("not ok to stop: {why} [RK6033]"));
        }
    }
}

/// A wait with an end, which says what it waits for.
struct Waiting {
    began: Instant,
    longest: Duration,
    said: Option<Instant>,
}

impl Waiting {
    fn at_most(seconds: u32) -> Waiting {
        Waiting { began: Instant::now(), longest: Duration::from_secs(seconds.into()), said: None }
    }

    fn is_over(&self) -> bool {
        self.began.elapsed() >= self.longest
    }

    fn goes_on(&mut self, why: &str) -> bool {
        if self.is_over() {
            return false;
        }
        if self.said.is_none_or(|said| said.elapsed() >= PROGRESS) {
            eprintln!("waiting, {} s: {why}", self.began.elapsed().as_secs());
            self.said = Some(Instant::now());
        }
        std::thread::sleep(PAUSE);
        true
    }
}

fn print_table(roll: &Roll) {
    let width = roll.view.members.values().map(|member| member.to_text().len()).max().unwrap_or(0);
    for (id, member) in &roll.view.members {
        println!("{:width$}  {:8}  {}", member.to_text(), roll.mode(*id).unwrap_or("-"), roll.state(*id));
    }
    let (all, in_step) = (roll.view.voters().count(), roll.view.voters().filter(|id| roll.acknowledges(*id)).count());
    println!("version {:x}: {in_step} of {all} voters are in step", roll.view.version);
}

fn print_json(roll: &Roll, caller: &Caller) {
    let members = roll.view.members.iter().map(|(id, member)| {
        json!({
            "id": id.0,
            "line": member.to_text(),
            "role": if member.observer { "observer" } else { "participant" },
            "address": caller.addresses.get(id).map(ToString::to_string),
            "mode": roll.mode(*id),
            "zxid": roll.zxid(*id).map(|zxid| zxid.to_string()),
            "in_step": roll.is_in_step(*id),
            "state": roll.state(*id),
        })
    });
    let (version, leader) = (format!("{:x}", roll.view.version), roll.leader().map(|(_, id)| id.0));
    println!("{}", json!({ "version": version, "leader": leader, "members": members.collect::<Vec<_>>() }));
}
