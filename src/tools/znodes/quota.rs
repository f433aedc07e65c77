//! The znodes of a quota.
//!
//! A quota is two znodes below `/zookeeper/quota`, which the client makes itself. One has the limits. The server keeps the
//! usage in the other.

use std::collections::BTreeMap;
use std::fmt;

use ringkeeper_client::{Client, pipelined};
use ringkeeper_wire::base::path::QUOTA;

use super::paths;
use super::walk::{Walk, WalkOptions};
use crate::error::{Explain, Kind, Outcome};

pub(crate) const LIMITS: &str = "/zookeeper_limits";
pub(crate) const USAGE: &str = "/zookeeper_stats";
/// The keys of the soft and the hard limit, for znodes and for bytes. The usage has the keys of the soft limits.
pub(crate) const KEYS: [[&str; 2]; 2] = [["count", "countHardLimit"], ["bytes", "byteHardLimit"]];
pub(crate) const NO_USAGE: &str = "count=0,bytes=0";

/// The value of a limits or stats znode, such as `count=5,bytes=-1`. A limit of -1 is not set.
pub(crate) struct Figures(BTreeMap<String, i64>);

pub(crate) enum Malformed<'a> {
    NoValue,
    NoNumber(&'a str),
}

impl Figures {
    pub(crate) fn without_limits() -> Figures {
        Figures(KEYS.map(|[_, hard]| (hard.to_owned(), -1)).into())
    }

    pub(crate) fn parse(text: &str) -> Result<Figures, Malformed<'_>> {
        let figures = text.split([',', ';']).filter(|pair| !pair.is_empty()).map(|pair| {
            let (key, value) = pair.trim_end_matches('=').split_once('=').ok_or(Malformed::NoValue)?;
            Ok((key.to_owned(), value.parse().map_err(|_| Malformed::NoNumber(value))?))
        });
        figures.collect::<Result<_, _>>().map(Figures)
    }

    pub(crate) fn get(&self, key: &str) -> i64 {
        self.0.get(key).copied().unwrap_or(-1)
    }

    pub(crate) fn set(&mut self, key: &str, value: i64) {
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

/// The limited paths above `path`, at it, and below it.
pub(crate) fn limited_around(client: &Client, path: &str) -> Outcome<Vec<String>> {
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

pub(crate) fn figures(value: &[u8]) -> Option<Figures> {
    Figures::parse(std::str::from_utf8(value).ok()?).ok()
}

/// A quota. Malformed figures are `None`.
pub(crate) struct Stored {
    pub path: String,
    pub limits: Option<Figures>,
    pub usage: Option<Figures>,
}

pub(crate) fn read_around(client: &Client, path: &str) -> Outcome<Vec<Stored>> {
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
pub(crate) fn room(client: &Client) -> Outcome<Vec<(String, [i64; 2])>> {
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
