//! `ringkeeper status --bundle`: collects each member's settings, metrics and health into a support bundle.
//!
//! Only the answers listed in this file are included, and none of them contains a znode's value or ACL.
//! Apache's `system_properties` and `initial_configuration` are left out, because they contain passwords.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use ringkeeper_client::{Answer, Options, at_once};
use ringkeeper_config::keys::Key;
use ringkeeper_remote::console::{Health, HealthFinding, Setting};
use ringkeeper_remote::http::{Otherwise, Sender};
use ringkeeper_sys::durable::Draft;
use ringkeeper_wire::base::WallMs;
use serde_json::{Value, json};

use super::verdict::Verdict;
use super::{archive, screen};
use crate::ensemble::ask;
use crate::ensemble::observe::{Observed, Server};
use crate::operate::records::utc;
use crate::text::{plural, sanitize};

const TOP_DIRECTORY: &str = "ringkeeper-status";

/// A file name without extension, its route on the admin port, and the four-letter word to use as a fallback.
type Part = (&'static str, &'static str, Option<&'static str>);

const PARTS: [Part; 6] = [
    ("configuration", "/commands/configuration", Some("conf")),
    ("environment", "/commands/environment", Some("envi")),
    ("metrics", "/commands/monitor", Some("mntr")),
    ("last-hour", "/api/metrics", None),
    ("elections", "/api/ensemble", None),
    ("slow-requests", "/slow", None),
];

/// A name, and the content or why there is none.
type Collected = (String, Result<String, String>);

pub(super) fn check_target(file: &Path) -> Result<(), String> {
    match file.symlink_metadata() {
        _ if file == Path::new("-") => {
            Err("the bundle cannot go to standard output, which shows the status; give --bundle the name of a file"
                .to_owned())
        }
        Ok(_) => Err(format!("{} exists already; give --bundle another name", file.display())),
        Err(_) if file.file_name().is_none() => Err(format!("{} is not the name of a file", file.display())),
        Err(_) => Ok(()),
    }
}

/// Collects the files, and writes the archive to `file`. Returns a message for the operator.
///
/// Addresses in `--server` that match no member get directories too.
pub(super) fn write(file: &Path, options: &Options, observed: &Observed, verdict: &Verdict) -> Result<String, String> {
    let servers = Vec::from_iter(observed.servers.iter().chain(&observed.unmatched_addresses).enumerate());
    let collected: Vec<Vec<Collected>> = at_once(&servers, |(at, server)| {
        // If the member list is unknown (`roll` is `None`), two addresses may belong to the same server. The
        // directories are then numbered by address, so that their names stay unique.
        let id = server.id.filter(|_| observed.roll.is_some());
        let directory = id.map_or_else(|| format!("address-{}", at + 1), |id| format!("server-{id}"));
        collect(options, server).into_iter().map(|(name, content)| (format!("{directory}/{name}"), content)).collect()
    });
    let mut files = vec![
        ("status.txt".to_owned(), screen::text(observed, verdict, false)),
        ("status.json".to_owned(), format!("{:#}\n", screen::json(observed, verdict))),
    ];
    files.extend(observed.roll.iter().map(|roll| ("members.txt".to_owned(), format!("{}\n", roll.view.to_text()))));
    let mut missing = String::new();
    for (name, content) in collected.into_iter().flatten() {
        match content {
            Ok(content) => files.push((name, content)),
            Err(why) => missing += &format!("{name}: {}\n", sanitize(&why, "")),
        }
    }
    let (now, gaps) = (ringkeeper_sys::clock::now().wall, missing.lines().count());
    files.extend([("missing.txt".to_owned(), missing), ("README.txt".to_owned(), readme(now))]);
    files.iter_mut().for_each(|(name, _)| *name = format!("{TOP_DIRECTORY}/{name}"));
    let written = archive::pack(&files, now.0.max(0) as u64 / 1000).and_then(|bytes| {
        let temporary = file.with_added_extension(format!("{}.tmp", std::process::id()));
        Draft::open(file, temporary, File::options().write(true).create_new(true).mode(0o600))?.finish_with(&bytes)
    });
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    let gaps = if gaps == 0 { String::new() } else { format!("; missing.txt in it says why {gaps} more are absent") };
    Ok(format!(
        "{} has {}{gaps}. The bundle contains host names, client addresses and znode paths.",
        file.display(),
        plural(files.len(), "file")
    ))
}

fn readme(now: WallMs) -> String {
    format!(
        "Made by `ringkeeper status --bundle` of ringkeeper {} at {}.\n\n\
         status.txt has the verdict, and missing.txt all that could not be collected.\n\
         There are no values of znodes, no ACLs, passwords or keys, and no logs.\n\
         The files name hosts, directories, certificates, top-level znodes, znodes near a protocol limit,\n\
         and the paths, sessions and clients of slow requests.\n",
        env!("CARGO_PKG_VERSION"),
        utc(now)
    )
}

fn collect(options: &Options, server: &Server) -> Vec<Collected> {
    let srvr = match &server.srvr.answer {
        Answer::Silent(why) if server.srvr.text.is_empty() => Err(why.clone()),
        _ => Ok(server.srvr.text.clone()),
    };
    // Neither port answers. One line in missing.txt then stands for all files of this server.
    if let (Err(why), Err(_)) = (&srvr, &server.admin) {
        return vec![("*".to_owned(), Err(why.clone()))];
    }
    let health = server.admin.as_ref().and_then(|admin| admin.health.as_ref()).map_err(String::clone);
    let mut files = vec![
        ("srvr.txt".to_owned(), srvr),
        ("settings.json".to_owned(), health.clone().map(|it| format!("{:#}\n", settings(it)))),
        ("health.json".to_owned(), health.map(|it| format!("{:#}\n", findings(it)))),
    ];
    files.extend(at_once::<_, _, Vec<_>>(&PARTS, |it| part(options, server, it)));
    files
}

/// Fetches one file from the admin port. If that fails, tries the four-letter word on the client port.
fn part(options: &Options, server: &Server, &(name, target, word): &Part) -> Collected {
    let long_timeout = Options { connect_timeout: options.connect_timeout * 2, ..options.clone() };
    let admin = server.admin.as_ref().map_err(String::clone);
    let why = match admin.and_then(|it| {
        ask::get(Sender::User(Otherwise::Warn), &long_timeout, &it.address, target).map_err(|error| error.to_string())
    }) {
        Ok(answer) if name == "elections" => return (format!("{name}.json"), Ok(format!("{:#}\n", answer[name]))),
        Ok(answer) => return (format!("{name}.json"), Ok(format!("{answer:#}\n"))),
        Err(why) => why,
    };
    let Some((word, address)) = word.zip(server.address.as_ref()).filter(|_| !server.srvr.text.is_empty()) else {
        return (format!("{name}.json"), Err(why));
    };
    let answer = match ask::word(options, address, word) {
        Ok(text) if Answer::of(address, Ok(text.clone())) == Answer::NotServing => {
            Err(format!("{address} has no leader"))
        }
        answer => answer.map_err(|error| error.to_string()),
    };
    (format!("{name}.txt"), answer.map_err(|other| format!("{why}; {other}")))
}

/// Extracts the settings. The server hides secrets itself. This also hides the paths of password files, because people
/// sometimes put the password there by mistake.
fn settings(health: &Health) -> Value {
    let setting = |Setting { key, value, origin, .. }: &Setting| {
        let is_near_secret = ["password", "secret"].iter().any(|word| key.to_ascii_lowercase().contains(word));
        // A setting without an origin has its default value, which is not a secret.
        let is_hidden = (Key::is_secret(key) || is_near_secret) && origin.is_some();
        json!({ "key": key, "value": if is_hidden { "(hidden)" } else { value }, "origin": origin })
    };
    health.settings.iter().map(setting).collect()
}

/// Extracts the health findings. Hides configuration warnings, which may quote a secret under a misspelt key.
fn findings(health: &Health) -> Value {
    let finding = |it: &HealthFinding| {
        let detail = if it.topic == "configuration" { "(hidden)" } else { &it.detail };
        json!({ "level": it.level, "title": it.title, "detail": detail })
    };
    health.findings.iter().map(finding).collect()
}
