//! Implements the commands of Apache's AdminServer: their table, authorization and dispatch (parity 8).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::{Body, to_bytes};
use axum::extract::{Query, Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use bytes::Bytes;
use ringkeeper_config::keys::{self, Origin};
use ringkeeper_machines::admin::fields;
use ringkeeper_machines::replica::EndAt;
use ringkeeper_remote::codes::Code;
use ringkeeper_state::access::Action;
use ringkeeper_state::mail::{Outcome, Report, SurveyKind};
use ringkeeper_state::snapshot;
use ringkeeper_wire::base::limits;
use serde_json::{Value, json};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::access::{ALL_ACTIONS, Recording};
use super::visibility::prefix;
use super::{Control, Failure, backup, bad_request, jackson, unavailable};

type PathFilter<'a> = dyn Fn(&str) -> bool + 'a;

/// One AdminServer command, served at `/commands/NAME` by default.
pub struct Command {
    /// The primary name, which appears in responses, followed by the aliases.
    pub names: &'static [&'static str],
    pub method: &'static str,
    /// If true, the command fails while the server is not serving, for example without a leader.
    pub needs_serving: bool,
    handler: Handler,
    pub help: &'static str,
}

enum Handler {
    /// Makes a survey, and converts its report to the fields of the answer.
    Show(SurveyKind, fn(&Report) -> Value),
    /// Like `Show`, for an answer that grows with the number of clients.
    List(SurveyKind, fn(&Report) -> Value),
    /// Like `List`, for an answer with paths. The function leaves out those that its second argument refuses.
    Paths(SurveyKind, fn(&Report, &PathFilter<'_>) -> Value),
    InitialConfiguration,
    LastSnapshot,
    Restore,
    SetTraceMask,
    Shed,
    Snapshot,
    SystemProperties,
}

const fn get(names: &'static [&'static str], handler: Handler, help: &'static str) -> Command {
    Command { names, method: "GET", needs_serving: true, handler, help }
}

const fn get_even_if_not_serving(names: &'static [&'static str], handler: Handler, help: &'static str) -> Command {
    Command { needs_serving: false, ..get(names, handler, help) }
}

const fn post(names: &'static [&'static str], handler: Handler, help: &'static str) -> Command {
    Command { method: "POST", ..get(names, handler, help) }
}

use Handler::{List, Paths, Show};
use SurveyKind::Host;

/// Every command, by name.
#[rustfmt::skip]
pub static COMMANDS: &[Command] = &[
    get(&["configuration", "conf", "config"], Show(Host, fields::configuration), "ports, directories and timeouts"),
    get(&["connection_stat_reset", "crst"], Show(SurveyKind::ResetConnections { secure: false }, fields::nothing), "clears the counters of the connections at clientPort"),
    get(&["connections", "cons"], List(SurveyKind::AllConnections, fields::connections), "every connection, with its session and counters"),
    get(&["dirs"], Show(Host, fields::dirs), "disk usage of snapshots and journal, in bytes"),
    get(&["dump"], Paths(SurveyKind::Dump, fields::dump), "sessions by expiry time, and ephemeral znodes by session"),
    get_even_if_not_serving(&["environment", "env", "envi"], Show(Host, fields::environment), "version, host, user and memory"),
    get_even_if_not_serving(&["get_trace_mask", "gtmk"], Show(Host, fields::trace_mask), "the trace mask"),
    get(&["hash"], Show(Host, fields::hash), "recent digests of the tree, one per 128 zxids"),
    get(&["initial_configuration", "icfg"], Handler::InitialConfiguration, "zoo.cfg as read at startup, without secrets and comments"),
    get(&["is_read_only", "isro"], Show(Host, fields::is_read_only), "whether the server is in read-only mode"),
    get(&["last_snapshot", "lsnp"], Handler::LastSnapshot, "zxid and time of the newest snapshot on disk"),
    get(&["leader", "lead"], Show(Host, fields::leader), "id and host of the leader"),
    get_even_if_not_serving(&["monitor", "mntr"], Show(SurveyKind::Metrics, fields::monitor), "the metrics of the four-letter word mntr"),
    get(&["observer_connection_stat_reset", "orst"], Show(SurveyKind::Observers { reset: true }, fields::nothing), "clears the counters of the observers' connections"),
    get(&["observers", "obsr"], Show(SurveyKind::Observers { reset: false }, fields::observers), "the observers that replicate from this server"),
    post(&["restore", "rest"], Handler::Restore, "replaces all data with the snapshot in the request body; needs an operator"),
    get(&["ruok"], Show(Host, fields::nothing), "reports no error if the server is serving"),
    get(&["server_stats", "srvr"], Show(SurveyKind::Totals, fields::server_stats), "role, zxid, latencies and counts"),
    get_even_if_not_serving(&["set_trace_mask", "stmk"], Handler::SetTraceMask, "sets the trace mask to ?traceMask=N; has no effect on logging"),
    post(&["shed_connections", "shed"], Handler::Shed, "closes N % of the client connections; the body is {\"percentage\": N}; needs an operator"),
    get(&["snapshot", "snap"], Handler::Snapshot, "writes a snapshot and sends it; ?streaming=false only writes, ?onDisk=false only sends; needs an operator"),
    get(&["stat_reset", "srst"], Show(SurveyKind::ResetServer, fields::nothing), "clears latencies, counters and summaries"),
    get(&["stats", "stat"], List(SurveyKind::AllConnections, fields::stats), "server_stats, and every connection in brief"),
    get_even_if_not_serving(&["system_properties", "sysp"], Handler::SystemProperties, "the settings that are system properties in Java, as read at startup and without secrets"),
    get(&["voting_view"], Show(Host, fields::voting_view), "the voters and their addresses"),
    get(&["watch_summary", "wchs"], List(SurveyKind::WatchSummary, fields::watch_summary), "counts of data watches, watched paths and watching connections"),
    get(&["watches", "wchc"], Paths(SurveyKind::Watches, fields::watches), "watched paths by session"),
    get(&["watches_by_path", "wchp"], Paths(SurveyKind::Watches, fields::watches_by_path), "watching sessions by path"),
    get_even_if_not_serving(&["zabstate"], Show(Host, fields::zab_state), "the current Zab phase, and whether the server votes"),
];

