//! Queues the handshakes of new client connections, and limits the time that they take in each turn. TLS handshakes are
//! always queued. Plaintext connections are queued only during a connection storm (`pacing.rs`).

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use ringkeeper_config::Config;
use ringkeeper_machines::shard::{Effects, Shard};
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{ConnId, Instant, Now, Throttle};

use super::tls::{StreamState, TlsState};
use super::{ClientSockets, Conn, Stage, get};
use crate::clients::keyring::Keyring;
use crate::clients::pacing::Pacing;
use crate::clients::waiting_room::FairQueue;
use crate::executor::engine::Engine;

/// The most time that handshakes get in one turn.
const TURN_MICROS_MAX: u64 = 10_000;
/// Handshakes in progress delay new handshakes by at most this, even if clients send them slowly.
const START_DELAY_MS_MAX: u64 = 20;

/// Apache's two settings, for all shards together.
#[derive(Clone, Default)]
pub(crate) struct HandshakeRules {
    /// `netty.server.outstandingHandshake.limit`.
    limit: Option<usize>,
    /// `netty.server.earlyDropSecureConnectionHandshakes`.
    drops_early: bool,
    /// Counts the unfinished handshakes of all shards. Each holds a *permit*, which is a clone of the `Arc` inside
    /// `Permits`.
    permits: Arc<Permits>,
}

impl HandshakeRules {
    pub(crate) fn new(config: &Config) -> HandshakeRules {
        HandshakeRules {
            limit: config.client.handshake_limit,
            drops_early: config.client.drops_handshakes_early,
            permits: Arc::default(),
        }
    }
}

#[derive(Default)]
struct Permits(Arc<()>);

/// A new connection, with its first bytes if it is plaintext.
type QueuedClient = (ConnId, Option<Box<[u8]>>);

pub(super) struct Handshakes {
    pub keyring: Option<Arc<Keyring>>,
    pub rules: HandshakeRules,
    /// Handshakes in progress. They go first, because their expensive signature has already been computed.
    in_progress: VecDeque<ConnId>,
    not_started: FairQueue<IpAddr, QueuedClient>,
    pub pacing: Pacing<ConnId>,
    /// When `not_started` was last given the chance to start a handshake.
    last_start_chance: Instant,
    /// When `run_handshakes` last returned, if it left handshakes waiting.
    yielded_at: Option<Instant>,
    warnings: Throttle,
    /// The buffer for decrypted bytes; kept for its capacity.
    pub plain: Vec<u8>,
}

impl Handshakes {
    pub(super) fn new(keyring: Option<Arc<Keyring>>) -> Handshakes {
        let (rules, in_progress, last_start_chance, plain) = Default::default();
        let (not_started, warnings) = (FairQueue::new(), Throttle::new(1, 10_000));
        Handshakes {
            keyring,
            rules,
            in_progress,
            not_started,
            pacing: Pacing::new(),
            last_start_chance,
            yielded_at: None,
            warnings,
            plain,
        }
    }

    pub(super) fn has_any(&self) -> bool {
        !(self.in_progress.is_empty() && self.not_started.is_empty())
    }

    /// Whether the operator's settings allow one more handshake.
    pub(super) fn admit(&self, tls_state: &mut TlsState, shard: &mut Shard) -> bool {
        let permit = tls_state.permit.insert(self.rules.permits.0.clone());
        let refusal = match self.rules.limit {
            _ if self.rules.drops_early && !shard.serves() => Counter::CnxnClosedWithoutZkServerRunning,
            // The count without the original reference is the number of unfinished handshakes, including this one.
            Some(limit) if Arc::strong_count(permit) - 1 > limit => Counter::TlsHandshakeExceeded,
            _ => return true,
        };
        shard.count(refusal);
        false
    }

    /// Queues a TLS client that has sent handshake bytes.
    pub(super) fn enter(&mut self, id: ConnId, peer: IpAddr, has_answered_hello: bool, now: Instant) {
        if has_answered_hello { self.in_progress.push_back(id) } else { self.not_started.enter(peer, (id, None), now) }
    }

    /// Queues a plaintext client, and keeps its first `bytes` until it is admitted.
    #[cold]
    pub(super) fn queue_plaintext(&mut self, id: ConnId, conn: &mut Conn, bytes: &[u8], now: Instant) -> StreamState {
        conn.stage = Stage::Waiting;
        self.not_started.enter(conn.peer, (id, Some(bytes.into())), now);
        StreamState::Open
    }

