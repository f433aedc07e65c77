//! zkCli's quota commands, with Apache's messages. `znodes/quota.rs` describes the znodes.

use ringkeeper_client::{ANY_VERSION, Client, NewNode};
use ringkeeper_wire::base::path::{self, QUOTA};

use super::errors::{CliError, OrCliError, Outcome, check_path};
use super::print::{err, out};
use super::syntax::Call;
use super::znodes::visit;
use crate::znodes::paths::{ancestors, join};
use crate::znodes::quota::{Figures, KEYS, LIMITS, Malformed, NO_USAGE, USAGE};

fn read_figures(client: &Client, path: &str) -> Outcome<Option<Figures>> {
    let Some(node) = client.get(check_path(path)?, false).found().or_cli_error(path)? else { return Ok(None) };
    Figures::parse(&String::from_utf8_lossy(node.bytes())).map(Some).map_err(|why| match why {
        Malformed::NoValue => {
            CliError::uncaught_exception("lang.ArrayIndexOutOfBoundsException", "Index 1 out of bounds for length 1")
        }
        Malformed::NoNumber(value) => format!("For input string: \"{value}\"").into(),
    })
}

/// Sets the limit for an option letter of `setquota`. Returns the znode's new value.
fn change(limits: &mut Figures, option: &str, value: i64) -> Option<Vec<u8>> {
    let [soft, hard] = KEYS[usize::from(option.eq_ignore_ascii_case("b"))];
    limits.set(if matches!(option, "n" | "b") { soft } else { hard }, value);
    Some(limits.to_string().into())
}

fn exists(client: &Client, path: &str) -> Outcome<bool> {
    Ok(client.stat(check_path(path)?, false).found().or_cli_error(path)?.is_some())
}

pub(super) fn list(client: &Client, call: &Call) -> Outcome {
    let path = call.argument(0)?;
    err(format!("absolute path is {QUOTA}{path}{LIMITS}"));
    let read = |leaf| read_figures(client, &format!("{QUOTA}{path}{leaf}"));
    match (read(LIMITS)?, read(USAGE)?) {
        (Some(limits), Some(usage)) => out(format!("Output quota for {path} {limits}\nOutput stat for {path} {usage}")),
        _ => err(format!("quota for {path} does not exist.")),
    }
    Ok(())
}

pub(super) fn set(client: &Client, call: &Call) -> Outcome {
    const MISSING: &str =
        "Missing required option: [-n num soft quota, -b bytes soft quota, -N num hard quota, -B bytes hard quota]";
    let (option, value) = call.choice().ok_or_else(|| CliError::of_options("MissingOption", MISSING))?;
    let (path, is_count) = (call.argument(0)?, option.eq_ignore_ascii_case("n"));
    match if is_count { value.parse::<i32>().map(i64::from) } else { value.parse() } {
        _ if path.starts_with(QUOTA) => err(format!("cannot set a quota under the path: {QUOTA}")),
        Err(_) => err("NumberFormatException happens when parsing the option value"),
        Ok(..=0) if is_count => err("the num quota must be greater than zero"),
        Ok(..0) => err("the bytes quota must be greater than or equal to zero"),
        Ok(value) => {
            check_quota_allowed(client, path)?;
            set_limit(client, path, option, value)?;
        }
    }
    Ok(())
}

/// Fails if `path` does not exist, or if an ancestor or a descendant has a quota. Quotas cannot be nested.
fn check_quota_allowed(client: &Client, path: &str) -> Outcome {
    if !exists(client, path)? {
        return Err(format!("{path} does not exist.").into());
    }
    let (quota_path, mut limited) = (format!("{QUOTA}{path}"), Vec::new());
    if exists(client, &quota_path)? {
        visit(client, &quota_path, false, |found| {
            limited.extend(found[QUOTA.len()..].strip_suffix(LIMITS).map(str::to_owned))
        })?;
    }
    if let Some(child) = limited.iter().find(|child| *child != path) {
        return Err(format!("{path} has a child {child} which has a quota").into());
    }
    for parent in ancestors(path) {
        if exists(client, &format!("{QUOTA}{parent}{LIMITS}"))? {
            return Err(format!("{path} has a parent {parent} which has a quota").into());
        }
    }
    Ok(())
}

fn set_limit(client: &Client, path: &str, option: &str, value: i64) -> Outcome {
    let [limits_path, usage_path] = [LIMITS, USAGE].map(|leaf| format!("{QUOTA}{path}{leaf}"));
    let create =
        |path: &str, data| client.create(NewNode { data, ..NewNode::new(path, b"") }).wait().or_cli_error(path);
    let limits = if let Some(mut limits) = read_figures(client, &limits_path)? {
        client.stat(&usage_path, false).wait().or_cli_error(&usage_path)?;
        client.set(&limits_path, change(&mut limits, option, value), ANY_VERSION).wait().or_cli_error(&limits_path)?;
        limits
    } else {
        for quota_path in ancestors(&limits_path) {
            if !exists(client, quota_path)? {
                create(quota_path, None)?;
            }
        }
        let mut limits = Figures::without_limits();
        create(&limits_path, change(&mut limits, option, value))?;
        create(&usage_path, Some(NO_USAGE.into()))?;
        limits
    };
    let Some(usage) = read_figures(client, &usage_path)? else { return Ok(()) };
    // Warn if a soft or hard limit is already exceeded. A limit of -1 is not set.
    for keys in KEYS {
        let (what, used) = (keys[0], usage.get(keys[0]));
        if keys.iter().any(|key| (0..used).contains(&limits.get(key))) {
            out(format!("[Warning]: the {what} quota you create is less than the existing {what}:{used}"));
        }
    }
    Ok(())
}

/// With an option, clears that one limit. Without one, deletes the quota's znodes, and the parents that become empty.
pub(super) fn delete(client: &Client, call: &Call) -> Outcome {
    let (choice, path) = (call.choice(), call.argument(0)?);
    let limits_path = format!("{QUOTA}{path}{LIMITS}");
    match (read_figures(client, &limits_path)?, choice) {
        (None, _) => out(format!("Quota does not exist for {path}")),
        (Some(mut limits), Some((option, _))) => {
            client.set(&limits_path, change(&mut limits, option, -1), ANY_VERSION).wait().or_cli_error(&limits_path)?;
        }
        (Some(_), None) => {
            let names = |path: &str| client.children(path, false).wait().or_cli_error(path).map(|(names, _)| names);
            let remove = |path: &str| client.delete(path, ANY_VERSION).wait().or_cli_error(path);
            let mut quota_path = path::parent(&limits_path).unwrap_or(QUOTA);
            names(quota_path)?.iter().try_for_each(|name| remove(&join(quota_path, name)))?;
            while quota_path != QUOTA && names(quota_path)?.is_empty() {
                remove(quota_path)?;
                quota_path = path::parent(quota_path).unwrap_or(QUOTA);
            }
        }
    }
    Ok(())
}