fn named(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.names.contains(&name))
}

/// Whether this is the path of the command `snapshot`.
pub(crate) fn is_snapshot(path: &str, control: &Control) -> bool {
    let name = path.strip_prefix(&control.config.http.command_url).and_then(|rest| rest.strip_prefix('/'));
    name.and_then(named).is_some_and(|command| matches!(command.handler, Handler::Snapshot))
}

/// Handles every request to the admin port that matches no route. Like Apache, answers most errors with status 200
/// (parity AD-08).
pub(crate) async fn serve(State(control): State<Control>, request: Request) -> Response {
    let (request, body) = request.into_parts();
    let (root, uri) = (&control.config.http.command_url, request.uri.clone());
    let name = match uri.path().strip_prefix(root) {
        Some("" | "/") => return index(root),
        Some(rest) if rest.starts_with('/') => &rest[1..],
        _ => {
            return Failure::new(StatusCode::NOT_FOUND, format!("no such path; {root}/ lists the commands"))
                .with_code(Code::NoSuchRoute)
                .into_response();
        }
    };
    let Some(command) = named(name) else {
        return failed(
            name,
            Failure::new(StatusCode::OK, format!("Unknown command: {name}")).with_code(Code::UnknownCommand),
        );
    };
    if request.method != command.method && (&request.method, command.method) != (&Method::HEAD, "GET") {
        let failure = Failure::new(StatusCode::METHOD_NOT_ALLOWED, format!("The command takes {}", command.method));
        return ([(header::ALLOW, command.method)], failed(name, failure)).into_response();
    }
    let answer = match authorize(command, &request, &control).await {
        Ok(()) => run(command, &request, body, &control).await.map_err(|failure| failed(command.names[0], failure)),
        Err(failure) => Err(failed(name, failure)),
    };
    if matches!(command.handler, Handler::Restore | Handler::Snapshot) {
        control
            .audit(&request, command.names[0], if answer.is_ok() { Outcome::Success } else { Outcome::Failure })
            .await;
    }
    answer.into_response()
}

fn index(root: &str) -> Response {
    let link = |command: &Command| format!("<a href=\"{root}/{0}\">{0}</a>\n<br/>\n", command.names[0]);
    Html(COMMANDS.iter().map(link).collect::<String>()).into_response()
}

pub(crate) fn reject_cross_site(request: &Parts) -> Result<(), Failure> {
    if request.headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site") {
        return Err(Failure::new(StatusCode::FORBIDDEN, "A page of another site may not call commands"));
    }
    Ok(())
}

