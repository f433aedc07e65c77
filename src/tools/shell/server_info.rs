//! Fetches what the servers know about clients, watches and load, for shell commands such as `who` and `top`.
//!
//! The preferred source is the API of ringkeeper's web console, on an admin port, which covers the whole ensemble.
//! The fallback sends four-letter words to each member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringkeeper_client::{Error, Options, at_once};
use ringkeeper_remote::console::{Client, Clients, HotPath, Load, Missing, RecentActivity, Watcher, Watchers};
use ringkeeper_remote::http;
use ringkeeper_remote::roll::client_address;
use ringkeeper_wire::base::PeerAddress;
use ringkeeper_zab::View;
use serde::de::DeserializeOwned;

use crate::ensemble::{AdminAddress, Ensemble, anonymous_options};
use crate::error::{Kind, Outcome};
use crate::output::note;
use crate::znodes::context::Context;
use crate::znodes::paths::within;

pub(super) struct Partial<T> {
    pub items: Vec<T>,
    /// The reasons why `items` may be incomplete.
    pub warnings: Vec<String>,
}

impl<T> Partial<T> {
    /// A list from the console's API, which may be shorter than `total`.
    fn listed(items: Vec<T>, name: &str, total: usize, missing: &[Missing]) -> Partial<T> {
        let mut warnings = Vec::from_iter(missing.iter().map(|it| format!("member {}: {}", it.member, it.why)));
        warnings.extend((total > items.len()).then(|| format!("the server lists {} of {total} {name}", items.len())));
        Partial { items, warnings }
    }

    /// Prints why the result may be incomplete, and returns the items.
    pub(super) fn report_warnings(self) -> Vec<T> {
        self.warnings.iter().for_each(|gap| note(&format!("Incomplete: {gap}.")));
        self.items
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Znode,
    Subtree,
}

pub(super) struct ServerInfo {
    options: Options,
    /// The members' client addresses.
    members: Vec<PeerAddress>,
    /// The connection options and the address of the admin port, if one was found.
    console: Option<(Options, String)>,
    /// `None` if `--admin` is malformed.
    ensemble: Option<Ensemble>,
}

impl ServerInfo {
    /// Finds the members and an admin port. It uses the shell's session if one can be opened. Otherwise it goes by
    /// `--server` alone, because `top` must work without a quorum.
    pub(super) fn find(shell: &Context) -> ServerInfo {
        let options = Options {
            connect_timeout: shell.options.connect_timeout.min(Duration::from_secs(5)),
            ..shell.options.clone()
        };
        let client = shell.client().ok();
        let server =
            client.as_ref().and_then(|client| client.status().server).unwrap_or_else(|| options.servers[0].clone());
        let config = client.and_then(|client| client.config(false).wait().ok());
        let view = config.and_then(|node| View::parse(&String::from_utf8_lossy(node.bytes())).ok());
        let lines = view.iter().flat_map(|view| view.members.values());
        let listed: BTreeSet<_> =
            lines.map(|member| client_address(member, server.port, options.tls.is_some())).collect();
        // Prefer the addresses in `--server`, unless the ensemble's member list has more.
        let members =
            if listed.len() > options.servers.len() { Vec::from_iter(listed) } else { options.servers.clone() };
        let ensemble = shell.ensemble().ok();
        let console = match &shell.admin {
            Some(list) => {
                let chosen = ensemble.as_ref().and_then(|it| it.choose().ok());
                let admin = chosen.map_or_else(|| list.split(',').take(1).collect(), |it| it.to_string());
                Some((shell.options.clone(), admin))
            }
            None => guess_console(&options, &server),
        };
        ServerInfo { members, options, console, ensemble }
    }

    pub(super) fn has_console(&self) -> bool {
        self.console.is_some()
    }

    /// Asks all members at once.
    pub(super) fn ask_all(&self, word: &str) -> Vec<(PeerAddress, Result<String, Error>)> {
        at_once(&self.members, |member| (member.clone(), ringkeeper_client::ask(&self.options, member, word)))
    }

