//! zkCli's quota commands. A quota is two znodes below `/zookeeper/quota`, which the client makes itself.

use std::collections::BTreeMap;
use std::fmt;

use ringkeeper_client::{ANY_VERSION, Client, NewNode};
use ringkeeper_wire::base::path::{self, QUOTA};

use super::errors::{CliError, OrCliError, Outcome, check_path};
use super::print::{err, out};
use super::syntax::Call;
use super::znodes::visit;
use crate::shell::paths::{ancestors, join};

const LIMITS: &str = "/zookeeper_limits";
const USAGE: &str = "/zookeeper_stats";

/// The parsed value of a limits or stats znode, such as `count=5,bytes=-1`.
struct QuotaValues(BTreeMap<String, i64>);

impl QuotaValues {
    fn parse(text: &str) -> Outcome<QuotaValues> {
        let mut figures = BTreeMap::new();
        for pair in text.split([',', ';']).filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.trim_end_matches('=').split_once('=').ok_or_else(|| {
                CliError::uncaught_exception(
                    "lang.ArrayIndexOutOfBoundsException",
                    "Index 1 out of bounds for length 1",
                )
            })?;
            let number: i64 = value.parse().map_err(|_| format!("For input string: \"{value}\""))?;
            figures.insert(key.to_owned(), number);
        }
        Ok(QuotaValues(figures))
    }

    fn read(client: &Client, path: &str) -> Outcome<Option<QuotaValues>> {
        let node = client.get(check_path(path)?, false).found().or_cli_error(path)?;
        node.map(|node| QuotaValues::parse(&String::from_utf8_lossy(node.bytes()))).transpose()
    }

    /// The figure for an option letter of `setquota`, or -1 if it is not set.
    fn get(&self, option: &str) -> i64 {
        self.0.get(key(option)).copied().unwrap_or(-1)
    }

    /// Sets the figure for an option letter. Returns all figures, encoded as the znode's new value.
    fn change(&mut self, option: &str, value: i64) -> Option<Vec<u8>> {
        self.0.insert(key(option).to_owned(), value);
        Some(self.to_string().into())
    }
}

impl fmt::Display for QuotaValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "count={},bytes={}", self.get("n"), self.get("b"))?;
        let mut more = self.0.iter().filter(|(key, _)| !["count", "bytes"].contains(&key.as_str())).enumerate();
        // The stray `=` before the first extra field is part of Apache's format.
        more.try_for_each(|(at, (key, value))| write!(f, "{};{key}={value}", if at == 0 { "=" } else { "" }))
    }
}

fn key(option: &str) -> &'static str {
    match option {
        "n" => "count",
        "b" => "bytes",
        "N" => "countHardLimit",
        _ => "byteHardLimit",
    }
}

fn exists(client: &Client, path: &str) -> Outcome<bool> {
    Ok(client.stat(check_path(path)?, false).found().or_cli_error(path)?.is_some())
}

pub(super) fn list(client: &Client, call: &Call) -> Outcome {
    let path = call.argument(0)?;
    err(format!("absolute path is {QUOTA}{path}{LIMITS}"));
    let read = |leaf| QuotaValues::read(client, &format!("{QUOTA}{path}{leaf}"));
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
    let limits = if let Some(mut limits) = QuotaValues::read(client, &limits_path)? {
        client.stat(&usage_path, false).wait().or_cli_error(&usage_path)?;
        client.set(&limits_path, limits.change(option, value), ANY_VERSION).wait().or_cli_error(&limits_path)?;
        limits
    } else {
        for quota_path in ancestors(&limits_path) {
            if !exists(client, quota_path)? {
                create(quota_path, None)?;
            }
        }
        let mut limits = QuotaValues::parse("byteHardLimit=-1;countHardLimit=-1")?;
        create(&limits_path, limits.change(option, value))?;
        create(&usage_path, Some("count=0,bytes=0".into()))?;
        limits
    };
    let Some(usage) = QuotaValues::read(client, &usage_path)? else { return Ok(()) };
    // Warn if a soft or hard limit is already exceeded. A limit of -1 is not set.
    for options in [["n", "N"], ["b", "B"]] {
        let (what, used) = (key(options[0]), usage.get(options[0]));
        if options.iter().any(|option| (0..used).contains(&limits.get(option))) {
            out(format!("[Warning]: the {what} quota you create is less than the existing {what}:{used}"));
        }
    }
    Ok(())
}

/// With an option, clears that one limit. Without one, deletes the quota's znodes, and the parents that become empty.
pub(super) fn delete(client: &Client, call: &Call) -> Outcome {
    let (choice, path) = (call.choice(), call.argument(0)?);
    let limits_path = format!("{QUOTA}{path}{LIMITS}");
    match (QuotaValues::read(client, &limits_path)?, choice) {
        (None, _) => out(format!("Quota does not exist for {path}")),
        (Some(mut limits), Some((option, _))) => {
            client.set(&limits_path, limits.change(option, -1), ANY_VERSION).wait().or_cli_error(&limits_path)?;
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