async fn authorize(command: &Command, request: &Parts, control: &Control) -> Result<(), Failure> {
    // Some commands reset counters on a GET, and any web page can make a browser send a GET.
    reject_cross_site(request)?;
    if command.needs_serving && !control.machines.replica(|replica, _, _| replica.is_serving()).await? {
        return Err(Failure::new(StatusCode::OK, "This ZooKeeper instance is not currently serving requests"));
    }
    let actions_everywhere = match command.handler {
        Handler::Restore => ALL_ACTIONS,
        Handler::Snapshot => &[Action::Read],
        Handler::Shed => &[],
        _ => return Ok(()),
    };
    control.require_operator(request, actions_everywhere, Recording::On).await.map(drop)
}

async fn run(command: &Command, request: &Parts, body: Body, control: &Control) -> Result<Response, Failure> {
    let name = command.names[0];
    let fields = match command.handler {
        Show(kind, fields) => fields(&*control.machines.survey(kind).await?),
        List(kind, fields) => {
            let (report, permit) = survey_for_list(kind, control).await?;
            return Ok(list(name, move || fields(&report), permit).await);
        }
        Paths(kind, fields) => {
            let access = control.require_data_access(request).await?;
            let (report, permit) = survey_for_list(kind, control).await?;
            let listed = report.clone();
            let prefixes = super::aside(move || {
                let prefixes = BTreeSet::from_iter(fields::listed_paths(&listed).map(prefix));
                prefixes.into_iter().map(str::to_owned).collect()
            });
            let visibility = control.visibility(&access, prefixes.await).await?;
            return Ok(list(name, move || fields(&report, &|path| visibility.shows(path)), permit).await);
        }
        Handler::InitialConfiguration => json!({ "initial_configuration": control.config.text_without_secrets() }),
        Handler::LastSnapshot => last_snapshot(control).await?,
        Handler::Restore => {
            let end_at = EndAt::now_if(parameter(request, "now").is_some_and(|it| it.eq_ignore_ascii_case("true")));
            json!({ "last_zxid": backup::restore(request, body, end_at, control).await?.0 })
        }
        Handler::SetTraceMask => set_trace_mask(parameter(request, "traceMask"), control).await?,
        Handler::Shed => shed(body, control).await?,
        Handler::Snapshot => {
            let is_on = |name| parameter(request, name).is_none_or(|value| value.eq_ignore_ascii_case("true"));
            let is_streamed = is_on("streaming");
            // Both parameters default to true. A snapshot that is not sent is always written to disk.
            let snapshot_body = backup::snapshot(request, is_on("onDisk") || !is_streamed, control).await?;
            let headers = snapshot_body.headers();
            if is_streamed {
                return Ok((headers, snapshot_body).into_response());
            }
            snapshot_body.leave_unsent();
            return Ok((headers, answer(text(name, json!({})))).into_response());
        }
        Handler::SystemProperties => system_properties(control).await?,
    };
    Ok(answer(text(name, fields)))
}

/// The first value of that name in the query.
fn parameter(request: &Parts, name: &str) -> Option<String> {
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(&request.uri).ok()?;
    pairs.into_iter().find(|(key, _)| key == name).map(|(_, value)| value)
}

/// The fields, then `command` and `error` (parity AD-07).
fn text(name: &str, mut fields: Value) -> Vec<u8> {
    fields["command"] = name.into();
    if fields.get("error").is_none() {
        fields["error"] = Value::Null;
    }
    jackson::pretty(&fields)
}

fn answer(text: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], text.into()).into_response()
}

fn failed(name: &str, failure: impl Into<Failure>) -> Response {
    let failure: Failure = failure.into();
    failure.respond_with(answer(jackson::pretty(&json!({ "command": name, "error": failure.error }))))
}

