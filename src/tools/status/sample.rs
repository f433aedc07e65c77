//! Scrapes the metrics of every member twice, for `ringkeeper tune`. It finds the members as `status` does.

use std::collections::BTreeMap;
use std::io::Read;
use std::time::{Duration, Instant};

use ringkeeper_client::{Error, Options, at_once};
use ringkeeper_remote::http::{self, Sender, Transfer};
use ringkeeper_sys::layout::OURS;
use ringkeeper_wire::base::PeerAddress;

use crate::ensemble::ask::{self, with_hard_timeout};
use crate::ensemble::observe::{Admin, Server, observe};
use crate::ensemble::roll::{APACHE, release};
use crate::ensemble::{AdminAddress, EnsembleArgs, Identity};
use crate::operate::with_progress;
use crate::text::sanitize;

/// Far more than a server exports.
const SCRAPE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SampleArgs {
    /// Whether --server comes from a flag, a variable or a profile. The parser of profiles sets it.
    #[arg(long, hide = true, default_value_t = false, action = clap::ArgAction::Set)]
    server_is_named: bool,

    #[command(flatten)]
    ensemble: EnsembleArgs,
}

impl SampleArgs {
    /// The options for a session on the one member that is named, with its admin port and what it says there.
    pub(crate) fn one_member(&self) -> Result<(Options, AdminAddress, Identity), String> {
        let ensemble = self.ensemble.open()?;
        let (options, [admin]) = (&ensemble.options, ensemble.ports()) else {
            return Err("a search is for one member; name its admin port with --admin HOST:PORT".to_owned());
        };
        let identity = ensemble.identify(admin).map_err(|why| format!("{why}. {}", crate::OPEN_ADMIN_PORT))?;
        let port = identity.client_port.ok_or_else(|| {
            format!("{admin} names no client port of this kind; for a TLS port, give --trust-store, and otherwise leave it out")
        })?;
        // A named server may be known to its certificate by another name than its admin port is.
        let named = options.servers.iter().filter(|it| self.server_is_named && it.port == port);
        let server = match Vec::from_iter(named)[..] {
            [only] if ensemble.is_guess() || http::is_on_this_host(only) && http::is_on_this_host(&admin.at) => {
                only.clone()
            }
            _ => PeerAddress { port, ..admin.at.clone() },
        };
        Ok((options.at(&server), admin.clone(), identity))
    }
}

pub(crate) struct Sampled {
    /// The id, or the address of a server without one.
    pub name: String,
    /// As in the output of `status`, such as `leader`.
    pub state: String,
    /// `None` if no list of members is known.
    pub is_voter: Option<bool>,
    pub is_apache: bool,
    pub release: Option<String>,
    /// The effective settings that affect latency.
    pub settings: BTreeMap<String, String>,
    /// `dataDir` and `dataLogDir`.
    pub directories: Option<[String; 2]>,
    /// The text of both scrapes, and the time between them.
    pub scrapes: Result<([String; 2], Duration), String>,
}

/// Escapes the characters with which text from a server could end a line, or control a terminal.
pub(crate) fn printable(text: &str) -> String {
    sanitize(text, "").replace('\u{2028}', "\\u{2028}").replace('\u{2029}', "\\u{2029}")
}

/// Fails if the options are wrong, or if no server answers.
pub(crate) fn sample(args: &SampleArgs, duration: Duration) -> Result<Vec<Sampled>, String> {
    let mut ensemble = args.ensemble.open()?;
    ensemble.options.chroot.clear();
    if !args.server_is_named && !ensemble.is_guess() {
        // The default of --server may belong to another ensemble, so get the addresses from the admin ports.
        ensemble.options.servers = client_addresses(&ensemble.options, &ensemble.named)?;
    }
    let (options, observed) = (&ensemble.options, with_progress("asking the members", || observe(&ensemble)));
    let servers = &observed.servers;
    if let Some(errors) = servers.iter().map(why_silent).collect::<Option<Vec<_>>>() {
        return Err(format!("no server answers: {}", printable(&errors.join("; "))));
    }
    let scrape_twice = |server: &Server| {
        let unknown = |why| format!("{why}. If it has another admin port, add that to --admin.");
        let admin = &server.admin.as_ref().map_err(unknown)?.address;
        let (before, began) = (scrape(options, admin)?, Instant::now());
        std::thread::sleep(duration);
        Ok(([before, scrape(options, admin)?], began.elapsed()))
    };
    let directories: Vec<_> = at_once(servers, |it| directories(options, it.admin.as_ref().ok()?));
    let scrapes: Vec<_> = with_progress("measuring", || at_once(servers, scrape_twice));
    let sampled = |((server, directories), scrapes): ((&Server, _), _)| Sampled {
        name: server.name(),
        state: server.state().to_owned(),
        is_voter: observed.roll.as_ref().map(|roll| roll.view.voters().any(|id| Some(id) == server.id)),
        is_apache: server.version().is_some_and(|it| release(it).0 == APACHE),
        release: server.version().map(|it| release(it).1.to_owned()),
        settings: server.identity().map(|it| it.tuning.clone()).unwrap_or_default(),
        directories,
        scrapes,
    };
    Ok(servers.iter().zip(directories).zip(scrapes).map(sampled).collect())
}

/// `None` if either port of the server answers.
fn why_silent(server: &Server) -> Option<String> {
    server.admin.as_ref().err().filter(|_| server.srvr.text.is_empty()).cloned()
}

fn client_addresses(options: &Options, admins: &[AdminAddress]) -> Result<Vec<PeerAddress>, String> {
    let answers: Vec<_> = at_once(admins, |admin| {
        // Without the right kind of client port, any address will do: the admin port then supplies the member list.
        let port =
            Identity::ask(options, admin).map_err(|error| error.to_string())?.client_port.unwrap_or(admin.at.port);
        Ok::<_, String>(PeerAddress { port, ..admin.at.clone() })
    });
    match Vec::from_iter(answers.iter().flatten().cloned()) {
        found if found.is_empty() => {
            let errors = Vec::from_iter(answers.into_iter().filter_map(Result::err)).join("; ");
            Err(format!("no server answers: {}. {}", printable(&errors), crate::OPEN_ADMIN_PORT))
        }
        found => Ok(found),
    }
}

fn directories(options: &Options, admin: &Admin) -> Option<[String; 2]> {
    let answer = ask::get(Sender::Anonymous, options, &admin.address, "/commands/configuration").ok()?;
    let dir = |key: &str| Some(answer[key].as_str()?.strip_suffix(OURS)?.strip_suffix('/')?.to_owned());
    Some([dir("data_dir")?, dir("data_log_dir")?])
}

fn scrape(options: &Options, admin: &AdminAddress) -> Result<String, String> {
    let name = admin.to_string();
    let get = move |options: &Options, _: &PeerAddress| {
        let failed = |error| Error::unreachable(format!("{name} does not answer /metrics: {error}"));
        // Metrics need no login.
        let mut transfer = Transfer::get(Sender::Anonymous, options, &name, "/metrics", options.connect_timeout)?;
        let (status, mut text) = (transfer.head().map_err(failed)?.status, String::new());
        if status != 200 {
            return Err(Error::Protocol(format!("{name} answers /metrics with status {status}")));
        }
        transfer.take(SCRAPE_BYTES_MAX).read_to_string(&mut text).map_err(failed)?;
        Ok(text)
    };
    with_hard_timeout(options, &admin.at, get).map_err(|error| error.to_string())
}
