//! The console's Locks page: recognizes locks, leader elections and group memberships by their ephemeral znodes.
//! The ephemerals are scanned once for all browsers. Each user sees only the recipes whose znodes that user may read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::Query;
use ringkeeper_machines::admin::recipes::{self, Contender, Kind, Recipe, SemaphorePaths};
use ringkeeper_remote::console::Client;
use ringkeeper_state::tree::ZnodeInfo;
use ringkeeper_wire::base::{SessionId, limits, path};
use serde::Deserialize;
use serde_json::{Value, json};

use super::clients;
use super::members::Gathered;
use super::user::User;
use super::{Answer, Console, bad_request, compute};
use ringkeeper_http::Failure;

/// How much is shown.
const RECIPES_MAX: usize = 100;
const CONTENDERS_MAX: usize = 10;
const CYCLES_MAX: usize = 5;
const LABEL_BYTES_MAX: usize = 80;

/// Sorted by queue length, with group memberships and then unrecognized recipes last.
/// `None` if there are too many ephemerals to scan, because a partial scan would show wrong lock holders.
pub(super) type Locks = Option<Vec<Lock>>;

/// One lock, election or group. Each contender in `recipe` has an index into `znodes`.
pub(super) struct Lock {
    path: String,
    recipe: Recipe,
    znodes: Vec<ZnodeInfo>,
}

async fn scan(console: &Console) -> Result<Locks, Failure> {
    let mut by_parent: BTreeMap<String, Vec<ZnodeInfo>> = BTreeMap::new();
    let mut from = None;
    loop {
        let slice = console.read_shard(0, move |shard| {
            let (tree, max) = (shard.tree(), limits::CONSOLE_SLICE as usize);
            (tree.ephemeral_count() <= limits::CONSOLE_EPHEMERALS_MAX).then(|| tree.scan_ephemerals(from, max))
        });
        let Some((infos, next)) = slice.await? else { return Ok(None) };
        for info in infos.into_iter().filter(|it| it.znode.path_bytes().len() <= limits::CONSOLE_PATH_BYTES_MAX) {
            by_parent.entry(path::parent(info.znode.path()).unwrap_or("/").to_owned()).or_default().push(info);
        }
        from = next;
        if from.is_none() {
            break;
        }
    }
    let (by_parent, mut candidates) = compute(|| {
        let leases =
            |(path, znodes): (&String, &Vec<_>)| Some((path.clone(), recipes::recognise_leases(path, &names(znodes))?));
        let candidates = Vec::from_iter(by_parent.iter().filter_map(leases));
        (by_parent, candidates)
    })
    .await;
    let mut semaphores = Vec::new();
    while !candidates.is_empty() {
        let mut slice = candidates.split_off(candidates.len().saturating_sub(limits::CONSOLE_SLICE as usize));
        let with_queue = console.read_shard(0, move |shard| {
            slice.retain(|(_, it)| shard.tree().get(&it.queue).is_some());
            slice
        });
        semaphores.extend(with_queue.await?);
    }
    Ok(Some(compute(|| recognise_locks(by_parent, semaphores)).await))
}

fn names(znodes: &[ZnodeInfo]) -> Vec<&str> {
    znodes.iter().map(|it| path::name(it.znode.path())).collect()
}

/// Joins a semaphore's leases and its queue, in which even the first client waits.
fn semaphore(path: String, paths: &SemaphorePaths, mut znodes: Vec<ZnodeInfo>, queue: Vec<ZnodeInfo>) -> Lock {
    znodes.sort_by_key(|it| it.stat.czxid);
    let waiters = recipes::recognise(&names(&queue)).map(|it| it.contenders).unwrap_or_default();
    if let Some(first) = waiters.first().map(|it| queue[it.index].stat).filter(|_| paths.leases_early) {
        znodes.retain(|it| it.stat.ephemeral_owner != first.ephemeral_owner || it.stat.czxid < first.czxid);
    }
    let holders = (0..znodes.len()).map(|index| Contender { index, holds: true, is_reader: false });
    let waiters = waiters.iter().map(|it| Contender { index: znodes.len() + it.index, holds: false, is_reader: false });
    let recipe = Recipe { library: paths.library, kind: Kind::Semaphore, contenders: holders.chain(waiters).collect() };
    znodes.extend(queue);
    Lock { path, recipe, znodes }
}

