//! The console's Clients page: the connected sessions of all members. The user needs read permission on the root.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use ringkeeper_machines::shard::{ClientInfo, Shard};
use ringkeeper_remote::console::{Client, Clients, Load, Sum};
use ringkeeper_wire::base::{Id, limits};
use serde::Deserialize;
use serde_json::json;

use super::members::Gathered;
use super::user::User;
use super::{Answer, compute, locked};
use ringkeeper_http::Failure;

/// How many of a client's names are shown, and how many characters of each.
const USERS_MAX: usize = 4;
const USER_CHARS_MAX: usize = 128;

/// The last two checkpoints of each session's counters, the older first. Rates are computed from them.
#[derive(Default)]
pub(super) struct RequestCounts(Vec<(Instant, BTreeMap<String, Load>)>);

impl RequestCounts {
    /// The interval between checkpoints. A rate is the mean over one to two intervals.
    const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

    /// Sets each client's rates from the oldest usable checkpoint, and adds a checkpoint if one is due.
    fn rate(&mut self, clients: &mut [Client], now: Instant) {
        for client in &mut *clients {
            let rate = |counter: fn(&Load) -> u64| {
                self.0.iter().find_map(|(then, loads)| {
                    // A checkpoint is unusable if it lacks the session, or if the counter has been reset since.
                    let rise = counter(&client.load).checked_sub(counter(loads.get(&client.session)?))?;
                    Some(rise as f64 / (now - *then).as_secs_f64().max(0.001))
                })
            };
            (client.load.rate, client.load.byte_rate) = (rate(|it| it.received), rate(|it| it.bytes));
        }
        if self.0.last().is_none_or(|(then, _)| now - *then >= Self::CHECKPOINT_INTERVAL) {
            self.0.drain(..self.0.len().saturating_sub(1));
            self.0.push((now, clients.iter().map(|it| (it.session.clone(), it.load)).collect()));
        }
    }

    /// Drops checkpoints that are too old for a current rate.
    pub(crate) fn sweep(&mut self) {
        self.0.retain(|(then, _)| then.elapsed() < 6 * Self::CHECKPOINT_INTERVAL);
    }
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Order {
    #[default]
    Received,
    Rate,
    ByteRate,
    Queued,
    Watches,
    Ephemerals,
}

impl Order {
    fn rank(self, load: Load) -> Reverse<u64> {
        Reverse(match self {
            Order::Received => load.received,
            // Scaled, so that rates below one per second still differ as integers.
            Order::Rate => (load.rate.unwrap_or_default() * 1000.0) as u64,
            Order::ByteRate => load.byte_rate.unwrap_or_default() as u64,
            Order::Queued => load.queued,
            Order::Watches => load.watches,
            Order::Ephemerals => load.ephemerals,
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

/// The clients of this member. The list is cached for all users, unless the request has `current=true`.
pub(super) async fn local_clients(user: &User) -> Result<Arc<Vec<Client>>, Failure> {
    user.require_client_list_access().await?;
    let console = &user.console;
    let client = |ClientInfo { conn, ids, watched_paths, ephemerals, bytes }| Client {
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
            bytes,
            ..Load::default()
        },
    };
    let scan = async {
        let mut clients = Vec::new();
        console.scan_shards(Shard::show_clients, |info| clients.push(client(info))).await?;
        let console = console.clone();
        Ok(compute(move || {
            locked(&console.state.request_counts).rate(&mut clients, Instant::now());
            clients
        })
        .await)
    };
    console.state.own_clients.get_current(user.wants_current, (), scan).await
}

/// The clients of all members. `gather` asks the other members' consoles, and lists those that fail in `missing`.
pub(super) async fn all(user: &User) -> Result<Arc<Gathered<Client>>, Failure> {
    user.require_client_list_access().await?;
    let target = format!("clients?current={}", user.wants_current);
    let gather = async { user.gather(&local_clients(user).await?, &target).await };
    user.console.state.clients.get_current(user.wants_current, (), gather).await
}

/// Answers another member's console with this member's clients.
pub(super) async fn of_this_member(user: User) -> Answer {
    let local_clients = local_clients(&user).await?;
    compute(move || user.console.answer_with_member_id(&*local_clients)).await
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct ClientQuery {
    session: Option<String>,
    member: Option<String>,
    filter: String,
    order: Order,
}

pub(super) async fn of_all_members(user: User, Query(choice): Query<ClientQuery>) -> Answer {
    let all = all(&user).await?;
    Ok(Json(compute(move || json!(select(&all, &choice))).await))
}

fn select(all: &Gathered<Client>, ClientQuery { session, member, filter, order }: &ClientQuery) -> Clients {
    let is_chosen = |it: &&Client| {
        session.as_ref().is_none_or(|session| *session == it.session)
            && (member.is_none() || *member == it.member)
            && [&it.session, &it.host].into_iter().chain(&it.users).any(|text| text.contains(filter))
    };
    let mut clients: Vec<&Client> = all.rows.iter().filter(is_chosen).collect();
    clients.sort_by_key(|it| order.rank(it.load));
    Clients {
        clients: clients.iter().take(limits::CONSOLE_ROWS_MAX).map(|it| (*it).clone()).collect(),
        hosts: sum_by(&clients, *order, |it| it.host.clone()),
        users: sum_by(&clients, *order, |it| it.users.join(", ")),
        total: clients.len(),
        missing: all.missing.clone(),
    }
}

fn sum_by(clients: &[&Client], order: Order, name: fn(&Client) -> String) -> Vec<Sum> {
    let mut sums: BTreeMap<String, Sum> = BTreeMap::new();
    for client in clients {
        let sum = sums.entry(name(client)).or_default();
        sum.sessions += 1;
        sum.load.add(client.load);
    }
    let mut sums: Vec<Sum> = sums.into_iter().map(|(name, sum)| Sum { name, ..sum }).collect();
    sums.sort_by_key(|sum| order.rank(sum.load));
    sums.truncate(limits::CONSOLE_ROWS_MAX);
    sums
}
