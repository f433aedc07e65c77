//! Queries the server on this host's client port, whether Apache ZooKeeper or ringkeeper.
//! `adopt` uses this to confirm that a server has taken over from the previous one.

use std::time::{Duration, Instant};

use clap::{Args, FromArgMatches};
use ringkeeper_client::Answer;
use ringkeeper_client::{Client, Error, Options};
use ringkeeper_config::Config;
use ringkeeper_remote::ConnectArgs;
use ringkeeper_sys::outln;
use ringkeeper_wire::base::{ErrorCode, Zxid};

use super::installation::client_port;
use super::process::Process;
use super::version::Version;
use crate::health::{client_with_server_stores, local_address};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a process to appear, and for a member to find a quorum that may not exist.
const GRACE_PERIOD: Duration = Duration::from_secs(15);
/// How long a server may take to read its data and to synchronize.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// Whether a member that has just been started can be expected to find a leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quorum {
    /// The other members are running, so it is a failure if no leader is found.
    Exists,
    /// The other members may be stopped. The operator may start them only after this step, so it must not wait for
    /// them.
    MayBeMissing,
}

pub(super) struct ClientPort<'a> {
    config: &'a Config,
    options: Options,
}

/// Polls `condition` for at most `limit`, and returns whether it became true.
pub(super) fn poll_until(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let started_at = Instant::now();
    while !condition() {
        if started_at.elapsed() > limit {
            return false;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    true
}

/// The connection options from the operator's environment variables.
fn options_from_environment(server: &str) -> Option<Options> {
    let matches =
        ConnectArgs::augment_args(clap::Command::new("")).try_get_matches_from(["", "--server", server]).ok()?;
    ConnectArgs::from_arg_matches(&matches).ok()?.options().ok()
}

impl ClientPort<'_> {
    /// If the server has only a TLS port, this command connects to `member` with the operator's key store and trust
    /// store. If the operator has set none, this command uses the server's own stores.
    pub(super) fn new<'a>(config: &'a Config, member: &str) -> Result<ClientPort<'a>, String> {
        let port = client_port(config).ok_or("the server has no client port")?;
        let mut options = Options::new(&local_address(port).to_string())?;
        if config.client.client_addr.is_none() {
            match options_from_environment(member).filter(|it| it.tls.is_some()) {
                Some(from_environment) => options = from_environment,
                None => options.tls = client_with_server_stores(&config.client.secure.tls).ok(),
            }
        }
        Ok(ClientPort { config, options: Options { login: None, connect_timeout: CONNECT_TIMEOUT, ..options } })
    }

    pub(super) fn ask(&self) -> Answer {
        let server = &self.options.servers[0];
        Answer::of(server, ringkeeper_client::ask(&self.options, server, "srvr"))
    }

    /// A member without a leader does not report its version.
    pub(super) fn version(&self) -> Option<Version> {
        let text = ringkeeper_client::ask(&self.options, &self.options.servers[0], "srvr").ok()?;
        Version::parse(ringkeeper_client::field(&text, "Zookeeper version")?)
    }

    /// Whether the server refuses an anonymous client. `None` if three attempts give no clear answer.
    pub(super) fn requires_login(&self) -> Option<bool> {
        (0..3).find_map(|_| {
            match Client::connect_in_order(&self.options).and_then(|client| client.stat("/", false).wait()) {
                Err(Error::Login(_) | Error::Refused(ErrorCode::SessionClosedRequireAuth)) => Some(true),
                Ok(_) | Err(Error::Refused(_)) => Some(false),
                Err(_) => None,
            }
        })
    }

    /// Waits until the process that `find` returns has the client port, and serves at `zxid` or later. Returns its mode.
    /// Returns `None`, after printing the reason, if the server runs but cannot be confirmed to serve.
    pub(super) fn await_serving(
        &self,
        find: impl Fn() -> Option<Process>,
        zxid: Option<Zxid>,
        quorum: Quorum,
    ) -> Result<Option<String>, String> {
        poll_until(GRACE_PERIOD, || find().is_some());
        let process = find().ok_or("its process does not run")?;
        let has_port = || client_port(self.config).and_then(Process::listening_on) == Some(process);
        if !poll_until(START_TIMEOUT, || process.has_exited() || has_port()) {
            return Err("its process does not listen on the client port".to_owned());
        }
        let started_at = Instant::now();
        let mut answer = Answer::NotServing;
        let may_lack_quorum = quorum == Quorum::MayBeMissing && self.config.ensemble.is_some();
        // A TLS-only server may reject this command's certificate, and then never answers. If `zxid` is `None`, the
        // previous server did not answer this command either. In that case, a missing answer is not a failure.
        let may_reject_query = self.config.client.client_addr.is_none() && zxid.is_none();
        let is_decided = poll_until(START_TIMEOUT, || {
            answer = self.ask();
            process.has_exited()
                || match &answer {
                    // A zxid with counter 0 only marks a new epoch, so the new server need not reach it.
                    Answer::Serving { zxid: current_zxid, .. } => {
                        zxid.is_none_or(|it| *current_zxid >= it || it.counter() == 0)
                    }
                    Answer::NotServing => may_lack_quorum && started_at.elapsed() > GRACE_PERIOD,
                    Answer::Silent(_) => may_reject_query && started_at.elapsed() > GRACE_PERIOD,
                }
        });
        let why = match answer {
            _ if process.has_exited() => return Err("its process has ended".to_owned()),
            Answer::Serving { mode, .. } if is_decided => return Ok(Some(mode)),
            Answer::Serving { zxid, .. } => format!("it stays at zxid {zxid}, behind the server that it replaces"),
            Answer::NotServing => "it has no leader yet".to_owned(),
            Answer::Silent(why) => why,
        };
        if !is_decided {
            return Err(why);
        }
        outln!("The server runs, but may not be serving: {why}. Repeat this step to check again.");
        Ok(None)
    }
}
