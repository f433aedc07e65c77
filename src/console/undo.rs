//! The web console's undo. It reads earlier states from the server's history, and restores them with ordinary writes.
//!
//! `GET /api/undo?path=P` is a preview, and also works in a read-only console. It has three forms.
//!
//! **With `to=TIME` or `to=ZXID`**, it plans to revert the whole subtree to that state:
//!
//! ```text
//! { "path": P, "zxid": "0x..", "time": MS,       the state to go back to
//!   "fingerprint": "1a2b3c4d",                   a checksum of the differences
//!   "summary": "2 created, 1 changed, 0 deleted",
//!   "transactions": 1,                           with more than one, readers can see a state in between
//!   "differences": [{ "path": P, "action": "create" | "change" | "delete", "sets_value": BOOL, "sets_acl": BOOL,
//!                     "then": ZNODE | null, "now": ZNODE | null }],       ZNODE as in /api/past; parents first
//!   "left_out": [{ "path": P, "why": CLAUSE, "is_gap": BOOL }],           is_gap: the undo is incomplete there
//!   "warnings": [SENTENCE], "known": as in /api/past }
//! ```
//!
//! **With `session=ID`**, it plans to reverse only an accident of that session. The parameters of `/api/accident`
//! select it. Later writes by other clients are kept, unless `overwrite=true` is given. The answer also has
//! `"accident": { "session", "deed", "command" }`, and entries in `left_out` may have a `"command"`. A `deed` is a
//! description such as "deleted 2 znodes". A `command` is the matching `ringkeeper undo` command line.
//!
//! **With neither**, it lists what the user could undo:
//!
//! ```text
//! { "choices": [{ "last", "path", "deed", "command", "selection", "is_undone" }],    the candidates, newest first
//!   "is_partial": BOOL,                                  there may be further candidates
//!   "creations": [CHOICE],                               the creations before the oldest candidate
//!   "sessions": [{ "session", "deed", "command" }],      undo all that a session did
//!   "subtree": { "time", "command" } | null }            revert the whole subtree
//! ```
//!
//! `POST /api/undo` performs the undo, and needs write mode. Its JSON body has the same parameters, and the preview's
//! `fingerprint`. It returns `{ "summary": .. }`, or 409 if the differences have changed since the preview. If a write
//! fails, the error says how much was already undone.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Json, Router};
use ringkeeper_history::answers::{Accident, Group, Past, Reversals, Znode};
use ringkeeper_history::moment::Moment;
use ringkeeper_history::undo::{self, Difference, Force, Plan, Reversal, Rights, Step, Subtree, progress, upwards};
use ringkeeper_history::{AccidentQuery, Error};
use ringkeeper_state::access::Action;
use ringkeeper_state::tree::{ZnodeInfo, ZnodeKind, acl};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{Acl, Perms, WallMs, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Writer, reply};
use serde::Deserialize;
use serde_json::{Value, json};

use super::changes::Editor;
use super::query::QuerySlot;
use super::session::{WriteError, write};
use super::user::User;
use super::{Answer, Console, bad_request, compute, past};
use ringkeeper_http::Failure;

/// A larger undo would not fit on a web page, or within the timeout of one request.
const ZNODES_MAX: usize = limits::CONSOLE_DELETED_MAX;
const VALUE_BYTES_MAX: u64 = 16 << 20;
const TRANSACTIONS_MAX: usize = 100;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/api/undo", get(show).post(perform_undo))
}

#[derive(Deserialize)]
struct UndoTarget {
    #[serde(flatten)]
    asked: past::HistoryParams,
    to: Option<String>,
    overwrite: Option<String>,
}

/// An undo that has been planned, but not carried out.
struct PlannedUndo {
    path: String,
    /// The earlier state. Its list `reversals` is empty when a subtree is reverted to a point in time.
    then: Reversals,
    /// The selected changes and their number. `None` for a revert to a point in time.
    accident: Option<Group>,
    plan: Plan,
}

/// The body of `POST /api/undo`.
#[derive(Deserialize)]
struct Order {
    #[serde(flatten)]
    target: UndoTarget,
    fingerprint: String,
}

