//! The shell command `quota`, and the quota znodes that it shares with `zkCli.sh`.
//!
//! A quota is two znodes below `/zookeeper/quota`, which the client makes itself. One has the limits. The server keeps the
//! usage in the other.

use std::collections::BTreeMap;
use std::fmt;

use clap::Subcommand;
use ringkeeper_client::{ANY_VERSION, Client, field, pipelined};
use ringkeeper_history::undo::Step;
use ringkeeper_wire::base::OPEN_ACL;
use ringkeeper_wire::base::path::{self, QUOTA};
use ringkeeper_wire::phrases::QUOTAS_ENFORCED;

use super::context::Shell;
use super::failure::Kind;
use super::output::{Cell, note};
use super::server_info::ServerInfo;
use super::walk::{Walk, WalkOptions};
use super::{batch, paths, text, top};
use crate::error::{Explain, Outcome};

pub(super) const LIMITS: &str = "/zookeeper_limits";
pub(super) const USAGE: &str = "/zookeeper_stats";
/// The keys of the soft and the hard limit, for znodes and for bytes. The usage has the keys of the soft limits.
pub(super) const KEYS: [[&str; 2]; 2] = [["count", "countHardLimit"], ["bytes", "byteHardLimit"]];
pub(super) const NO_USAGE: &str = "count=0,bytes=0";

/// The value of a limits or stats znode, such as `count=5,bytes=-1`. A limit of -1 is not set.
pub(super) struct Figures(BTreeMap<String, i64>);

pub(super) enum Malformed<'a> {
    NoValue,
    NoNumber(&'a str),
}

impl Figures {
    pub(super) fn without_limits() -> Figures {
        Figures(KEYS.map(|[_, hard]| (hard.to_owned(), -1)).into())
    }

    pub(super) fn parse(text: &str) -> Result<Figures, Malformed<'_>> {
        let figures = text.split([',', ';']).filter(|pair| !pair.is_empty()).map(|pair| {
            let (key, value) = pair.trim_end_matches('=').split_once('=').ok_or(Malformed::NoValue)?;
            Ok((key.to_owned(), value.parse().map_err(|_| Malformed::NoNumber(value))?))
        });
        figures.collect::<Result<_, _>>().map(Figures)
    }

    pub(super) fn get(&self, key: &str) -> i64 {
        self.0.get(key).copied().unwrap_or(-1)
    }

    pub(super) fn set(&mut self, key: &str, value: i64) {
        self.0.insert(key.to_owned(), value);
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "count={},bytes={}", self.get("count"), self.get("bytes"))?;
        let mut more = self.0.iter().filter(|(key, _)| !["count", "bytes"].contains(&key.as_str())).enumerate();
        // The stray `=` before the first extra field is part of Apache's format.
        more.try_for_each(|(at, (key, value))| write!(f, "{};{key}={value}", if at == 0 { "=" } else { "" }))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Quota {
    /// Show the usage and the limits of each quota
    #[command(visible_alias = "ls")]
    List {
        /// Only the quotas that cover this znode or lie below it
        #[arg(default_value = "/")]
        path: String,
    },
    /// Limit a subtree; limits that are not named stay as they are
    #[command(group = clap::ArgGroup::new("limit").required(true).multiple(true))]
    Set {
        path: String,
        /// The most znodes, including PATH itself
        #[arg(long, group = "limit", value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
        znodes: Option<i32>,
        /// The most bytes of values, like 10M
        #[arg(long, group = "limit", value_name = "SIZE", value_parser = text::parse_size)]
        bytes: Option<u64>,
        /// Set soft limits, which refuse no write
        #[arg(long)]
        soft: bool,
    },
    /// Remove a quota
    #[command(visible_alias = "delete")]
    Rm { path: String },
}

pub(super) fn quota(shell: &Shell, command: &Quota) -> Outcome {
    if !shell.options.chroot.is_empty() {
        return Err(Kind::Usage.because(format!("quotas are kept in {QUOTA}; remove the chroot from --server")));
    }
    match command {
        Quota::List { path } => list(shell, &shell.path(path)?),
        Quota::Set { path, znodes, bytes, soft } => {
            set(shell, &shell.path(path)?, [znodes.map(i64::from), bytes.map(u64::cast_signed)], *soft)
        }
        Quota::Rm { path } => remove(shell, &shell.path(path)?),
    }
}

