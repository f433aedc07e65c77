//! What the members' answers to `srvr` show to be wrong, and what to do next. `ringkeeper status` and the console's
//! Health page both report these findings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use ringkeeper_client::field;
use ringkeeper_wire::phrases::{
    ACCESS_RULES, LOGIN_PROBLEM, NAMES_UNVERIFIED, NOT_IN_FORCE, REFUSING, SET_ASIDE, SET_ASIDE_ADVICE,
    SNAPSHOT_REFUSED, WOULD_NOT_START,
};
use serde::Serialize;

use crate::roll::{Roll, certificate_problems};
use crate::undialable::Undialable;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Makes the ensemble degraded.
    Problem,
    Warning,
    /// Background, or what could not be seen.
    Note,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub level: Level,
    /// Ids, or addresses where those are not known. Empty if it is about the whole ensemble.
    pub servers: Vec<String>,
    pub what: String,
    pub next: String,
}

/// Verbs in singular and plural. If a finding starts with one, its servers become the subject of the sentence.
const VERBS: [(&str, &str); 5] =
    [("has ", "have "), ("reports", "report"), ("is ", "are "), ("was ", "were "), ("serves ", "serve ")];

impl Finding {
    pub fn sentence(&self) -> String {
        let Finding { servers, what, .. } = self;
        let plural = VERBS.iter().find_map(|(one, many)| Some(format!("{many}{}", what.strip_prefix(one)?)));
        match (&servers[..], plural) {
            ([], _) => what.clone(),
            ([only], Some(_)) => format!("server {only} {what}"),
            ([only], None) => format!("server {only}: {what}"),
            (_, Some(plural)) => format!("{} {plural}", server_list(servers)),
            (_, None) => format!("{}: {what}", server_list(servers)),
        }
    }
}

/// Names servers in a sentence: `server 1`, `servers 1 and 2`, or `servers 1, 2 and 3`.
pub fn server_list(ids: impl IntoIterator<Item = impl Display>) -> String {
    match Vec::from_iter(ids.into_iter().map(|id| id.to_string())).as_slice() {
        [] => "no server".to_owned(),
        [only] => format!("server {only}"),
        [others @ .., last] => format!("servers {} and {last}", others.join(", ")),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    BlockedPorts,
    CertificateTrust,
    HostNames,
    Logins,
    AccessRules,
    Refusals,
    RefusedSnapshot,
    FilesOnDisk,
    SetAside,
}

/// What one server has told.
#[derive(Default)]
pub struct Told<'a> {
    /// Its id, or else its address.
    pub server: String,
    pub srvr: &'a str,
    /// From its admin port. A member without a leader reports these two only there.
    pub certificate_problems: &'a [String],
    pub login_problems: &'a [String],
    /// The reader also gets this server's own Health page, which has the details of its files.
    pub has_health_page: bool,
}

impl Told<'_> {
    fn says(&self, phrase: &str) -> bool {
        self.srvr.lines().any(|line| line == phrase)
    }

    fn lines_after(&self, start: &'static str) -> impl Iterator<Item = &str> {
        self.srvr.lines().filter_map(move |line| line.strip_prefix(start))
    }
}

#[derive(Default)]
struct Findings(Vec<(Subject, Finding)>);

impl Findings {
    /// Identical findings about several servers are merged.
    fn add(&mut self, subject: Subject, level: Level, about: Option<&Told<'_>>, what: impl Into<String>, next: &str) {
        let (what, servers) = (what.into(), Vec::from_iter(about.map(|it| it.server.clone())));
        match self.0.iter_mut().find(|(_, it)| it.what == what && it.next == next) {
            Some((_, same)) => same.servers.extend(servers),
            None => self.0.push((subject, Finding { level, servers, what, next: next.to_owned() })),
        }
    }
}