async fn show(user: User, Query(target): Query<UndoTarget>) -> Result<Response, Failure> {
    let query = target.asked.accident()?;
    let slot = QuerySlot::take(&user, Action::Read, &query.path).await?;
    // The user has not chosen what to undo yet, so list the candidates.
    if target.to.is_none() && query.session.is_none() {
        let path = query.path.clone();
        let found = slot.ask(move |source, permissions| source.last_accident(&query, permissions)).await?;
        let subtree =
            |(zxid, time): (_, WallMs)| json!({ "time": time.0, "command": undo::reset_command(&path, zxid) });
        return slot.json(json!({
            "choices": found.accident.iter().chain(&found.choices).map(choice).collect::<Value>(),
            "is_partial": found.is_partial || !found.known.gaps.is_empty(),
            "creations": found.creations.iter().map(choice).collect::<Value>(),
            "sessions": found.session_choices().into_iter().map(|it| group(it, &path)).collect::<Value>(),
            "subtree": found.before.map(subtree),
        }));
    }
    let (PlannedUndo { path, then, accident, plan }, steps) = prepare(&user, &slot, &target).await?;
    let transactions = requests(&user, &steps)?.len();
    let answer = compute(move || {
        let left_out = |(path, why): (&String, &undo::Reason)| {
            let command = accident.zip(then.of(path)).and_then(|(set, it)| set.selection.overwrite(it, *why, path));
            json!({ "path": path, "why": why.text(), "is_gap": why.leaves_a_gap(), "command": command })
        };
        json!({
            "path": path, "accident": accident.map(|it| group(it, &path)), "zxid": then.zxid.to_string(), "time": then.time.0,
            "fingerprint": fingerprint(&plan), "summary": plan.summary(), "transactions": transactions,
            "differences": plan.differences.iter().map(difference).collect::<Value>(),
            "left_out": plan.left_out.iter().map(left_out).collect::<Value>(),
            "warnings": plan.warnings, "known": then.known,
        })
    });
    slot.json(answer.await)
}

fn group(it: Group, path: &str) -> Value {
    json!({ "session": it.selection.session.to_string(), "deed": it.deed(), "command": it.selection.command(path) })
}

fn choice(run: &Accident) -> Value {
    json!({
        "last": run.last, "path": run.top, "deed": run.group().deed(), "command": run.selection.command(&run.top),
        "selection": run.selection, "is_undone": run.is_undone,
    })
}

fn fingerprint(plan: &Plan) -> String {
    format!("{:08x}", plan.fingerprint())
}

fn difference(it: &Difference) -> Value {
    let (action, then, now, sets_value, sets_acl) = match it {
        Difference::Create(then) => ("create", Some(then), None, true, true),
        Difference::Change { now, then, sets_value, sets_acl } => {
            ("change", Some(then), Some(&**now), *sets_value, *sets_acl)
        }
        Difference::Delete(now) => ("delete", None, Some(now), false, false),
    };
    json!({ "path": it.path(), "action": action, "sets_value": sets_value, "sets_acl": sets_acl, "then": then, "now": now })
}

/// Plans the undo again, and performs it if the plan is still the one that the user has seen.
async fn perform_undo(_: Editor, user: User, Json(confirmed): Json<Order>) -> Answer {
    let slot = QuerySlot::take(&user, Action::Read, &confirmed.target.asked.accident()?.path).await?;
    let (PlannedUndo { path, then, plan, .. }, mut steps) = prepare(&user, &slot, &confirmed.target).await?;
    // Refuse if this member may lack the newest changes, because it has no leader or its disk is behind.
    if let Some(why) = then.known.staleness() {
        return Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, format!("{why} Nothing was changed.")));
    }
    if fingerprint(&plan) != confirmed.fingerprint {
        let why = "the subtree has changed since the difference was shown; nothing was changed";
        return Err(Failure::new(StatusCode::CONFLICT, why));
    }
    // Fail before the first write if an access rule forbids any step. `require` also records that refusal.
    if let Some(step) = first_refused(&user, &steps) {
        user.require(action(step), step.path()).await.map_err(|failure| WriteError { failure, is_unsent: true })?;
    }
    let mut applied_count = 0;
    while let Some(count) = requests(&user, &steps[applied_count..])?.first().map(|request| request.len()) {
        let sent = send(&user, &steps[applied_count..][..count]).await;
        // The server may have rejected the write at its memory limit or a quota. Move the steps that free space to the
        // front, and retry. `free_room_first` returns false if they are there already, so this cannot loop forever.
        if sent.as_ref().is_err_and(|it| it.failure.status == StatusCode::BAD_REQUEST)
            && plan.free_room_first(&mut steps[applied_count..])
        {
            continue;
        }
        sent.map_err(|WriteError { failure: Failure { status, error, .. }, is_unsent }| {
            // The steps of a request that was sent but not answered may or may not have been applied.
            let unconfirmed_count = if status == StatusCode::SERVICE_UNAVAILABLE && !is_unsent { count } else { 0 };
            let advice =
                if applied_count + unconfirmed_count == 0 { "" } else { "; run the same undo again to do the rest" };
            Failure::new(status, format!("{error}; {}{advice}", progress(&steps, applied_count, unconfirmed_count)))
        })?;
        applied_count += count;
    }
    let (to, from) = (then.zxid, user.address.ip());
    tracing::info!(?path, %to, writes = applied_count, %from, "a console user undid changes");
    Ok(Json(json!({ "summary": plan.summary() })))
}

