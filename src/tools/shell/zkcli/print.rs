//! How zkCli prints stats, dumps and events.

use ringkeeper_client::{Error, Event, State};
use ringkeeper_sys::process::local_time;
use ringkeeper_wire::base::Stat;

pub(super) use crate::shell::installation::{err, out};
use crate::text::hex_and_ascii;

pub(super) fn stat(stat: &Stat) {
    let [ctime, mtime] = [stat.ctime, stat.mtime].map(|time| local_time(time, c"%a %b %d %H:%M:%S %Z %Y"));
    let Stat { czxid, mzxid, pzxid, cversion, version, aversion, ephemeral_owner, data_length, num_children, .. } =
        stat;
    out(format!(
        "cZxid = {czxid}\nctime = {ctime}\nmZxid = {mzxid}\nmtime = {mtime}\npZxid = {pzxid}\ncversion = {cversion}\n\
         dataVersion = {version}\naclVersion = {aversion}\nephemeralOwner = {ephemeral_owner}\n\
         dataLength = {data_length}\nnumChildren = {num_children}"
    ));
}

pub(super) fn hex_dump(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return String::new();
    }
    let (wide, columns) = ("-".repeat(49), (0..16).map(|column| format!("{column:3x}")).collect::<Vec<_>>().concat());
    let rule = format!("+--------+{wide}+----------------+");
    let rows: Vec<_> =
        hex_and_ascii(bytes).map(|(at, hex, ascii)| format!("|{at:08x}| {hex:47} |{ascii:16}|")).collect();
    format!("         +{wide}+\n         |{columns} |\n{rule}\n{}\n{rule}", rows.join("\n"))
}

pub(super) fn event(event: &Event, has_sasl: bool) {
    let states: &[&str] = match event {
        Event::Node { kind, path, zxid } => return watched("SyncConnected", &format!("{kind:?}"), path, zxid.0),
        Event::State(State::Connected) if has_sasl => &["SyncConnected", "SaslAuthenticated"],
        Event::State(State::Connected) => &["SyncConnected"],
        Event::State(State::ReadOnly) => &["ConnectedReadOnly"],
        Event::State(State::Connecting) => &["Disconnected"],
        Event::State(State::Ended(Error::Expired)) => &["Expired"],
        Event::State(State::Ended(_)) => &["AuthFailed"],
    };
    states.iter().for_each(|state| watched(state, "None", "null", -1));
}

pub(super) fn watched(state: &str, kind: &str, path: &str, zxid: i64) {
    out(format!("\nWATCHER::\n\nWatchedEvent state:{state} type:{kind} path:{path} zxid: {zxid}"));
}
