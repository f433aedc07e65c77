//! Puts a generated session secret in force once every member can use it, and suspends it while one cannot
//! (`zab/sessions.md`, rules W1 to W8).

use bytes::Bytes;
use ringkeeper_state::mail::ToShard;
use ringkeeper_state::session::{IdRanges, Passwords, Secret, SecretBytes};
use ringkeeper_wire::base::{Epoch, Instant, LinkId, ServerId, SessionId, ShardId};
use ringkeeper_wire::codec::comments::SyncText;
use ringkeeper_wire::codec::{Reader, Writer};
use ringkeeper_wire::marks::mark;

use super::Member;
use super::events::Context;
use super::role::Role;

/// Rule W7: how long the first leader of a new ensemble lets clients wait for the secret.
const FIRST_WAIT_MS: u64 = 1_000;

/// With the secret's text, this many obstacles fit into the 4 KiB that a leader accepts during a synchronization.
const STANCES_MAX: usize = 160;

/// Whether a member can use the generated session secret. A higher value is a greater obstacle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Stance {
    Ready,
    /// It has not received the secret yet.
    Waiting,
    /// It is listed, but not connected.
    Absent,
    /// Its migration from Apache is not finished.
    Migrating,
    /// It has `ringkeeper.sessionSecret=none`.
    Declining,
    /// It sends no notice: it runs Apache, or has a configured secret.
    Unable,
}

impl Stance {
    const ALL: [Stance; 6] =
        [Stance::Ready, Stance::Waiting, Stance::Absent, Stance::Migrating, Stance::Declining, Stance::Unable];
}

/// What a learner and its master tell each other. A learner lists itself and its observers. A master lists the members
/// that keep the secret from being in force.
struct Notice {
    stances: Vec<(ServerId, Stance)>,
    secret: Secret,
}

impl Notice {
    fn encode(stances: &[(ServerId, Stance)], secret: &Secret) -> Bytes {
        let mut stances = stances.to_vec();
        stances.sort_unstable_by_key(|(server, stance)| (std::cmp::Reverse(*stance), *server));
        stances.truncate(STANCES_MAX);
        let mut bytes = Vec::new();
        Writer(&mut bytes).i32(stances.len() as i32);
        for (server, stance) in stances {
            Writer(&mut bytes).i64(server.0);
            bytes.push(stance as u8);
        }
        bytes.extend(secret.to_text().bytes());
        bytes.into()
    }

    fn decode(bytes: &[u8]) -> Option<Notice> {
        let r = &mut Reader::new(bytes);
        let mut stances = Vec::new();
        for _ in 0..r.i32().ok().filter(|count| *count <= STANCES_MAX as i32)? {
            stances.push((ServerId(r.i64().ok()?), *Stance::ALL.get(usize::from(r.take(1).ok()?[0]))?));
        }
        Some(Notice { stances, secret: Secret::parse(str::from_utf8(r.rest()).ok()?)? })
    }
}

/// A member's part in the generated session secret.
pub(crate) struct SharedSecret {
    /// The state that the shards use, and that the driver stores.
    pub(crate) secret: Secret,
    /// Why the secret is not in force, as far as this member knows.
    pub(crate) obstacles: Vec<(ServerId, Stance)>,
    pub(crate) is_migrating: bool,
    is_declined: bool,
    /// Random bytes to use if this server has to create the secret.
    fresh: SecretBytes,
    /// The last notice to this learner's master. `None` unless the master has asked on the present link.
    sent_to_master: Option<Bytes>,
    /// See [`FIRST_WAIT_MS`].
    clients_wait_until: Instant,
}

impl SharedSecret {
    pub(crate) fn new(secret: Secret, fresh: SecretBytes, is_declined: bool, is_migrating: bool) -> SharedSecret {
        let (obstacles, sent_to_master, clients_wait_until) = (Vec::new(), None, Instant::default());
        SharedSecret { secret, obstacles, is_migrating, is_declined, fresh, sent_to_master, clients_wait_until }
    }

    pub(crate) fn makes_clients_wait(&self, now: Instant) -> bool {
        now < self.clients_wait_until
    }

    /// Rule W8. Once a member runs Apache, a client that is made to reconnect could lose its session there.
    fn expects_rollback(&self) -> bool {
        matches!(self.obstacles.iter().map(|it| it.1).max(), Some(Stance::Migrating | Stance::Declining))
            && mark("clients fetch Apache's passwords before a rollback")
    }

    fn own_stance(&self, secret: &Secret) -> Stance {
        match secret.bytes {
            _ if self.is_declined => Stance::Declining,
            _ if self.is_migrating => Stance::Migrating,
            None => Stance::Waiting,
            Some(_) => Stance::Ready,
        }
    }
}

/// Changes the state so that it replaces all states of earlier epochs. `None` suspends the secret.
fn decide(secret: &mut Secret, older_sessions: Option<IdRanges>, epoch: Epoch) {
    secret.version = secret.version.saturating_add(1).max(epoch.begin().0);
    secret.older_sessions = older_sessions;
}

impl Member {
    /// Handles the text of NEWLEADER. Call before NEWLEADER is acknowledged.
    pub(super) fn greet_with_secret(&mut self, text: &SyncText, cx: &mut Context<'_>) {
        let (Some(shared), Role::Following(following)) = (&mut self.shared_secret, &self.role) else { return };
        let mut secret = shared.secret.clone();
        shared.sent_to_master = text.asks_for_notices.then(Bytes::new);
        if shared.sent_to_master.is_none() {
            // Rule W5.
            shared.obstacles = vec![(following.learner.leader(), Stance::Unable)];
            decide(&mut secret, None, Epoch(following.learner.epoch()));
        }
        self.review_secret_from(secret, cx);
    }