/// What is known to stand in the way of an undo, if the user deletes `znodes` below `parent` now. One sentence each.
pub(super) fn obstacles_after_deletion(user: &User, znodes: &[ZnodeInfo], parent: Option<&ZnodeInfo>) -> Vec<String> {
    let bounds = user.console.control.history_bounds();
    if !bounds.is_on() {
        return vec!["The history is off, so this cannot be undone.".to_owned()];
    }
    let lasting = || znodes.iter().filter(|it| !matches!(it.kind, ZnodeKind::Ephemeral(_)));
    let has_hidden_acl =
        |it: &&ZnodeInfo| it.acl.iter().any(|it| it.id.scheme == "digest") && !user.may(it, Perms::ADMIN);
    let is_closed = |it: &&ZnodeInfo| it.stat.num_children > 0 && !user.may(it, Perms::CREATE);
    let counts = [
        (lasting().filter(|it| bounds.forgets(it.znode.path())).count(), "ringkeeper.historyForget hides their past"),
        (lasting().filter(has_hidden_acl).count(), "you may not read their full ACL"),
        (lasting().chain(parent).filter(is_closed).count(), "you may not create children in them"),
    ];
    let each = counts.into_iter().filter(|(count, _)| *count > 0);
    let each = each.map(|(count, why)| format!("An undo may fail for {count} of the znodes concerned, because {why}."));
    let is_large = lasting().map(|it| it.znode.data_len() as u64).sum::<u64>() > VALUE_BYTES_MAX;
    each.chain(is_large.then(|| "This is too much data for the console's undo. It needs `ringkeeper undo`.".to_owned()))
        .collect()
}

fn too_large() -> Failure {
    bad_request("this is too large an undo for the console: use `ringkeeper undo`")
}

/// Plans the undo, and turns the plan into single writes (*steps*) in the order in which they must be sent.
async fn prepare(user: &User, slot: &QuerySlot, target: &UndoTarget) -> Result<(PlannedUndo, Vec<Step>), Failure> {
    let (query, bytes_max) = (target.asked.accident()?, VALUE_BYTES_MAX.min(slot.page_bytes as u64 / 2));
    if undo::is_system(&query.path) {
        return Err(bad_request(format!(
            "{} cannot be brought back: the servers manage /zookeeper themselves",
            query.path
        )));
    }
    let force = if target.overwrite.as_deref() == Some("true") { Force::Overwrite(None) } else { Force::Normal };
    let mut prepared = match (&target.to, query.session) {
        (Some(to), _) => plan_revert_to_time(user, slot, &query.path, to, bytes_max).await?,
        (None, Some(_)) => plan_reversal(user, slot, query, force, bytes_max).await?,
        (None, None) => return Err(bad_request("give the parameter to or session")),
    };
    let user = user.clone();
    compute(move || {
        // If an ACL would block one of the user's writes, `steps_for` adds steps that widen that ACL temporarily.
        // Access rules come from the server's access file and cannot be widened, so the preview only warns about them.
        let may = |list: &[Acl], permission| acl::permits(list, &user.ids, permission, &user.console.control.auth);
        let steps = prepared.plan.steps_for(&Rights { ids: &user.ids, may: &may });
        prepared.plan.warnings.extend(first_refused(&user, &steps).map(|step| {
            format!("You cannot carry out this undo, because the access rules refuse {} {}.", step.op(), step.path())
        }));
        Ok((prepared, steps))
    })
    .await
}

