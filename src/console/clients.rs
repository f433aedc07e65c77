//! The connected sessions of all members, for a user who may read the root.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::Query;
use ringkeeper_machines::shard::{ClientInfo, Shard};
use ringkeeper_wire::base::{Id, limits};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::members::Gathered;
use super::user::User;
use super::{Answer, compute};
use crate::control::Failure;

/// How many of a client's names are shown, and how many characters of each.
const USERS_MAX: usize = 4;
const USER_CHARS_MAX: usize = 128;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Client {
    pub session: String,
    pub member: Option<String>,
    pub host: String,
    port: u16,
    users: Vec<String>,
    since: i64,
    timeout_ms: i32,
    latency_ms: f64,
    last_op: String,
    #[serde(flatten)]
    load: Load,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Load {
    received: u64,
    queued: u64,
    watches: u64,
    ephemerals: u64,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Order {
    #[default]
    Received,
    Queued,
    Watches,
    Ephemerals,
}

impl Load {
    fn add(&mut self, other: Load) {
        self.received = self.received.saturating_add(other.received);
        self.queued = self.queued.saturating_add(other.queued);
        self.watches = self.watches.saturating_add(other.watches);
        self.ephemerals = self.ephemerals.saturating_add(other.ephemerals);
    }

    fn rank(self, order: Order) -> Reverse<u64> {
        Reverse(match order {
            Order::Received => self.received,
            Order::Queued => self.queued,
            Order::Watches => self.watches,
            Order::Ephemerals => self.ephemerals,
        })
    }
}

/// The user name in an identity, without the hash of a password.
fn user_name(id: &Id) -> Option<String> {
    let name = match &*id.scheme {
        "digest" => id.id.split(':').next()?,
        "sasl" | "x509" => &id.id,
        _ => return None,
    };
    Some(name.chars().take(USER_CHARS_MAX).collect())
}

async fn local_clients(user: &User) -> Result<Arc<Vec<Client>>, Failure> {
    user.read("/").await?;
    let console = &user.console;
    let client = |ClientInfo { conn, ids, watched_paths, ephemerals }| Client {
        session: conn.session.unwrap_or_default().to_string(),
        member: console.member(),
        host: conn.peer.ip().to_canonical().to_string(),
        port: conn.peer.port(),
        users: ids.iter().filter_map(user_name).take(USERS_MAX).collect(),
        since: conn.established.0,
        timeout_ms: conn.timeout_ms,
        latency_ms: conn.latency_ms.average(),
        last_op: conn.last_op.to_owned(),
        load: Load {
            received: conn.received_count,
            queued: conn.queued_count,
            watches: watched_paths as u64,
            ephemerals: ephemerals as u64,
        },
    };
    let scan = async {
        let mut clients = Vec::new();
        console.scan_shards(Shard::show_clients, |info| clients.push(client(info))).await?;
        Ok(clients)
    };
    console.state.own_clients.get((), scan).await
}

pub(super) async fn all(user: &User) -> Result<Arc<Gathered<Client>>, Failure> {
    let local_clients = local_clients(user).await?;
    user.console.state.clients.get((), user.gather(&local_clients, "clients")).await
}

pub(super) async fn of_this_member(user: User) -> Answer {
    let local_clients = local_clients(&user).await?;
    compute(move || user.console.own(&*local_clients)).await
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct ClientQuery {
    session: Option<String>,
    filter: String,
    order: Order,
}

pub(super) async fn of_all(user: User, Query(choice): Query<ClientQuery>) -> Answer {
    let all = all(&user).await?;
    Ok(Json(compute(move || select(&all, &choice)).await))
}

fn select(all: &Gathered<Client>, ClientQuery { session, filter, order }: &ClientQuery) -> Value {
    let is_chosen = |it: &&Client| {
        session.as_ref().is_none_or(|session| *session == it.session)
            && [&it.session, &it.host].into_iter().chain(&it.users).any(|text| text.contains(filter))
    };
    let mut clients: Vec<&Client> = all.rows.iter().filter(is_chosen).collect();
    clients.sort_by_key(|it| it.load.rank(*order));
    json!({
        "clients": clients[..clients.len().min(limits::CONSOLE_ROWS_MAX)],
        "hosts": sum_by(&clients, *order, |it| it.host.clone()),
        "users": sum_by(&clients, *order, |it| it.users.join(", ")),
        "total": clients.len(),
        "missing": all.missing,
    })
}

#[derive(Default, Serialize)]
struct Sum {
    name: String,
    sessions: usize,
    #[serde(flatten)]
    load: Load,
}

fn sum_by(clients: &[&Client], order: Order, name: fn(&Client) -> String) -> Vec<Sum> {
    let mut sums: BTreeMap<String, Sum> = BTreeMap::new();
    for client in clients {
        let sum = sums.entry(name(client)).or_default();
        sum.sessions += 1;
        sum.load.add(client.load);
    }
    let mut sums: Vec<Sum> = sums.into_iter().map(|(name, sum)| Sum { name, ..sum }).collect();
    sums.sort_by_key(|sum| sum.load.rank(order));
    sums.truncate(limits::CONSOLE_ROWS_MAX);
    sums
}