/// The limited paths above `path`, at it, and below it.
fn limited_around(client: &Client, path: &str) -> Outcome<Vec<String>> {
    let mut limited = Vec::new();
    let above = paths::ancestors(path).map(|it| (it, client.stat(&format!("{QUOTA}{it}{LIMITS}"), false)));
    for (parent, stat) in pipelined(above) {
        limited.extend(stat.found().about(parent)?.map(|_| parent.to_owned()));
    }
    for visit in Walk::new(client, &paths::join(QUOTA, path), WalkOptions::default()) {
        match visit {
            Err(failure) if failure.is(Kind::NoNode) => {}
            visit => limited.extend(visit?.path[QUOTA.len()..].strip_suffix(LIMITS).map(str::to_owned)),
        }
    }
    Ok(limited)
}

fn figures(value: &[u8]) -> Option<Figures> {
    Figures::parse(std::str::from_utf8(value).ok()?).ok()
}

/// A quota. Malformed figures are `None`.
struct Stored {
    path: String,
    limits: Option<Figures>,
    usage: Option<Figures>,
}

fn read_around(client: &Client, path: &str) -> Outcome<Vec<Stored>> {
    let mut quotas = Vec::new();
    let read = |path: String| ([LIMITS, USAGE].map(|leaf| client.get(&format!("{QUOTA}{path}{leaf}"), false)), path);
    for ([limits, usage], path) in pipelined(limited_around(client, path)?.into_iter().map(read)) {
        let Some(limits) = limits.found().about(&path)? else { continue };
        let usage = usage.found().about(&path)?.and_then(|it| figures(it.bytes()));
        quotas.push(Stored { path, limits: figures(limits.bytes()), usage });
    }
    Ok(quotas)
}

/// The path of each quota, and how many znodes and bytes its hard limits still allow.
pub(super) fn room(client: &Client) -> Outcome<Vec<(String, [i64; 2])>> {
    let room = |Stored { path, limits, usage }| {
        let (limits, usage) = (limits?, usage?);
        let left = |[used, hard]: [&str; 2]| match limits.get(hard) {
            ..0 => i64::MAX,
            limit => limit.saturating_sub(usage.get(used)),
        };
        Some((path, KEYS.map(left)))
    };
    Ok(read_around(client, "/")?.into_iter().filter_map(room).collect())
}

fn list(shell: &Shell, path: &str) -> Outcome {
    let mut rows = Vec::new();
    for Stored { path, limits, usage } in read_around(&*shell.client()?, path)? {
        if limits.is_none() {
            note(&format!("The quota of {path} is malformed; `quota set` replaces it."));
        }
        let figure = |of: &Option<Figures>, key| of.as_ref().map(|it| it.get(key)).filter(|figure| *figure >= 0);
        let (mut row, mut fullest) = (vec![Cell::text(path)], None::<f64>);
        for ([soft, hard], cell) in KEYS.into_iter().zip([Cell::Count as fn(i64) -> Cell, Cell::Size]) {
            let [used, hard, soft] = [figure(&usage, soft), figure(&limits, hard), figure(&limits, soft)];
            row.extend([used, hard, soft].map(|figure| figure.map_or(Cell::None, cell)));
            let percent = used.zip(hard.or(soft)).map(|(used, of)| 100.0 * used as f64 / of.max(1) as f64);
            fullest = fullest.into_iter().chain(percent).reduce(f64::max);
        }
        row.push(fullest.map_or(Cell::None, Cell::Fraction));
        rows.push(row);
    }
    let keys = ["path", "znodes", "max_znodes", "soft_znodes", "bytes", "max_bytes", "soft_bytes", "percent_used"];
    shell.out().table(&keys, &rows)
}