/// Plans the undo of one session's changes. A `Reversal` is a znode as it would be without those changes.
async fn plan_reversal(
    user: &User,
    slot: &QuerySlot,
    query: AccidentQuery,
    force: Force,
    bytes_max: u64,
) -> Result<PlannedUndo, Failure> {
    let path = query.path.clone();
    let found = slot.ask(move |source, permissions| source.last_accident(&query, permissions)).await?;
    if !found.choices.is_empty() {
        return Err(bad_request("this session has several runs of changes here; select one with since and until"));
    }
    let Some(accident @ Accident { selection, changes, .. }) = found.accident else {
        return Err(bad_request(
            "this member knows no such change of a persistent znode; only its client can create an ephemeral one",
        ));
    };
    if changes > ZNODES_MAX {
        return Err(too_large());
    }
    let top = accident.top.clone();
    let read = slot.ask(move |source, permissions| {
        let mut reversals = Vec::<Reversal>::new();
        let rest = source.reversals(&top, selection, permissions, &mut |page| {
            reversals.extend(page);
            let bytes: u64 = reversals.iter().map(|it| it.znode.stat.data_length as u64).sum();
            let fits = bytes <= bytes_max && reversals.len() <= 2 * ZNODES_MAX;
            fits.then_some(()).ok_or(Error::TooLarge { bytes_max: bytes_max as usize })
        })?;
        Ok(Reversals { reversals, ..rest })
    });
    let (mut then, mut infos) = (read.await?, current_subtree(user, &accident.top, bytes_max).await?);
    // `top` is the common ancestor of the changed znodes, and they can only be restored if its ancestors exist. Walk
    // upwards, and add the earlier state of each ancestor that was deleted or recreated since. Stop at the first
    // ancestor that has existed all along, or that the user cannot read.
    for parent in upwards(&accident.top).skip(1) {
        match user.read_without_recording(parent).await {
            Ok(info) if info.stat.czxid > then.zxid => infos.push(info),
            Err(failure) if failure.status == StatusCode::NOT_FOUND => {}
            _ => break,
        }
        let earlier_znodes = past::read(slot, parent, Moment::Zxid(then.zxid), Some(0)).await?.znodes;
        then.reversals.splice(..0, earlier_znodes.into_iter().map(Reversal::from));
    }
    let user = user.clone();
    compute(move || {
        let (znodes, hidden) = split_by_visibility(&user, &infos);
        let mut plan =
            undo::reverse(&then.reversals, &then.hidden, Subtree { znodes: &znodes, hidden: &hidden }, &force);
        // List as left out the znodes that have been recreated with another type, such as a container.
        plan.name_retyped(&then.retyped);
        plan.warnings.extend(
            accident.follows_gap.then(|| "The history has a gap, so the accident may have begun earlier.".into()),
        );
        Ok(PlannedUndo { path, then, accident: Some(Group { selection, changes }), plan })
    })
    .await
}

async fn plan_revert_to_time(
    user: &User,
    slot: &QuerySlot,
    path: &str,
    to: &str,
    bytes_max: u64,
) -> Result<PlannedUndo, Failure> {
    let to = Moment::parse(to, clock::now().wall).map_err(bad_request)?;
    let mut then = past::read(slot, path, to, None).await?;
    if then.znodes.len() > ZNODES_MAX
        || then.znodes.iter().map(|it| it.stat.data_length as u64).sum::<u64>() > bytes_max
    {
        return Err(too_large());
    }
    let infos = current_subtree(user, path, bytes_max).await?;
    if infos.is_empty() && !then.znodes.is_empty() {
        add_missing_parents(user, slot, path, &mut then).await?;
    }
    let (user, path) = (user.clone(), path.to_owned());
    compute(move || {
        let (znodes, hidden) = split_by_visibility(&user, &infos);
        let now = Subtree { znodes: &znodes, hidden: &hidden };
        if let Some(missing_path) = undo::contradiction((&then).into(), then.zxid, now) {
            let why =
                format!("{missing_path} is older than {}, but is missing from the history at that zxid", then.zxid);
            return Err(bad_request(format!("cannot undo: {why}. A backup may have been restored since")));
        }
        let plan = undo::plan(&then, now);
        let Past { zxid, time, hidden, known, .. } = then;
        Ok(PlannedUndo {
            path,
            then: Reversals { zxid, time, reversals: Vec::new(), hidden, retyped: Vec::new(), known },
            accident: None,
            plan,
        })
    })
    .await
}

/// The current znodes of the subtree. Empty if `path` does not exist.
async fn current_subtree(user: &User, path: &str, bytes_max: u64) -> Result<Vec<ZnodeInfo>, Failure> {
    let top = match user.read_without_recording(path).await {
        Err(failure) if failure.status == StatusCode::NOT_FOUND => return Ok(Vec::new()),
        top => top?,
    };
    let (mut infos, mut next) = (vec![top], Some(0));
    while let Some(from) = next {
        if infos.len().max(infos[0].descendants as usize + 1) > ZNODES_MAX || infos[0].bytes_below > bytes_max {
            return Err(too_large());
        }
        let top = path.to_owned();
        let (found, next_cursor) =
            user.console.read_shard(0, move |shard| shard.tree().scan(&top, from, limits::CONSOLE_SLICE)).await?;
        infos.extend(found);
        next = next_cursor;
    }
    Ok(infos)
}

