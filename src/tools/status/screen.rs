//! Formats the result of `ringkeeper status`, as a table for people and as JSON.

use anstyle::{AnsiColor, Style};
use ringkeeper_remote::roll::Roll;
use ringkeeper_wire::base::ServerId;
use serde::Serialize;
use serde_json::{Value, json};

use super::backups::Ages;
use super::verdict::{Condition, Level, Verdict};
use crate::ensemble::observe::{Observed, Server};
use crate::ensemble::roll::release;
use crate::table::{self, Field};
use crate::text::sanitize;

#[derive(Serialize)]
struct Row<'a> {
    id: Option<i64>,
    role: Option<&'static str>,
    address: Option<String>,
    admin: Option<String>,
    state: &'a str,
    /// The member is in sync with the leader.
    in_step: Option<bool>,
    /// Stopping this member is safe, by the same checks as in `ringkeeper ok-to-stop`.
    may_stop: Option<bool>,
    zxid: Option<&'a str>,
    behind: Option<i64>,
    znodes: Option<u64>,
    connections: Option<u64>,
    outstanding: Option<u64>,
    latency_ms: Option<f64>,
    round_trip_ms: Option<f64>,
    /// The setting `ringkeeper.leaderPriority`.
    priority: Option<u8>,
    product: Option<&'static str>,
    version: Option<&'a str>,
}

impl Row<'_> {
    fn of<'a>(server: &'a Server, observed: &Observed) -> Row<'a> {
        let roll = observed.roll.as_ref();
        let (member, number) = (server.id.zip(roll), |name| server.srvr.field(name)?.parse().ok());
        let (product, version) = server.version().map(release).unzip();
        Row {
            id: server.id.map(|id| id.0),
            role: member.map(|(id, roll)| if roll.view.is_observer(id) { "observer" } else { "participant" }),
            address: server.address.as_ref().map(ToString::to_string),
            admin: server.admin.as_ref().ok().map(|it| it.address.to_string()),
            state: server.state(),
            in_step: member.map(|(id, roll)| roll.is_in_step(id)),
            may_stop: member.map(|(id, roll)| observed.obstacles(roll).may_stop(roll, &[id]).is_ok()),
            zxid: server.srvr.field("Zxid").or_else(|| server.identity()?.zxid.as_deref()),
            behind: member.and_then(|(id, roll)| roll.behind(id)),
            znodes: number("Node count"),
            connections: number("Connections"),
            outstanding: number("Outstanding"),
            latency_ms: server.srvr.field("Latency min/avg/max").and_then(|it| it.split('/').nth(1)?.parse().ok()),
            round_trip_ms: server.id.and_then(|id| round_trip_ms(observed, id)),
            priority: priority(server),
            product,
            version,
        }
    }

    fn cells(&self) -> [String; 11] {
        fn cell(value: Option<impl ToString>) -> String {
            value.map_or_else(|| "-".to_owned(), |it| sanitize(&it.to_string(), ""))
        }
        let is_idle_observer = self.role == Some("observer") && self.state != "observer";
        [
            cell(self.id),
            cell(self.address.as_ref()),
            cell(Some(self.state)) + if is_idle_observer { " (observer)" } else { "" },
            cell(self.zxid),
            cell(self.behind),
            cell(self.znodes),
            cell(self.connections),
            cell(self.latency_ms.map(|ms| format!("{ms:.1} ms"))),
            cell(self.product.zip(self.version).map(|(product, version)| format!("{product} {version}"))),
            cell(self.round_trip_ms.map(|ms| format!("{ms:.1} ms"))),
            cell(self.priority),
        ]
    }
}

/// The round-trip time between the leader and this member, from the leader's health page.
fn round_trip_ms(observed: &Observed, id: ServerId) -> Option<f64> {
    let mut pages = observed.servers.iter().filter_map(|it| it.admin.as_ref().ok()?.health.as_ref().ok());
    pages.find_map(|page| page.round_trips_ms.get(&id.to_string())?.as_f64())
}

fn priority(server: &Server) -> Option<u8> {
    let settings = &server.admin.as_ref().ok()?.health.as_ref().ok()?.settings;
    settings.iter().find(|it| it.key == "ringkeeper.leaderPriority")?.value.parse().ok()
}

fn rows(observed: &Observed) -> Vec<Row<'_>> {
    observed.servers.iter().chain(&observed.unmatched_addresses).map(|it| Row::of(it, observed)).collect()
}

pub(super) fn json(observed: &Observed, verdict: &Verdict) -> Value {
    let (roll, ages) = (observed.roll.as_ref(), Ages::of(observed));
    json!({
        "condition": verdict.condition.name(),
        "summary": verdict.summary,
        "leader": roll.and_then(Roll::leader).map(|(_, id)| id.0),
        "list_version": roll.filter(|_| !observed.is_list_from_startup).map(|it| format!("{:x}", it.view.version)),
        "ensemble": ages.as_ref().map(|it| &it.ensemble.identity),
        "name": ages.as_ref().map(|it| &it.ensemble.name),
        "backup_age_seconds": ages.as_ref().map(|it| it.backup),
        "followed_backup_age_seconds": ages.as_ref().map(|it| it.followed),
        "history_reach_seconds": ages.as_ref().map(|it| it.history),
        "members": rows(observed),
        "findings": verdict.findings,
    })
}

pub(super) fn text(observed: &Observed, verdict: &Verdict, has_colour: bool) -> String {
    let painted = |colour: AnsiColor, text: &str| {
        let style = if has_colour { colour.on_default().bold() } else { Style::new() };
        format!("{style}{text}{style:#}")
    };
    let colour = match verdict.condition {
        Condition::Good => AnsiColor::Green,
        Condition::Degraded => AnsiColor::Yellow,
        Condition::NoQuorum | Condition::NobodyAnswers => AnsiColor::Red,
    };
    let headline = painted(colour, &verdict.condition.name().to_uppercase());
    let mut text = format!("{headline}: {}\n\n{}", verdict.summary, table(observed));
    text.extend(Ages::of(observed).map(|ages| format!("\n{}\n", sanitize(&ages.line(), ""))));
    text += if verdict.findings.is_empty() { "" } else { "\n" };
    for finding in &verdict.findings {
        let label = match finding.level {
            Level::Problem => painted(AnsiColor::Red, "Problem"),
            Level::Warning => painted(AnsiColor::Yellow, "Warning"),
            Level::Note => "Note   ".to_owned(),
        };
        text += &format!("{label}  {}\n", sanitize(&finding.sentence(), ""));
        if !finding.next.is_empty() {
            text += &format!("         {}\n", sanitize(&finding.next, ""));
        }
    }
    text
}

fn table(observed: &Observed) -> String {
    let head = [
        "ID",
        "ADDRESS",
        "STATE",
        "ZXID",
        "BEHIND",
        "ZNODES",
        "CLIENTS",
        "LATENCY",
        "VERSION",
        "ROUND TRIP",
        "PRIORITY",
    ];
    let has_priorities = observed.servers.iter().filter_map(priority).any(|priority| priority > 0);
    let shown = if has_priorities { head.len() } else { head.len() - 1 };
    let fields = |cells: [String; 11]| Vec::from_iter(cells.into_iter().take(shown).map(Field::from));
    let all =
        Vec::from_iter([head.map(str::to_owned)].into_iter().chain(rows(observed).iter().map(Row::cells)).map(fields));
    table::lines(&all).join("\n") + "\n"
}
