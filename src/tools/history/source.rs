//! Where the past comes from: the admin port of a server, or a data directory. Paths are the server's.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use ringkeeper_client::{ConnectArgs, Error, Login, Options, http};
use ringkeeper_history::Query;
use ringkeeper_history::answers::{Changes, Known, Past};
use ringkeeper_history::moment::Moment;
use ringkeeper_wire::base::{PeerAddress, WallMs};
use serde::de::DeserializeOwned;

use super::offline;
use crate::operate::records::utc;
use crate::operate::with_progress;
use crate::shell::args::CommonFlags;
use crate::shell::context::Shell;
use crate::shell::failure::{Failure, Kind, Outcome};
use crate::shell::output::{Format, note};
use crate::{admin_list, with_code};

/// A server gives up on a request before this.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How far the clock of the user's host may lag behind the leader's.
const CLOCK_SLACK_MS: i64 = 5000;

/// The options that `history` and `undo` share.
#[derive(Clone, Debug, Args)]
pub(super) struct Place {
    /// Print JSON, one object a line.
    #[arg(long)]
    json: bool,

    /// Read this data directory, or the one that this zoo.cfg names, and ask no server.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// A server's admin port [default: 8080 on the hosts of --server].
    #[arg(long, env = "RINGKEEPER_ADMIN", value_name = "HOST:PORT", help_heading = "Connection")]
    admin: Option<String>,

    #[command(flatten)]
    connect: ConnectArgs,
}

impl Place {
    pub fn run(&self, yes: bool, dry_run: bool, command: impl FnOnce(&Shell) -> Outcome) -> ExitCode {
        let flags = CommonFlags { output: self.json.then_some(Format::Json), yes, dry_run };
        let options = self.connect.options().map_err(|why| Kind::Usage.because(why));
        let outcome = options.and_then(|options| command(&Shell::with(options, self.admin.clone(), flags)));
        ExitCode::from(outcome.map_or_else(|failure| failure.report_as(flags.output), |()| 0))
    }
}

/// A moment as the user has typed it. One in the future is most often a wrong day or time zone.
pub(crate) fn moment(text: &str) -> Outcome<Moment> {
    let now = ringkeeper_sys::clock::now().wall;
    match Moment::parse(text, now).map_err(|why| Kind::Usage.because(why))? {
        Moment::Time(WallMs(ms)) if ms > now.0 + CLOCK_SLACK_MS => {
            Err(Kind::Usage.because(format!("{text} is in the future: it is {} now", utc(now))))
        }
        moment => Ok(moment),
    }
}

pub(crate) enum Source {
    Server(Box<Options>, String),
    Directory(PathBuf),
}

impl Source {
    pub fn open(shell: &Shell, data_dir: Option<&Path>) -> Outcome<Source> {
        if let Some(directory) = data_dir {
            return Ok(Source::Directory(directory.to_owned()));
        }
        let admin = match &shell.admin {
            Some(list) => admin_list::choose(list, &shell.options).to_owned(),
            None => usual_admin_port(&shell.options)?,
        };
        let connect_timeout = shell.options.connect_timeout.max(ANSWER_TIMEOUT);
        Ok(Source::Server(Box::new(Options { connect_timeout, ..shell.options.clone() }), admin))
    }

    /// Without a moment: the last state that the source has.
    pub fn past(&self, path: &str, at: Option<Moment>, depth: Option<usize>) -> Outcome<Past> {
        let at = at.unwrap_or(Moment::Time(WallMs(i64::MAX)));
        let depth = depth.map(|depth| u32::try_from(depth).unwrap_or(u32::MAX));
        with_progress("reading the history", || match self {
            Source::Directory(directory) => offline::past(directory, path, at, depth).map_err(unreadable),
            Source::Server(options, admin) => {
                let query = [("path", Some(path.to_owned())), ("at", Some(at.to_string())), ("depth", text(depth))];
                get(options, admin, "/api/past", &query)
            }
        })
    }

    pub(super) fn changes(&self, filter: &Query) -> Outcome<Changes> {
        with_progress("reading the history", || match self {
            Source::Directory(directory) => offline::changes(directory, filter).map_err(unreadable),
            Source::Server(options, admin) => {
                let query = [
                    ("path", Some(filter.path.clone())),
                    ("subtree", text(filter.is_subtree.then_some(true))),
                    ("session", text(filter.session)),
                    ("since", text(filter.since)),
                    ("until", text(filter.until)),
                    ("before", text(filter.before)),
                    ("limit", text(Some(filter.limit))),
                ];
                get(options, admin, "/api/history", &query)
            }
        })
    }
}

/// Tells the user what the history does not know.
pub(crate) fn note_caveats(known: &Known) {
    known.caveats.iter().for_each(|caveat| note(caveat));
}

/// `0x1a2b (2026-03-01T03:00:00.000Z)`
pub(crate) fn point(past: &Past) -> String {
    format!("{} ({})", past.zxid, utc(past.time))
}

fn text(value: Option<impl ToString>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn unreadable(why: impl std::fmt::Display) -> Failure {
    Kind::Other.because(with_code(why, "RK8020"))
}

/// The first host that answers at port 8080. A host may run several servers, and an undo must not take the past of
/// another one. Nobody gets the password before that is settled.
fn usual_admin_port(options: &Options) -> Outcome<String> {
    let (anonymous, mut reasons) = (admin_list::probing(options), Vec::new());
    for server in &options.servers {
        let admin = PeerAddress { port: http::ADMIN_PORT, ..server.clone() }.to_string();
        match http::request(&anonymous, &admin, "GET", "/commands/conf") {
            Err(Error::Unreachable(why) | Error::Protocol(why)) => reasons.push(why),
            // The answer does not name the port for TLS.
            Ok(conf) if options.tls.is_none() && conf["client_port"] != server.port => {
                reasons.push(format!("{admin} belongs to a server with another client port"));
            }
            _ => return Ok(admin),
        }
    }
    reasons.dedup();
    Err(no_admin_port(&reasons.join("; ")))
}

fn no_admin_port(why: &str) -> Failure {
    let advice = "the history is at the admin port of a ringkeeper server: name one with --admin, or give --data-dir";
    Kind::Connection.because(format!("{why}; {advice} [RK8020]"))
}

fn get<T: DeserializeOwned>(
    options: &Options,
    admin: &str,
    route: &str,
    query: &[(&str, Option<String>)],
) -> Outcome<T> {
    let pairs = query.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    let target = format!("{route}?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish());
    let login = match &options.login {
        Some(Login::Digest(user)) => Some(format!("digest {}:{}", user.pair().0, user.pair().1)),
        Some(Login::Sasl(user)) => Some(format!("sasl {}:{}", user.pair().0, user.pair().1)),
        Some(Login::Kerberos { .. }) | None => None,
    };
    match http::request_as(login.as_deref(), options, admin, "GET", &target) {
        Ok(answer) => T::deserialize(answer).map_err(|error| unreadable(format!("{admin}{route}: {error}"))),
        Err(Error::Login(why)) => Err(Kind::Denied.because(why)),
        Err(Error::Unreachable(why)) => Err(no_admin_port(&why)),
        Err(Error::Protocol(why)) if why.contains(&target) || why.contains("no such path") => Err(unreadable(format!(
            "{admin} serves no history: it is Apache ZooKeeper or an older ringkeeper; name another member with --admin"
        ))),
        Err(error) => Err(unreadable(error)),
    }
}