/// Filters the current znodes by the user's permissions. Returns the readable znodes, and the paths of the topmost
/// unreadable znodes. Everything below an unreadable znode is omitted.
fn split_by_visibility(user: &User, infos: &[ZnodeInfo]) -> (Vec<Znode>, Vec<String>) {
    let unreadable: BTreeSet<&str> =
        infos.iter().filter(|it| !user.may_read(it.znode.path(), &it.acl)).map(|it| it.znode.path()).collect();
    let (mut znodes, mut hidden) = (Vec::new(), Vec::new());
    for info in infos.iter().filter(|it| !upwards(it.znode.path()).skip(1).any(|path| unreadable.contains(path))) {
        let path = info.znode.path().to_owned();
        if unreadable.contains(&*path) {
            hidden.push(path);
            continue;
        }
        let acl = if user.may(info, Perms::ADMIN) { info.acl.to_vec() } else { acl::redact(&info.acl) };
        let value = info.znode.data().map(|data| data.to_vec().into());
        znodes.push(Znode { path, value, acl, stat: info.stat, stored_owner: info.stat.ephemeral_owner.0 });
    }
    (znodes, hidden)
}

/// Adds the earlier state of each ancestor of `path` that no longer exists, so that the undo recreates it.
async fn add_missing_parents(user: &User, slot: &QuerySlot, path: &str, then: &mut Past) -> Result<(), Failure> {
    for parent in upwards(path).skip(1) {
        if !user.read_without_recording(parent).await.is_err_and(|failure| failure.status == StatusCode::NOT_FOUND) {
            break;
        }
        let earlier_znodes = past::read(slot, parent, Moment::Zxid(then.zxid), Some(0)).await?.znodes;
        if earlier_znodes.is_empty() {
            let why = format!("the parent {parent} is gone, and you may not read its earlier state; create it first");
            return Err(bad_request(why));
        }
        then.znodes.extend(earlier_znodes);
    }
    Ok(())
}

/// Splits the steps into groups that each fit into one request.
fn requests<'a>(user: &User, steps: &'a [Step]) -> Result<Vec<&'a [Step]>, Failure> {
    let config = &user.console.control.config;
    let all = undo::requests(steps, config.znode.multi_ops_max, config.client.jute_max_buffer_bytes as usize);
    if all.len() > TRANSACTIONS_MAX { Err(too_large()) } else { Ok(all) }
}

async fn send(user: &User, request: &[Step]) -> Result<(), WriteError> {
    if let [step] = request {
        return write(user, op(step), |w| encode(w, step)).await;
    }
    let record = |w: &mut Writer<'_>| {
        for step in request {
            reply::multi_header(w, op(step).code(), -1);
            encode(w, step);
        }
        reply::multi_end(w);
    };
    write(user, OpCode::Multi, record).await
}

fn first_refused<'a>(user: &User, steps: &'a [Step]) -> Option<&'a Step> {
    steps.iter().find(|step| !user.rules_allow(action(step), step.path()))
}

fn action(step: &Step) -> Action {
    match step {
        Step::Create { .. } => Action::Create,
        Step::Set { .. } => Action::SetData,
        Step::Delete { .. } => Action::Delete,
        Step::SetAcl { .. } => Action::SetAcl,
    }
}

fn op(step: &Step) -> OpCode {
    match step {
        Step::Create { kind: ZnodeKind::Container, .. } => OpCode::CreateContainer,
        Step::Create { kind: ZnodeKind::Ttl(_), .. } => OpCode::CreateTtl,
        Step::Create { .. } => OpCode::Create,
        Step::Set { .. } => OpCode::SetData,
        Step::Delete { .. } => OpCode::Delete,
        Step::SetAcl { .. } => OpCode::SetAcl,
    }
}

fn encode(w: &mut Writer<'_>, step: &Step) {
    w.text(step.path());
    match step {
        Step::Create { value, acl, kind, .. } => {
            w.buffer(value.as_deref());
            w.acl(acl);
            // The flags (ZK: CreateMode).
            match kind {
                ZnodeKind::Container => w.i32(4),
                ZnodeKind::Ttl(ms) => {
                    w.i32(5);
                    w.i64(*ms);
                }
                _ => w.i32(0),
            }
        }
        Step::Set { value, version, .. } => {
            w.buffer(value.as_deref());
            w.i32(*version);
        }
        Step::Delete { version, .. } => w.i32(*version),
        Step::SetAcl { acl, version, .. } => {
            w.acl(acl);
            w.i32(*version);
        }
    }
}