    /// Parses each member's answer with `read`. Fails if no member gives one.
    pub(super) fn gather<T>(&self, word: &str, read: impl Fn(&PeerAddress, &str) -> Vec<T>) -> Outcome<Partial<T>> {
        let mut found = Partial { items: Vec::new(), warnings: Vec::new() };
        for (member, answer) in self.ask_all(word) {
            match answer {
                // ClickHouse Keeper refuses a word with an empty answer.
                Ok(text) if text.is_empty() => found
                    .warnings
                    .push(format!("{member} sent an empty answer to `{word}`; it may not allow that four-letter word")),
                Ok(text) => found.items.extend(read(&member, &text)),
                Err(error) => found.warnings.push(error.to_string()),
            }
        }
        if found.warnings.len() == self.members.len() {
            Err(Kind::Other.because(found.warnings.remove(0)))
        } else {
            Ok(found)
        }
    }

    /// Fetches each member's metrics from its admin port, for when `mntr` is not allowed. Each item is an admin
    /// address, and the metrics as `mntr` would print them. Only the first port gets the user's login.
    pub(super) fn monitor(&self) -> Option<Partial<(String, String)>> {
        let (options, admin) = self.console.as_ref()?;
        let (first, anonymous) = (AdminAddress::parse(admin).ok()?, anonymous_options(options));
        let ensemble = self.ensemble.as_ref()?;
        let ask = |options, admin: &AdminAddress| {
            let figures = http::request_logged_in(options, &admin.to_string(), "GET", "/commands/monitor").ok()?;
            let lines = figures.as_object()?.iter().map(|(name, value)| format!("zk_{name}\t{value}\n"));
            Some((admin.to_string(), lines.collect()))
        };
        let mut items = vec![ask(options, &first)?];
        let identity = ensemble.identity_at(&first).unwrap_or_default();
        let mut missing = Vec::from_iter(identity.list.iter().flat_map(|it| it.members.keys().copied()));
        missing.retain(|id| Some(*id) != identity.id);
        let others = ensemble.others(&first, Some(identity));
        let answers: Vec<_> = at_once(&others, |(admin, it)| Some((it.id?, ask(&anonymous, admin)?)));
        for (id, figures) in answers.into_iter().flatten() {
            missing.retain(|it| *it != id);
            items.push(figures);
        }
        let warnings =
            missing.iter().map(|id| format!("member {id}: neither `mntr` nor an admin port answers")).collect();
        Some(Partial { items, warnings })
    }

    /// Requests `target` from the console's API.
    fn get<T: DeserializeOwned>(&self, target: &str) -> Outcome<T> {
        let needed = || Kind::Other.because("this needs a ringkeeper server; name its admin port with --admin");
        let (options, admin) = self.console.as_ref().ok_or_else(needed)?;
        Ok(http::parse(admin, http::request_logged_in(options, admin, "GET", target)?)?)
    }

    /// Four-letter words tell neither a client's users nor its bytes.
    pub(super) fn clients(&self) -> Outcome<Partial<Client>> {
        if self.has_console() {
            let Clients { clients, total, missing, .. } = self.get("/api/clients?current=true")?;
            return Ok(Partial::listed(clients, "clients", total, &missing));
        }
        let read =
            |member: &PeerAddress, text: &str| text.lines().filter_map(|line| parse_cons_line(member, line)).collect();
        self.gather("cons", read).map_err(|failure| failure.hint(OR_ADMIN))
    }

    /// Looks up the clients of `sessions`, by session id. Prints a remark if the information is incomplete.
    pub(super) fn clients_of(&self, sessions: &[String]) -> BTreeMap<String, Client> {
        /// The console's client list has a size limit. Up to this many sessions that it lacks are queried individually.
        const SINGLE_LOOKUPS_MAX: usize = 20;
        let all = self
            .clients()
            .map(Partial::report_warnings)
            .inspect_err(|failure| note(&format!("Hosts are unknown: {}.", failure.sentence())));
        let mut known: BTreeMap<_, _> =
            all.unwrap_or_default().into_iter().map(|peer| (peer.session.clone(), peer)).collect();
        for session in sessions.iter().take(SINGLE_LOOKUPS_MAX) {
            if !known.is_empty()
                && !known.contains_key(session)
                && let Ok(mut found) = self.get::<Clients>(&format!("/api/clients?session={session}"))
            {
                known.extend(found.clients.pop().map(|peer| (session.clone(), peer)));
            }
        }
        known
    }