    pub(super) fn on_masters_notice(&mut self, notice: &[u8], cx: &mut Context<'_>) {
        let (Some(shared), Some(notice)) = (&mut self.shared_secret, Notice::decode(notice)) else { return };
        shared.obstacles = notice.stances;
        let mut secret = shared.secret.clone();
        secret.merge(&notice.secret);
        self.review_secret_from(secret, cx);
    }

    /// Rule W6. Call before a learner's request to upgrade a local session is ordered or relayed.
    pub(super) fn keep_upgraded_password(&mut self, link: LinkId, session: SessionId, cx: &mut Context<'_>) {
        let Some(shared) = self.shared_secret.as_ref().filter(|shared| shared.secret.is_in_force()) else { return };
        let notice = self.role.learners().and_then(|learners| Notice::decode(learners.notice_of(link)?));
        if notice.is_some_and(|it| !it.secret.is_in_force()) && mark("an upgraded session keeps its password") {
            let mut secret = shared.secret.clone();
            secret.older_sessions.iter_mut().for_each(|older| older.add([session].into_iter()));
            self.review_secret_from(secret, cx);
        }
    }

    /// Rule W7. Call when the first epoch of a new ensemble is established.
    pub(super) fn await_first_secret(&mut self, now: Instant) {
        self.shared_secret.iter_mut().for_each(|shared| shared.clients_wait_until = now.plus_ms(FIRST_WAIT_MS));
    }

    /// Call at each tick, when a learner has joined or sent a notice, and before learners can connect.
    pub(super) fn review_secret(&mut self, cx: &mut Context<'_>) {
        if let Some(shared) = &self.shared_secret {
            self.review_secret_from(shared.secret.clone(), cx);
        }
    }

    /// Adds the learners' states to `secret`, lets a leader decide, and tells the shards and peers of any change.
    fn review_secret_from(&mut self, mut secret: Secret, cx: &mut Context<'_>) {
        let Some(shared) = &mut self.shared_secret else { return };
        let mut stances = Vec::new();
        for (server, notice) in self.role.learners().iter().flat_map(|learners| learners.notices()) {
            match notice.and_then(|notice| Notice::decode(notice)) {
                Some(notice) => {
                    secret.merge(&notice.secret);
                    stances.extend(notice.stances);
                }
                None => stances.push((server, Stance::Unable)),
            }
        }
        let me = self.ensemble.settings.me;
        stances.push((me, shared.own_stance(&secret)));
        if self.role.established_leader().is_some() {
            let mut obstacles = Vec::from_iter(stances.iter().copied().filter(|it| it.1 != Stance::Ready));
            let is_absent = |id: &ServerId| stances.iter().all(|(server, _)| server != id);
            let listed = self.ensemble.settings.view.members.keys().copied();
            obstacles.extend(listed.filter(is_absent).map(|id| (id, Stance::Absent)));
            let worst = obstacles.iter().map(|it| it.1).max().unwrap_or(Stance::Ready);
            let (epoch, sessions) = (Epoch::of(cx.core.proposed()), cx.core.sessions());
            if secret.is_in_force() {
                if worst > Stance::Absent && mark("the secret is suspended for a member that cannot use it") {
                    decide(&mut secret, None, epoch); // Rule W3.
                }
            } else if worst == Stance::Ready {
                // Rule W2. A truncation may bring back a session whose end is not committed.
                let mut older = IdRanges::default();
                let ids = sessions.table.iter().map(|it| it.0).chain(sessions.uncommitted.iter().map(|it| it.1));
                older.add(ids.filter(|_| mark("older sessions keep their passwords")));
                decide(&mut secret, Some(older), epoch);
            } else if secret.version < epoch.begin().0 {
                decide(&mut secret, None, epoch); // An absent member must not bring back an earlier state.
            } else if worst == Stance::Waiting {
                secret.bytes.get_or_insert(shared.fresh); // Rule W1.
            }
            if secret.is_in_force() || worst > Stance::Absent {
                shared.clients_wait_until = Instant::default();
            }
            shared.obstacles = if secret.is_in_force() { Vec::new() } else { obstacles };
        }
        if secret != shared.secret {
            if let Some(older) = secret.older_sessions.as_mut().filter(|_| !shared.secret.is_in_force()) {
                older.add(self.clients.local().ids()); // Rule W6.
            }
            match (shared.secret.is_in_force(), secret.is_in_force()) {
                (false, true) => {
                    tracing::info!("the session secret is in force: new sessions have unguessable passwords")
                }
                (true, false) => tracing::info!("the session secret is suspended: a member cannot use it"),
                _ => {}
            }
            let recalls = shared.secret.is_in_force() && !secret.is_in_force() && shared.expects_rollback();
            for shard in 0..cx.core.settings().shard_count {
                let passwords = Box::new(Passwords::of_member(&secret));
                cx.out.mail.push((ShardId(shard), ToShard::Passwords { passwords, recalls }));
            }
            shared.secret = secret;
        }
        if let Some(learners) = self.role.learners() {
            cx.steps.master(|out| learners.set_notice(Notice::encode(&shared.obstacles, &shared.secret), out));
        }
        if let (Role::Following(following), Some(sent)) = (&self.role, &mut shared.sent_to_master) {
            let notice = Notice::encode(&stances, &shared.secret);
            if notice != *sent {
                cx.steps.learner(|out| following.learner.send_notice(notice.clone(), out));
                *sent = notice;
            }
        }
    }

    /// Call when a link to a master begins. It may be Apache, which expects no notice.
    pub(super) fn forget_masters_request(&mut self) {
        self.shared_secret.iter_mut().for_each(|shared| shared.sent_to_master = None);
    }
}