/// `wanted` has the limits for znodes and for bytes.
fn set(shell: &Shell, path: &str, wanted: [Option<i64>; 2], is_soft: bool) -> Outcome {
    if path == "/" || paths::within(path::ZOOKEEPER, path).is_some() {
        return Err(Kind::Usage.because(format!("{path} cannot have a quota; name an application's znode")));
    }
    let client = shell.client()?;
    client.stat(path, false).wait().about(path)?;
    if let Some(other) = limited_around(&client, path)?.into_iter().find(|other| other != path) {
        return Err(Kind::Usage.because(format!("{other} has a quota, and quotas cannot be nested")));
    }
    let [limits_path, usage_path] = [LIMITS, USAGE].map(|leaf| format!("{QUOTA}{path}{leaf}"));
    let old = client.get(&limits_path, false).found().about(&limits_path)?;
    let mut limits = old.as_ref().and_then(|it| figures(it.bytes())).unwrap_or_else(Figures::without_limits);
    for ([soft, hard], limit) in KEYS.into_iter().zip(wanted) {
        limit.into_iter().for_each(|limit| limits.set(if is_soft { soft } else { hard }, limit));
    }
    let is_sure = is_soft || check_enforced(shell)?;
    if !shell.may_write([("set-quota", path)])? {
        return Ok(());
    }
    let data = limits.to_string().into_bytes();
    let mut steps = vec![match old {
        Some(old) => Step::Set { path: limits_path.clone(), value: Some(data.into()), version: old.stat.version },
        None => batch::creation(limits_path.clone(), Some(data), OPEN_ACL.to_vec()),
    }];
    if client.stat(&usage_path, false).found().about(&usage_path)?.is_none() {
        steps.push(batch::creation(usage_path, Some(NO_USAGE.into()), OPEN_ACL.to_vec()));
    }
    batch::create_parents(&client, &batch::missing_parents(&client, &limits_path))?;
    batch::apply(&client, &mut steps)?;
    if !is_sure {
        note("Not every voter has told whether it enforces this limit. Each needs enforceQuota=true.");
    }
    list(shell, path)
}

/// Fails if a server is known not to enforce hard limits. The leader enforces them, and any voter may become the
/// leader. Returns whether all voters are known to enforce them.
fn check_enforced(shell: &Shell) -> Outcome<bool> {
    let (mut is_sure, mut has_leader) = (true, false);
    for (server, answer) in ServerInfo::find(shell).ask_all("srvr") {
        let answer = answer.unwrap_or_default();
        has_leader |= matches!(field(&answer, "Mode"), Some("leader" | "standalone"));
        if answer.lines().any(|line| line == QUOTAS_ENFORCED) || field(&answer, "Mode") == Some("observer") {
            continue;
        }
        // Apache does not tell, and neither does 0.8. Delete the second condition after 0.9.
        let product = top::product(&answer);
        if product.starts_with("ringkeeper") && !product.starts_with("ringkeeper 0.8.") {
            let why = format!("{server} would not enforce a hard limit, so nothing was changed");
            return Err(Kind::Other
                .because(why)
                .hint("set enforceQuota=true on every server and send SIGHUP, or add --soft"));
        }
        is_sure = false;
    }
    Ok(is_sure && has_leader)
}

fn remove(shell: &Shell, path: &str) -> Outcome {
    let (client, top) = (shell.client()?, paths::join(QUOTA, path));
    if client.stat(&format!("{top}{LIMITS}"), false).found().about(path)?.is_none() {
        return Err(Kind::NoNode.because(format!("{path} has no quota; `quota list` shows the quotas")));
    }
    if shell.may_write([("remove-quota", path)])? {
        let mut leaves =
            [LIMITS, USAGE].map(|leaf| Step::Delete { path: format!("{top}{leaf}"), version: ANY_VERSION });
        batch::apply(&client, &mut leaves)?;
        // The first parent that another quota needs refuses its deletion.
        let mut parents = std::iter::successors(Some(&*top), |it| path::parent(it)).take_while(|it| *it != QUOTA);
        _ = parents.try_for_each(|parent| client.delete(parent, ANY_VERSION).wait());
    }
    Ok(())
}