    pub(super) fn watchers(&self, path: &str, scope: Scope) -> Outcome<Partial<Watcher>> {
        let with_subtree = scope == Scope::Subtree;
        let path = self.options.server_path(path);
        if self.has_console() {
            let path: String = form_urlencoded::byte_serialize(path.as_bytes()).collect();
            let found: Watchers =
                self.get(&format!("/api/watchers?path={path}&subtree={with_subtree}&current=true"))?;
            return Ok(Partial::listed(found.watchers, "watchers", found.total, &found.missing));
        }
        let matches_path = |watched: &str| within(&path, watched).is_some_and(|below| with_subtree || below == "/");
        let found = self.gather("wchp", |_, text| parse_wchp(text, matches_path));
        let Partial { items: sessions, mut warnings } = found.map_err(|failure| failure.hint(OR_ADMIN))?;
        warnings.push(
            "watches on children, and recursive watches on ancestors, need a ringkeeper server and --admin".to_owned(),
        );
        let mut known = self.clients_of(&sessions);
        let items = sessions.into_iter().map(|session| {
            let Client { member, host, .. } = known.remove(&session).unwrap_or_default();
            Watcher { session, member, host, ..Watcher::default() }
        });
        Ok(Partial { items: items.collect(), warnings })
    }

    pub(super) fn hot_paths(&self, seconds: Option<u32>) -> Outcome<Partial<HotPath>> {
        let query = seconds.map(|seconds| format!("&seconds={seconds}")).unwrap_or_default();
        let RecentActivity { hot, missing, .. } = self.get(&format!("/api/activity?current=true{query}"))?;
        Ok(Partial::listed(hot, "paths", 0, &missing))
    }
}

const OR_ADMIN: &str = "or name the admin port of a ringkeeper server with --admin";

/// Without `--admin`: guesses the admin port of `server`, and returns it if its API works.
fn guess_console(options: &Options, server: &PeerAddress) -> Option<(Options, String)> {
    let quick = Options { connect_timeout: Duration::from_millis(500), ..options.at(server) };
    let admin = Ensemble::new(quick, None).and_then(|it| it.choose()).ok()?.to_string();
    // A query that matches no session.
    http::request_logged_in(options, &admin, "GET", "/api/clients?session=0x0").ok()?;
    Some((options.clone(), admin))
}

/// Parses a line of `cons`, such as ` /10.0.0.7:41234[1](queued=0,recved=3,sid=0x1,...)`. ClickHouse Keeper omits the
/// slash and the `[1]`, and pads session ids with zeros.
fn parse_cons_line(member: &PeerAddress, line: &str) -> Option<Client> {
    let (address, figures) = line.trim().trim_start_matches('/').strip_suffix(')')?.split_once('(')?;
    let (host, port) = address.rsplit_once(':')?;
    let figures: BTreeMap<&str, &str> = figures.split(',').filter_map(|pair| pair.split_once('=')).collect();
    let figure = |name: &str| figures.get(name).copied().unwrap_or_default();
    Some(Client {
        session: session_id(figure("sid"))?,
        member: Some(member.to_string()),
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.split('[').next()?.parse().ok()?,
        since: figure("est").parse().unwrap_or_default(),
        load: Load {
            received: figure("recved").parse().unwrap_or_default(),
            queued: figure("queued").parse().unwrap_or_default(),
            ..Load::default()
        },
        latency_ms: figure("avglat").parse().unwrap_or_default(),
        last_op: figure("lop").to_owned(),
        ..Client::default()
    })
}

fn session_id(text: &str) -> Option<String> {
    u64::from_str_radix(text.strip_prefix("0x")?, 16).ok().map(|id| format!("{id:#x}"))
}

/// Returns the sessions that watch a path for which `matches_path` holds. `text` is the output of `wchp`: each path,
/// followed by its sessions on indented lines.
fn parse_wchp(text: &str, matches_path: impl Fn(&str) -> bool) -> Vec<String> {
    let (mut sessions, mut path_matches) = (Vec::new(), false);
    for line in text.lines() {
        match line.strip_prefix('\t') {
            Some(session) => sessions.extend(session_id(session).filter(|_| path_matches)),
            None => path_matches = matches_path(line),
        }
    }
    sessions.sort();
    sessions.dedup();
    sessions
}