fn recognise_locks(
    mut by_parent: BTreeMap<String, Vec<ZnodeInfo>>,
    semaphores: Vec<(String, SemaphorePaths)>,
) -> Vec<Lock> {
    let mut locks = Vec::new();
    for (path, paths) in semaphores {
        let [leases, queue] = [&path, &paths.queue].map(|it| by_parent.remove(it).unwrap_or_default());
        locks.push(semaphore(path, &paths, leases, queue));
    }
    for (path, znodes) in by_parent {
        // An ephemeral may be an election by itself, such as Kafka's `/controller`.
        locks.extend(znodes.iter().filter_map(|info| {
            let recipe = recipes::recognise_leader_znode(info.znode.path())?;
            Some(Lock { path: info.znode.path().to_owned(), recipe, znodes: vec![info.clone()] })
        }));
        locks.extend(recipes::recognise(&names(&znodes)).map(|recipe| Lock { path, recipe, znodes }));
    }
    let rank = |it: &Recipe| (it.kind == Kind::Unknown, it.kind == Kind::Party, Reverse(it.contenders.len()));
    locks.sort_by_key(|lock| rank(&lock.recipe));
    locks
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct LockQuery {
    filter: String,
    /// Only what this session holds or waits for.
    session: Option<String>,
}

pub(super) async fn show(user: User, Query(query): Query<LockQuery>) -> Answer {
    let clients = clients::all(&user).await?;
    let locks = user.console.state.locks.get((), scan(&user.console)).await?;
    let shown = compute(move || locks.as_deref().map(|locks| Json(render(&user, locks, &clients, &query))));
    shown.await.ok_or_else(|| {
        let max = limits::CONSOLE_EPHEMERALS_MAX;
        bad_request(format!("there are more than {max} ephemerals: ask for one lock with `ringkeeper shell who PATH`"))
    })
}

/// Builds the page's JSON. A lock is shown only if the user may read all its ephemerals, and could find them by listing
/// children from the root (`can_discover`). `guards` holds the ACLs of a znode's ancestors.
fn render(user: &User, locks: &[Lock], clients: &Gathered<Client>, LockQuery { filter, session }: &LockQuery) -> Value {
    let is_readable =
        |it: &ZnodeInfo| user.can_discover(it.znode.path(), &it.guards, "/") && user.may_read(it.znode.path(), &it.acl);
    let mut locks: Vec<&Lock> = locks.iter().filter(|lock| lock.znodes.iter().all(is_readable)).collect();
    let cycles = cycles(&locks);
    // The position of the requested session in a lock's queue.
    let queue_position = |Lock { recipe, znodes, .. }: &Lock| {
        let session = session.as_ref()?;
        recipe.contenders.iter().position(|it| znodes[it.index].stat.ephemeral_owner.to_string() == *session)
    };
    locks.retain(|lock| lock.path.contains(filter) && (session.is_none() || queue_position(lock).is_some()));
    let sessions: BTreeMap<&str, &Client> = clients.rows.iter().map(|it| (&*it.session, it)).collect();
    let recipe = |lock: &Lock| {
        let Lock { path, recipe, znodes } = lock;
        let first = recipe.contenders.iter().take(CONTENDERS_MAX);
        json!({
            "path": path, "library": recipe.library, "kind": recipe.kind.name(), "total": recipe.contenders.len(),
            "is_guess": recipe.kind == Kind::Unknown, "place": queue_position(lock),
            "holders": recipe.contenders.iter().filter(|it| it.holds).count(),
            "contenders": first.map(|it| contender(it, &znodes[it.index], &sessions)).collect::<Value>(),
        })
    };
    let recipes: Value = locks.iter().copied().take(RECIPES_MAX).map(recipe).collect();
    json!({ "recipes": recipes, "total": locks.len(), "cycles": cycles, "missing": clients.missing })
}

fn contender(contender: &Contender, info: &ZnodeInfo, sessions: &BTreeMap<&str, &Client>) -> Value {
    let session = info.stat.ephemeral_owner.to_string();
    let client = sessions.get(&*session);
    let label = info.znode.data().filter(|data| data.len() <= LABEL_BYTES_MAX).and_then(|it| str::from_utf8(it).ok());
    json!({
        "session": session, "holds": contender.holds, "is_reader": contender.is_reader, "since": info.stat.ctime.0,
        "label": label.unwrap_or_default(), "host": client.map(|it| &it.host), "member": client.map(|it| &it.member),
    })
}

/// Finds deadlocks: cycles of sessions that each wait for a lock that the next one holds.
fn cycles(locks: &[&Lock]) -> Value {
    let mut claims = BTreeSet::new();
    for (number, lock) in locks.iter().enumerate().filter(|(_, lock)| lock.recipe.kind == Kind::Lock) {
        claims.extend(
            lock.recipe.contenders.iter().map(|it| (number, lock.znodes[it.index].stat.ephemeral_owner, it.holds)),
        );
    }
    let step =
        |(session, lock): (SessionId, usize)| json!({ "session": session.to_string(), "path": locks[lock].path });
    let cycles = recipes::cycles(&claims, CYCLES_MAX).into_iter().filter(|it| it.len() <= limits::CONSOLE_ROWS_MAX);
    cycles.map(|cycle| cycle.into_iter().map(step).collect::<Value>()).collect()
}