/// `roll` is `None` if there is no list of members.
pub fn of_members(roll: Option<&Roll>, members: &[Told<'_>]) -> Vec<(Subject, Finding)> {
    let mut found = Findings::default();
    let undialable = roll.map(|roll| Undialable::of(roll, members.iter().map(|it| it.srvr))).unwrap_or_default();
    for what in undialable.sentences() {
        let next = "That voter may fail to lead or rejoin. Check its firewall and its server.N line. More: `ringkeeper help network`";
        found.add(Subject::BlockedPorts, Level::Problem, None, what, next);
    }
    check_certificates(members, &mut found);
    check_access_rules(members, &mut found);
    for member in members {
        check_logins(member, &mut found);
        if member.says(REFUSING) {
            let next = "Run `ringkeeper access refusals` to see who is refused. More: `ringkeeper help access`";
            let what = "the access rules keep refusing clients";
            found.add(Subject::Refusals, Level::Warning, Some(member), what, next);
        }
        if member.says(SNAPSHOT_REFUSED) {
            let next = "Its log names the caller and the cause. More: `ringkeeper help RK5005`";
            let what = "has refused a request for a snapshot, so a backup job may be saving nothing";
            found.add(Subject::RefusedSnapshot, Level::Warning, Some(member), what, next);
        }
        if !member.has_health_page {
            check_files(member, &mut found);
        }
    }
    found.0
}

fn check_certificates(members: &[Told<'_>], found: &mut Findings) {
    let at_admin_ports = members.iter().flat_map(|it| it.certificate_problems).map(String::as_str);
    let problems =
        BTreeSet::from_iter(members.iter().flat_map(|it| certificate_problems(it.srvr)).chain(at_admin_ports));
    // Both members report a rejected certificate, as "server A rejects the certificate of server B (NAME): CAUSE". Only
    // CAUSE differs. Keep the report that sorts last. That is meant to be the one from A, which knows the real cause.
    let mut problems = Vec::from_iter(problems.into_iter().rev());
    problems.dedup_by_key(|it| it.split("): ").next());
    let next = "Restart no member until the key store or trust store is corrected. More: `ringkeeper help tls`";
    while let Some(problem) = problems.pop() {
        let next = if problems.is_empty() { next } else { "" };
        found.add(Subject::CertificateTrust, Level::Problem, None, problem, next);
    }
    for line in members.iter().flat_map(|it| it.srvr.lines()).filter(|it| it.starts_with(NAMES_UNVERIFIED)) {
        let next = "Give that member a certificate for the host in its server.N line. More: `ringkeeper help tls`";
        found.add(Subject::HostNames, Level::Warning, None, line, next);
    }
}

fn check_logins(member: &Told<'_>, found: &mut Findings) {
    let mut problems = Vec::from_iter(member.lines_after(LOGIN_PROBLEM));
    if problems.is_empty() {
        problems.extend(member.login_problems.iter().map(String::as_str));
    }
    for problem in problems {
        let next = "Its log has the cause. Read it before you restart a member. More: `ringkeeper help kerberos`";
        found.add(Subject::Logins, Level::Problem, Some(member), format!("reports: {problem}"), next);
    }
}

fn check_files(member: &Told<'_>, found: &mut Findings) {
    if member.says(NOT_IN_FORCE) {
        let result = if member.says(WOULD_NOT_START) { ", and it would not start again" } else { "" };
        let what = format!("its files on disk are not the configuration in force{result}");
        let next =
            "Run `ringkeeper check-config` on its zoo.cfg. More: `ringkeeper help RingkeeperConfigurationNotInForce`";
        found.add(Subject::FilesOnDisk, Level::Warning, Some(member), what, next);
    }
    for names in member.lines_after(SET_ASIDE) {
        let next = format!("{SET_ASIDE_ADVICE} More: `ringkeeper help RK2008`");
        found.add(Subject::SetAside, Level::Warning, Some(member), format!("has set old data aside: {names}"), &next);
    }
}

/// Each member enforces its own rules, so a client gets what the most permissive member allows.
fn check_access_rules(members: &[Told<'_>], found: &mut Findings) {
    let [mut modes, mut fingerprints] = [const { BTreeMap::<&str, Vec<&str>>::new() }; 2];
    let mut without_rules = Vec::new();
    // A member that does not serve does not report its rules.
    for member in members.iter().filter(|it| field(it.srvr, "Mode").is_some()) {
        match member.lines_after(ACCESS_RULES).find_map(|rest| rest.split_once(' ')) {
            Some((mode, fingerprint)) => {
                modes.entry(mode).or_default().push(&member.server);
                fingerprints.entry(fingerprint).or_default().push(&member.server);
            }
            None => without_rules.push(member),
        }
    }
    for member in without_rules.into_iter().filter(|_| !modes.is_empty()) {
        let next = match field(member.srvr, "Zookeeper version").is_some_and(|it| !it.contains("ringkeeper-")) {
            true => "Apache ZooKeeper enforces no access rules. Replace it, or keep clients away from it.",
            false => "Set ringkeeper.accessFile there.",
        };
        let what = "has no access rules, although other members have them";
        found.add(Subject::AccessRules, Level::Warning, Some(member), what, next);
    }
    if modes.keys().eq([&"report"]) {
        let what = "the access rules are in report mode, so they refuse nothing";
        let next = "`ringkeeper access refusals` shows what they would refuse.";
        found.add(Subject::AccessRules, Level::Note, None, what, next);
    }
    for (what, groups, next) in [
        ("rules", fingerprints, "Give all members the same access file, send them SIGHUP, and check their logs."),
        ("modes", modes, "Give all members the same ringkeeper.accessMode, and send them SIGHUP."),
    ] {
        let each = Vec::from_iter(groups.iter().map(|(value, names)| format!("{value} on {}", server_list(names))));
        if each.len() > 1 {
            let what = format!("the access {what} differ: {}", each.join("; "));
            found.add(Subject::AccessRules, Level::Warning, None, what, next);
        }
    }
}
