//! The shell command `quota`.

use clap::Subcommand;
use ringkeeper_client::{ANY_VERSION, field};
use ringkeeper_history::undo::Step;
use ringkeeper_wire::base::OPEN_ACL;
use ringkeeper_wire::base::path::{self, QUOTA};
use ringkeeper_wire::phrases::QUOTAS_ENFORCED;

use super::server_info::ServerInfo;
use super::top;
use crate::error::{Explain, Kind, Outcome};
use crate::output::{Cell, note};
use crate::text;
use crate::znodes::context::Context;
use crate::znodes::quota::{Figures, KEYS, LIMITS, NO_USAGE, Stored, USAGE, figures, limited_around, read_around};
use crate::znodes::{batch, paths};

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

pub(super) fn quota(shell: &Context, command: &Quota) -> Outcome {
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

fn list(shell: &Context, path: &str) -> Outcome {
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
fn set(shell: &Context, path: &str, wanted: [Option<i64>; 2], is_soft: bool) -> Outcome {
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
fn check_enforced(shell: &Context) -> Outcome<bool> {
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

fn remove(shell: &Context, path: &str) -> Outcome {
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
