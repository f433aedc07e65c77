//! `ringkeeper member set`: removes and adds members until the ensemble matches the given list.
//!
//! With `--if-serving`, the command succeeds without a change if the ensemble is known to be down. A timeout or a DNS
//! failure does not prove that, so it remains an error.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use clap::Args;
use ringkeeper_client::{Answer, Error, Options, at_once};
use ringkeeper_remote::http;
use ringkeeper_remote::roll::Roll;
use ringkeeper_sys::outln;
use ringkeeper_wire::base::{ErrorCode, PeerAddress};
use ringkeeper_zab::Member;

use super::{
    Deadline, GRACE, MemberArgs, UNCHANGED, cannot_ask, change, check_client_port, parse_line, transient_reason,
};
use crate::ensemble::roll::EnsembleClient;
use crate::error::Outcome;
use crate::operate::listing::{self, Form};
use crate::operate::steps::Change;
use crate::operate::{comma_separated, with_progress};

/// How long a step waits for a missing quorum. `set` often runs unattended right after a Kubernetes rollout, when DNS
/// may need up to 30 s to resolve a restarted member again.
const QUORUM_WAIT: Duration = Duration::from_secs(40);

#[derive(Clone, Debug, Args)]
pub(super) struct SetArgs {
    /// The server.N lines, as for `add`. One argument may hold several lines, separated by spaces.
    #[arg(required = true, value_delimiter = ' ', value_parser = parse_line)]
    lines: Vec<Member>,
    /// Remove the other members, and add none.
    #[arg(long)]
    remove_only: bool,
    /// Succeed without a change if every server reports that it is not serving, or refuses the connection.
    #[arg(long)]
    if_serving: bool,
    /// If the login is refused, read the voters from these admin ports, and succeed if their ids are as wanted.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    verify_at: Vec<String>,
    /// For the Helm chart: the number of running pods. Unless pods are being removed, the command does nothing.
    #[arg(long, hide = true, requires = "remove_only", value_parser = parse_pod_count)]
    running_pods: Option<usize>,
}

/// The chart passes the count as `$(NAME)`. Before the first installation that variable does not exist, and Kubernetes
/// passes the text unexpanded. That means that no pods are running.
fn parse_pod_count(text: &str) -> Result<usize, std::num::ParseIntError> {
    if text.starts_with("$(") { Ok(0) } else { text.parse() }
}

pub(super) fn run(wanted: &SetArgs, args: &MemberArgs, ensemble: &mut EnsembleClient) -> Outcome {
    if wanted.running_pods.is_some_and(|count| count <= wanted.lines.len()) {
        outln!("{UNCHANGED}: no pod is being removed");
        return Ok(());
    }
    let mut deadline = Deadline::at_most(args.timeout);
    loop {
        let error = match with_progress("asking the members", || ensemble.roll_call(None)) {
            Ok(roll) => return apply(wanted, roll, args, ensemble),
            Err(error) => error,
        };
        if is_refused_login(&error) {
            return verify_without_login(wanted, &error, &ensemble.options);
        }
        let why = transient_reason(&error, ensemble)?;
        if wanted.if_serving && is_outage(ensemble) {
            outln!("{UNCHANGED}: the ensemble does not serve: {why}");
            return Ok(());
        }
        deadline.pause_or_give_up(&why, UNCHANGED)?;
    }
}

/// First removes the unwanted members, and then adds the missing ones.
///
/// Members that are out of sync are removed first, because they do not help to form a quorum. The leader is removed
/// last.
fn apply(wanted: &SetArgs, mut roll: Roll, args: &MemberArgs, ensemble: &mut EnsembleClient) -> Outcome {
    let SetArgs { lines, remove_only, .. } = wanted;
    let deadline = || Deadline { quorum_wait: QUORUM_WAIT, ..Deadline::at_most(args.timeout) };
    let mut leaving =
        Vec::from_iter(roll.view.members.keys().copied().filter(|id| lines.iter().all(|it| it.id != *id)));
    let mut staying = roll.view.clone();
    staying.members.retain(|id, _| !leaving.contains(id));
    if staying.voters().next().is_none() {
        return Err(super::refused(format!("none of these servers is a voter yet; add one first. {UNCHANGED}")));
    }
    leaving.sort_by_key(|id| (roll.is_in_step(*id), roll.mode(*id) == Some("leader")));
    for id in leaving {
        roll = change(&Change { joining: None, leaving: Some(id) }, false, ensemble, deadline())?;
    }
    for line in lines.iter().filter(|_| !remove_only) {
        let is_listed = |it: &Member| it.observer == line.observer && it.addresses == line.addresses;
        if !roll.view.members.get(&line.id).is_some_and(is_listed) {
            let joining = Some(check_client_port(line.clone(), args, &roll.view, ensemble)?);
            roll = change(&Change { joining, leaving: None }, false, ensemble, deadline())?;
        }
    }
    listing::print(&roll, ensemble, Form::Table);
    Ok(())
}

fn is_refused_login(error: &Error) -> bool {
    matches!(error, Error::Login(_) | Error::Refused(ErrorCode::SessionClosedRequireAuth | ErrorCode::AuthFailed))
}

/// After a refused login, succeeds if no change is needed. An admin port lists the voters without a login.
fn verify_without_login(wanted: &SetArgs, refusal: &Error, options: &Options) -> Outcome {
    let refused = format!("the login is refused: {refusal}");
    let Some(voters) = wanted.verify_at.iter().find_map(|admin| voters_at(admin, options)) else {
        return Err(cannot_ask(refused));
    };
    let ids = BTreeSet::from_iter(wanted.lines.iter().map(|line| line.id.0));
    // The admin port lists no observers, so a wanted observer cannot be verified.
    let has_no_observer = wanted.lines.iter().all(|line| !line.observer);
    let is_as_wanted = if wanted.remove_only { voters.is_subset(&ids) } else { voters == ids && has_no_observer };
    if !is_as_wanted {
        return Err(cannot_ask(format!("the voters are {} and must change, but {refused}", comma_separated(&voters))));
    }
    outln!("{UNCHANGED}: the voters are {} already", comma_separated(&voters));
    Ok(())
}

fn voters_at(admin: &str, options: &Options) -> Option<BTreeSet<i64>> {
    let answer = http::request(options, admin, "GET", "/commands/voting_view").ok()?;
    let voters = answer["current_config"].as_object().filter(|voters| !voters.is_empty())?;
    voters.keys().map(|id| id.parse().ok()).collect()
}

/// Whether all servers are known to be down. A timeout or a DNS failure does not count: this host may be at fault.
fn is_outage(ensemble: &EnsembleClient) -> bool {
    let servers = &ensemble.options.servers;
    let are_down: Vec<bool> =
        at_once(servers, |server| ensemble.answer_at(server) == Answer::NotServing || refuses_connections(server));
    !are_down.contains(&false)
}

fn refuses_connections(server: &PeerAddress) -> bool {
    let Ok(mut addresses) = (server.host.as_str(), server.port).to_socket_addrs() else { return false };
    addresses.all(|address| {
        TcpStream::connect_timeout(&address, GRACE).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    })
}