/// A long response body. Its semaphore permit is released only when the body has been sent or dropped. This limits the
/// memory that slow readers can hold.
pub(crate) struct LongAnswer {
    pub text: Vec<u8>,
    pub _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for LongAnswer {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

/// A list may take much memory, so only few exist at a time. The permit counts this one.
async fn survey_for_list(kind: SurveyKind, control: &Control) -> Result<(Arc<Report>, OwnedSemaphorePermit), Failure> {
    let Ok(Ok(permit)) =
        timeout(Duration::from_millis(limits::MACHINE_CALL_MS), control.lists.clone().acquire_owned()).await
    else {
        return Err(unavailable("The server is still sending long lists to other callers; try again"));
    };
    let report = control.machines.survey(kind).await?;
    if report.is_too_long() {
        return Err(unavailable("The list does not fit into ringkeeper.clientMemoryMb"));
    }
    Ok((report, permit))
}

/// A list may take seconds to format, so another thread does that.
async fn list(
    name: &'static str,
    fields: impl FnOnce() -> Value + Send + 'static,
    permit: OwnedSemaphorePermit,
) -> Response {
    let body = super::aside(move || match text(name, fields()) {
        // Only a long text keeps its permit while it is sent.
        text if text.len() > limits::HTTP_SHORT_LIST_BYTES => Bytes::from_owner(LongAnswer { text, _permit: permit }),
        text => text.into(),
    });
    answer(body.await)
}

async fn last_snapshot(control: &Control) -> Result<Value, Failure> {
    let report = control.machines.survey(Host).await?;
    let Some(zxid) = report.replica.last_snapshot else {
        return Ok(json!({ "zxid": "ffffffffffffffff", "timestamp": -1 }));
    };
    let file = Path::new(report.replica.host.setting("dataDir")).join(snapshot::file_name(zxid));
    // `aside` runs the call on a worker thread. With the lock, a hung disk blocks only one such thread.
    let permit = control.disk.clone().lock_owned().await;
    let modified_at = super::aside(move || {
        let _permit = permit;
        file.metadata().ok()?.modified().ok()?.duration_since(SystemTime::UNIX_EPOCH).ok()
    });
    let timestamp = modified_at.await.map_or(-1, |since| since.as_secs() as i64);
    Ok(json!({ "zxid": format!("{:x}", zxid.0), "timestamp": timestamp }))
}

async fn set_trace_mask(argument: Option<String>, control: &Control) -> Result<Value, Failure> {
    const MISSING_ARGUMENT: &str = "setTraceMask requires long traceMask argument";
    let Some(argument) = argument else { return Ok(json!({ "error": MISSING_ARGUMENT })) };
    let Ok(mask) = argument.parse() else {
        return Ok(json!({ "error": format!("{MISSING_ARGUMENT}, got {argument}") }));
    };
    Ok(fields::trace_mask(&*control.machines.survey(SurveyKind::TraceMask { set: Some(mask) }).await?))
}

/// Lists the host's properties and the explicit settings, under the names of Apache's Java system properties.
async fn system_properties(control: &Control) -> Result<Value, Failure> {
    let report = control.machines.survey(Host).await?;
    let is_property =
        |key: &str| ["java.", "os.", "user."].iter().any(|it| key.starts_with(it)) && !key.contains("memory");
    let host = report.replica.host.environment.iter().filter(|(key, value)| is_property(key) && !value.is_empty());
    let mut properties: BTreeMap<String, String> = host.cloned().collect();
    // `place` is `None` for a default value. `Origin` says how Apache takes the setting: as `-Dzookeeper.KEY`
    // (`Property`), or as `-DKEY` (`Bare`). `Ours` marks ringkeeper's own settings.
    for setting in control.config.effective.iter().filter(|setting| setting.place.is_some()) {
        let prefix = match keys::in_file(&setting.key).map(|key| key.origin) {
            Some(Origin::Property | Origin::PropertyOrBare) => "zookeeper.",
            Some(Origin::Bare | Origin::Ours) => "",
            _ if setting.key.starts_with("server.") => "zookeeper.",
            _ => continue,
        };
        properties.insert(format!("{prefix}{}", setting.key), setting.served_value().into());
    }
    Ok(json!(properties))
}

async fn shed(body: Body, control: &Control) -> Result<Value, Failure> {
    let unreadable = |why: String| bad_request(format!("Invalid JSON or failed to read request body: {why}"));
    let body = timeout(control.idle_timeout(), to_bytes(body, limits::HTTP_BODY_BYTES_MAX)).await;
    let body = body.map_err(|why| unreadable(why.to_string()))?.map_err(|why| unreadable(why.to_string()))?;
    let requested: Value = serde_json::from_slice(&body).map_err(|why| unreadable(why.to_string()))?;
    let requested = requested.get("percentage").ok_or_else(|| bad_request("Missing required field: percentage"))?;
    let percentage = requested.as_u64().or_else(|| requested.as_str()?.parse().ok()).filter(|number| *number <= 100);
    let percentage = percentage.ok_or_else(|| bad_request("Percentage must be between 0 and 100"))?;
    let closed: usize =
        control.machines.shards(move |shard, now, out| shard.shed(percentage, now, out)).await?.iter().sum();
    if closed > 0 {
        tracing::info!(closed, percentage, "the shed_connections command closed client connections");
    }
    Ok(json!({ "connections_shed": closed, "percentage_requested": percentage }))
}