    /// While the queue is overloaded, removes the clients that have left and restarts the idle timers of the rest. If
    /// the overload lasts, a client that has left counts as refused.
    pub(super) fn on_tick(&mut self, conns: &mut [Option<Conn>], shard: &mut Shard, now: Now) {
        self.pacing.on_tick(now.mono);
        if !self.not_started.is_overloaded(now.mono) {
            return;
        }
        let has_lasting_overload = self.not_started.has_lasting_overload(now.mono);
        self.not_started.retain(now.mono, |(id, plain)| {
            let is_connected = get(conns, *id).is_some();
            if is_connected {
                shard.on_kept_waiting(*id, now);
            } else if has_lasting_overload {
                shard.count(if plain.is_some() { Counter::ConnectionRejected } else { Counter::TlsHandshakeExceeded });
                if self.warnings.allow(now.mono).is_some() {
                    tracing::warn!(
                        code = "RK4025",
                        "clients connect faster than this core can complete their handshakes; some give up waiting"
                    );
                }
            }
            is_connected
        });
    }

    /// The next connection to work on. Only a new connection uses one of the `free_slots`.
    fn next(&mut self, free_slots: &mut usize, now: Instant) -> Option<QueuedClient> {
        if *free_slots > 0
            && (self.in_progress.is_empty() || now.millis_since(self.last_start_chance) > START_DELAY_MS_MAX)
        {
            self.last_start_chance = now;
            if let Some(client) = self.not_started.next(now) {
                *free_slots -= 1;
                self.pacing.on_admitted(client.0, now);
                return Some(client);
            }
        }
        Some((self.in_progress.pop_front()?, None))
    }
}

impl Conn {
    /// Whether pacing delays this connection. A connect request starts with a length whose first byte is zero. A
    /// four-letter word does not, and never waits.
    #[inline]
    pub(super) fn must_wait(&self, bytes: &[u8]) -> bool {
        self.stage == Stage::Paced && bytes[0] == 0
    }

    /// Whether the client has gone, or closed its side, before it could finish a handshake.
    pub(super) fn left_before_handshake(&self) -> bool {
        self.ended
            && (self.stage == Stage::Waiting
                || self.tls_state.as_ref().is_some_and(|tls_state| tls_state.awaits_hello()))
    }
}

impl ClientSockets {
    pub(crate) fn set_handshake_rules(&mut self, rules: HandshakeRules) {
        self.handshakes.rules = rules;
    }

    /// Works on queued handshakes until their share of the turn is used up.
    ///
    /// The share is normally one slice. On a busy server it grows to half the time that other work took since the last
    /// call. For example, 8 ms of requests are followed by 4 ms of handshakes. So new clients can still connect under
    /// load.
    pub(crate) fn run_handshakes(&mut self, shard: &mut Shard, engine: &mut Engine, now: Now, out: &mut Effects) {
        if !self.handshakes.has_any() {
            return;
        }
        let has_work = |id| get(&mut self.conns, id).is_some_and(|conn| conn.in_send_queue || shard.is_deferred(id));
        let (mut free_slots, began) = (self.handshakes.pacing.free_slots(now.mono, has_work), clock::mono());
        let other_work_micros = self.handshakes.yielded_at.map_or(0, |yielded_at| began.micros_since(yielded_at));
        let slice_micros = shard.slice_nanos().div_ceil(1000);
        while clock::mono().micros_since(began) < (other_work_micros / 2).max(slice_micros).min(TURN_MICROS_MAX)
            && let Some((id, plain)) = self.handshakes.next(&mut free_slots, now.mono)
        {
            let Some(conn) = get(&mut self.conns, id) else { continue };
            let state = match plain {
                _ if conn.left_before_handshake() => StreamState::Ended,
                Some(bytes) => {
                    conn.stage = Stage::Admitted;
                    conn.deliver(id, &bytes, shard, now, out)
                }
                None => self.continue_handshake(id, shard, now, out),
            };
            if state == StreamState::Ended {
                self.disconnect(id, engine, shard, out);
            } else if get(&mut self.conns, id).is_some_and(|conn| conn.readable) {
                self.enqueue(id);
            }
        }
        // Charge the turn's budget in nanoseconds, for at most one slice.
        shard.charge(clock::mono().micros_since(began).min(slice_micros) * 1000);
        self.handshakes.yielded_at = self.handshakes.has_any().then(clock::mono);
    }
}
