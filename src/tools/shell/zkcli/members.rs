//! zkCli's `config` and `reconfig`.

use std::path::Path;

use ringkeeper_client::{Client, Reconfig, field};
use ringkeeper_wire::base::path;

use super::errors::{OrCliError, Outcome};
use super::print::out;
use super::syntax::Call;
use super::znodes::stat_if_asked;
use crate::shell::installation::read_properties;

pub(super) fn config(client: &Client, call: &Call) -> Outcome {
    let node = client.config(call.has_option("w")).wait().or_cli_error(path::CONFIG)?;
    let text = String::from_utf8_lossy(node.data.as_deref().unwrap_or(b"null"));
    if call.has_option("c") {
        let servers = text.lines().filter(|line| line.starts_with("server."));
        let addresses: Vec<&str> = servers.map(|line| line.split(';').nth(1).unwrap_or_default()).collect();
        out(format!("{} {}", field(&text, "version").unwrap_or_default(), addresses.join(",")));
    } else {
        out(text);
    }
    stat_if_asked(call, &node.stat)
}

pub(super) fn reconfig(client: &Client, call: &Call) -> Outcome {
    const MIXED: &str = "Can't use -file or -members together with -add or -remove (mixing incremental and \
                         non-incremental modes is not allowed)";
    const BOTH: &str = "Can't use -file and -members together (conflicting non-incremental modes)";
    let [joining, leaving, members] = ["add", "remove", "members"].map(|name| call.value(name).map(str::to_lowercase));
    let members = match (joining.is_some() || leaving.is_some(), members, call.value("file")) {
        (false, None, None) => return Err(call.usage()),
        (true, None, None) => None,
        (true, ..) => return Err(MIXED.into()),
        (false, Some(_), Some(_)) => return Err(BOTH.into()),
        (false, Some(members), None) => Some(members),
        (false, None, Some(file)) => {
            let lines = read_properties(Path::new(file)).map_err(|why| format!("Error processing {file}{why}"))?;
            Some(lines.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("\n"))
        }
    };
    let from_version = call.value("v").map(|text| i64::from_str_radix(text, 16)).transpose();
    let from_version = from_version.map_err(|_| "-v must be followed by a long (configuration version)")?;
    let node = client.reconfig(&Reconfig { joining, leaving, members, from_version }).wait().or_cli_error("")?;
    out(format!("Committed new configuration:\n{}", String::from_utf8_lossy(node.bytes())));
    stat_if_asked(call, &node.stat)
}
