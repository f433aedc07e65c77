//! The traits through which the event loop (`driver.rs`) calls the shard and the replica, so that tests can substitute
//! other implementations. Most methods forward to the method of the same name on [`shard::Shard`] or
//! [`replica::Replica`]. This file also has the queue through which the control thread runs calls on an executor.

use std::io::IoSlice;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ringkeeper_auth::sasl::TicketNews;
use ringkeeper_http::{CallSender, MachineCall};
use ringkeeper_machines::replica::room::RoomNews;
use ringkeeper_machines::replica::{PeerNews, Reload, ReloadOrder, ReloadResult, StretchNews};
use ringkeeper_machines::shard::SecureNews;
use ringkeeper_machines::{replica, shard};
use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{HostFacts, ToReplica, ToShard};
use ringkeeper_state::session::Secret;
use ringkeeper_state::writers::Unsaved;
use ringkeeper_wire::base::{ConnId, Instant, LinkId, Now, Zxid, limits};

use super::helper::News;
use super::wake::Wake;
use crate::disk::progress::Ledger;

/// The methods of a shard that the driver calls; see [`shard::Shard`].
pub trait ShardMachine: Send + 'static {
    fn on_accept(&mut self, peer: SocketAddr, now: Now, out: &mut shard::Effects) -> ConnId;
    fn on_bytes(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut shard::Effects);
    fn on_hangup(&mut self, conn: ConnId, out: &mut shard::Effects);
    fn on_mail(&mut self, mail: ToShard, now: Now, out: &mut shard::Effects);
    fn on_tick(&mut self, now: Now, out: &mut shard::Effects);
    /// The connection's buffer of replies. The driver removes what it has sent, then calls `on_flushed`.
    fn output(&mut self, conn: ConnId) -> &mut Vec<u8>;
    fn on_flushed(&mut self, conn: ConnId, now: Now, out: &mut shard::Effects);
    fn wants_input(&mut self, conn: ConnId) -> bool;
    fn on_turn_end(&mut self, now: Now, out: &mut shard::Effects);
    /// Whether deferred work is left, so that the next turn must follow at once.
    fn has_left(&self) -> bool;
    /// Whether the output has only replies that the shard made by itself (as for reads), while the client's next
    /// request waits for the replica. The driver may then wait briefly, and send all replies together.
    fn is_half_answered(&self, conn: ConnId) -> bool;
    /// Whether the connection has requests that wait for a later turn.
    fn is_deferred(&self, _conn: ConnId) -> bool {
        false
    }
    /// Whether the connection has pending requests while no leader answers this member.
    fn waits_for_quorum(&self, _conn: ConnId, _now: Now) -> bool {
        false
    }
    /// Whether any client could get a session now.
    fn serves(&self) -> bool {
        true
    }
    /// Whether any client has a watch. If not, the shard need not be woken for a commit that answers none of its
    /// clients.
    fn has_watches(&self) -> bool {
        true
    }
    fn begin_turn(&mut self) {}
    /// The time that one kind of deferred work may take in this turn.
    fn slice_nanos(&self) -> u64 {
        limits::TURN_NANOS
    }
    /// The cost of this turn's new watch events.
    fn new_event_nanos(&self) -> u64 {
        0
    }
    /// Deducts time from the turn's budget.
    fn charge(&mut self, _nanos: u64) {}
    /// Holds back output that may have become stale while the thread was paused.
    fn withhold_after_pause(&mut self, _now: Now) {}
    /// Does some deferred work. Returns whether watch events are left.
    fn continue_work(&mut self, takes_requests: bool, now: Now, out: &mut shard::Effects) -> bool {
        if takes_requests {
            self.on_turn_end(now, out);
        }
        false
    }
    /// Begins to sample requests for the histograms of latencies.
    fn sample_requests(&mut self) {}
    /// Tells when this turn began to send its replies, and when it had finished.
    fn time_samples(&mut self, _answered: Instant, _sent: Instant) {}
    /// Takes a four-letter word with a long listing, for the control thread.
    fn take_list_order(&mut self) -> Option<shard::ListOrder> {
        None
    }
    fn count(&mut self, _counter: Counter) {}
    fn on_refused(&mut self, _peer: IpAddr, _reason: &str, _now: Now) {
        self.count(Counter::ConnectionRejected);
    }
    /// Restarts the idle timer of a new connection that the driver has not had time to read.
    fn on_kept_waiting(&mut self, _conn: ConnId, _now: Now) {}
    /// Whether the output has no reply, only watch events.
    fn has_only_events(&self, _conn: ConnId) -> bool {
        false
    }
    /// Reports unsent bytes in the socket, and whether the client has taken any. Returns whether it had a session.
    fn on_backlog(&mut self, _conn: ConnId, _has_taken: bool, _now: Now, _out: &mut shard::Effects) -> bool {
        false
    }
    /// When a closing connection with undelivered replies must be reset. `None` without a session.
    fn take_delivery_deadline(&mut self, _conn: ConnId, _now: Now) -> Option<Instant> {
        None
    }
    /// Lets the shard lend long replies.
    fn allow_lending(&mut self, _conn: ConnId) {}
    fn is_lending(&self, _conn: ConnId) -> bool {
        false
    }
    /// The buffers for the next send: the output from offset `sent`, then the lent reply.
    fn lent(&self, _conn: ConnId, _sent: usize) -> Vec<IoSlice<'_>> {
        Vec::new()
    }
    fn on_lent_sent(&mut self, _conn: ConnId, _count: usize, _now: Now) {}
    /// Whether more pieces of a reply follow the current output.
    fn reads_long_answer(&self, _conn: ConnId) -> bool {
        false
    }
    /// Reports an event of the connection's TLS layer.
    fn on_secure(&mut self, conn: ConnId, news: SecureNews<'_>, now: Now, out: &mut shard::Effects);
    /// Makes the shard refuse all writes, while the audit log cannot record them.
    fn refuse_writes(&mut self, refuses: bool);
    /// The writes that the access rules have refused, for the audit log.
    fn refused_writes(&mut self) -> Option<&mut Vec<ringkeeper_state::mail::Audited>> {
        None
    }
    /// Delivers the result of one step of a Kerberos login.
    fn on_login(&mut self, conn: ConnId, news: TicketNews, now: Now, out: &mut shard::Effects);
}

/// The methods of the replica that the driver calls; see [`replica::Replica`].
pub trait ReplicaMachine: Send + 'static {
    fn prefetch(&self, _mail: &[ToReplica]) {}
    /// Records when the replica's part of this turn begins, to time the stages of writes.
    fn on_clock(&mut self, _now: Instant) {}
    /// Records when this turn's requests were ordered, to time the stages of writes.
    fn on_ordered(&mut self, _now: Instant) {}
    fn on_mail(&mut self, mail: ToReplica, now: Now, out: &mut replica::Effects);
    fn on_turn_end(&mut self, now: Now, out: &mut replica::Effects);
    fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut replica::Effects);
    fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut replica::Effects);
    /// A job for another thread, which reads the state from disk again. Its result goes to `on_reloaded`.
    fn reload_order(&self, what: Reload) -> ReloadOrder;
    fn on_reloaded(&mut self, _reread: ReloadResult, _now: Now, _out: &mut replica::Effects) {}
    /// Delivers a part of the journal that was read for a learner.
    fn on_stretch(&mut self, news: StretchNews, now: Now, out: &mut replica::Effects);
    fn on_tick(&mut self, now: Now, out: &mut replica::Effects);
    fn on_host(&mut self, facts: HostFacts);
    fn may_serve(&self) -> bool;
    fn last_logged(&self) -> Zxid;
    fn last_durable(&self) -> Zxid;
    fn leads(&self) -> bool;
    /// Hands over leadership and clients before a stop. Call it until it returns true.
    fn leave(&mut self, _now: Now, _out: &mut replica::Effects) -> bool {
        true
    }
    /// Reports why an outgoing connection failed, as text for the operator. [`PeerNews::Closed`] follows for the link.
    fn on_dial_failed(&mut self, _link: LinkId, _why: &str) {}
    /// Called once if reconfiguration is enabled, with the stored membership key and random bytes for a new key.
    fn on_keys(&mut self, _kept: Option<[u8; 32]>, _fresh: [u8; 32]) {}
    /// Reports the source address of this member's latest outgoing connection.
    fn on_own_address(&mut self, _address: std::net::IpAddr) {}
    /// The membership key, which the driver stores and uses to authenticate connecting servers.
    fn members_key(&self) -> Option<&[u8; 32]> {
        None
    }
    /// The generated session secret of a member, which the driver stores.
    fn session_secret(&self) -> Option<&Secret> {
        None
    }
    /// The contents for the files `has-journal` and `identity`.
    fn ledger(&self) -> Ledger {
        Ledger::default()
    }
    /// Reports free disk space, or a write that found the disk full. By default a full disk is an ordinary disk
    /// failure.
    fn on_room(&mut self, news: RoomNews, now: Now, out: &mut replica::Effects) {
        let what = "the disk is full".to_owned();
        match news {
            RoomNews::Measured(_) => {}
            RoomNews::NoneForSnapshot(zxid) => self.on_disk(DiskNews::SnapshotFailed(zxid, what), now, out),
            _ => self.on_disk(DiskNews::Failed(what), now, out),
        }
    }
    /// Reports the outcome of a truncation of the journal.
    fn on_rewound(&mut self, _outcome: replica::Rewound, _now: Now, _out: &mut replica::Effects) {}
    /// Starts recording which client made each transaction.
    fn note_writers(&mut self, _now: Now) {}
    /// Takes these records for writing. `is_lost`: the driver has lost earlier records, and needs them again.
    fn take_writer_notes(&mut self, _is_lost: bool) -> Option<Unsaved> {
        None
    }
    /// Whether disk space is low and no old snapshot is left to delete.
    fn is_short_of_room(&self) -> bool {
        false
    }
    /// Whether free disk space is below the warning threshold.
    fn is_low_on_space(&self) -> bool {
        false
    }
}

impl ShardMachine for shard::Shard {
    #[inline]
    fn begin_turn(&mut self) {
        self.begin_turn();
    }
    #[inline]
    fn slice_nanos(&self) -> u64 {
        self.slice_nanos()
    }
    fn new_event_nanos(&self) -> u64 {
        self.new_event_nanos()
    }
    #[inline]
    fn charge(&mut self, nanos: u64) {
        self.charge(nanos);
    }
    #[inline]
    fn withhold_after_pause(&mut self, now: Now) {
        self.withhold_after_pause(now);
    }
    #[inline]
    fn continue_work(&mut self, takes_requests: bool, now: Now, out: &mut shard::Effects) -> bool {
        self.continue_work(takes_requests, now, out)
    }
    #[inline]
    fn take_list_order(&mut self) -> Option<shard::ListOrder> {
        self.take_list_order()
    }
    fn sample_requests(&mut self) {
        self.sample_requests();
    }
    #[inline]
    fn time_samples(&mut self, answered: Instant, sent: Instant) {
        self.time_samples(answered, sent);
    }
    fn has_watches(&self) -> bool {
        self.has_watches()
    }
    fn serves(&self) -> bool {
        self.serves()
    }
    fn count(&mut self, counter: Counter) {
        self.count(counter);
    }
    fn on_refused(&mut self, peer: IpAddr, reason: &str, now: Now) {
        self.on_refused(peer, reason, now);
    }
    fn on_kept_waiting(&mut self, conn: ConnId, now: Now) {
        self.on_kept_waiting(conn, now);
    }
    fn on_accept(&mut self, peer: SocketAddr, now: Now, out: &mut shard::Effects) -> ConnId {
        self.on_accept(peer, now, out)
    }
    fn on_bytes(&mut self, conn: ConnId, bytes: &[u8], now: Now, out: &mut shard::Effects) {
        self.on_bytes(conn, bytes, now, out);
    }
    fn on_hangup(&mut self, conn: ConnId, out: &mut shard::Effects) {
        self.on_hangup(conn, out);
    }
    fn on_mail(&mut self, mail: ToShard, now: Now, out: &mut shard::Effects) {
        self.on_mail(mail, now, out);
    }
    fn on_tick(&mut self, now: Now, out: &mut shard::Effects) {
        self.on_tick(now, out);
    }
    fn output(&mut self, conn: ConnId) -> &mut Vec<u8> {
        self.output(conn)
    }
    fn has_only_events(&self, conn: ConnId) -> bool {
        self.has_only_events(conn)
    }
    fn on_backlog(&mut self, conn: ConnId, has_taken: bool, now: Now, out: &mut shard::Effects) -> bool {
        self.on_backlog(conn, has_taken, now, out)
    }
    fn take_delivery_deadline(&mut self, conn: ConnId, now: Now) -> Option<Instant> {
        self.take_delivery_deadline(conn, now)
    }
    fn allow_lending(&mut self, conn: ConnId) {
        self.allow_lending(conn);
    }
    fn is_lending(&self, conn: ConnId) -> bool {
        self.is_lending(conn)
    }
    fn lent(&self, conn: ConnId, sent: usize) -> Vec<IoSlice<'_>> {
        self.lent(conn, sent)
    }
    fn on_lent_sent(&mut self, conn: ConnId, count: usize, now: Now) {
        self.on_lent_sent(conn, count, now);
    }
    fn on_flushed(&mut self, conn: ConnId, now: Now, out: &mut shard::Effects) {
        self.on_flushed(conn, now, out);
    }
    fn wants_input(&mut self, conn: ConnId) -> bool {
        self.wants_input(conn)
    }
    fn is_deferred(&self, conn: ConnId) -> bool {
        self.is_deferred(conn)
    }
    fn waits_for_quorum(&self, conn: ConnId, now: Now) -> bool {
        self.waits_for_quorum(conn, now)
    }
    fn on_turn_end(&mut self, now: Now, out: &mut shard::Effects) {
        self.on_turn_end(now, out);
    }
    fn is_half_answered(&self, conn: ConnId) -> bool {
        self.is_half_answered(conn)
    }
    fn reads_long_answer(&self, conn: ConnId) -> bool {
        self.reads_long_answer(conn)
    }
    fn has_left(&self) -> bool {
        self.has_left()
    }
    fn on_secure(&mut self, conn: ConnId, news: SecureNews<'_>, now: Now, out: &mut shard::Effects) {
        self.on_secure(conn, news, now, out);
    }
    fn refuse_writes(&mut self, refuses: bool) {
        self.refuse_writes(refuses);
    }
    fn refused_writes(&mut self) -> Option<&mut Vec<ringkeeper_state::mail::Audited>> {
        Some(self.refused_writes())
    }
    fn on_login(&mut self, conn: ConnId, news: TicketNews, now: Now, out: &mut shard::Effects) {
        self.on_login(conn, news, now, out);
    }
}

impl ReplicaMachine for replica::Replica {
    fn note_writers(&mut self, now: Now) {
        self.note_writers(now);
    }
    fn take_writer_notes(&mut self, is_lost: bool) -> Option<Unsaved> {
        self.take_writer_notes(is_lost)
    }
    fn is_short_of_room(&self) -> bool {
        self.standing().is_some_and(|standing| standing.is_short)
    }
    fn is_low_on_space(&self) -> bool {
        self.is_low_on_space()
    }
    fn on_room(&mut self, news: RoomNews, now: Now, out: &mut replica::Effects) {
        self.on_room(news, now, out);
    }
    fn on_rewound(&mut self, outcome: replica::Rewound, now: Now, out: &mut replica::Effects) {
        self.on_rewound(outcome, now, out);
    }
    fn on_keys(&mut self, kept: Option<[u8; 32]>, fresh: [u8; 32]) {
        self.on_keys(kept, fresh);
    }
    fn on_own_address(&mut self, address: std::net::IpAddr) {
        self.on_own_address(address);
    }
    fn members_key(&self) -> Option<&[u8; 32]> {
        self.members_key()
    }
    fn session_secret(&self) -> Option<&Secret> {
        self.session_secret()
    }
    fn ledger(&self) -> Ledger {
        Ledger { progress: self.progress(), identity: self.identity() }
    }
    fn on_clock(&mut self, now: Instant) {
        self.on_clock(now);
    }
    fn on_ordered(&mut self, now: Instant) {
        self.on_ordered(now);
    }
    fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        self.on_dial_failed(link, why);
    }
    fn prefetch(&self, mail: &[ToReplica]) {
        self.prefetch(mail);
    }
    fn on_mail(&mut self, mail: ToReplica, now: Now, out: &mut replica::Effects) {
        self.on_mail(mail, now, out);
    }
    fn on_turn_end(&mut self, now: Now, out: &mut replica::Effects) {
        self.on_turn_end(now, out);
    }
    fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut replica::Effects) {
        self.on_disk(news, now, out);
    }
    fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut replica::Effects) {
        self.on_peer(news, now, out);
    }
    fn reload_order(&self, what: Reload) -> ReloadOrder {
        self.reload_order(what)
    }
    fn on_reloaded(&mut self, reloaded: ReloadResult, now: Now, out: &mut replica::Effects) {
        self.on_reloaded(reloaded, now, out);
    }
    fn on_stretch(&mut self, news: StretchNews, now: Now, out: &mut replica::Effects) {
        self.on_stretch(news, now, out);
    }
    fn on_tick(&mut self, now: Now, out: &mut replica::Effects) {
        self.on_tick(now, out);
    }
    fn on_host(&mut self, facts: HostFacts) {
        self.on_host(facts);
    }
    fn may_serve(&self) -> bool {
        self.may_serve()
    }
    fn last_logged(&self) -> Zxid {
        self.last_logged()
    }
    fn last_durable(&self) -> Zxid {
        self.last_durable()
    }
    fn leads(&self) -> bool {
        self.leads()
    }
    fn leave(&mut self, now: Now, out: &mut replica::Effects) -> bool {
        self.leave(now, out)
    }
}

/// The executor's end of the control thread's calls. A turn without calls pays one load of a flag.
pub(crate) struct MachineCalls<M, E>(Arc<News<MachineCall<M, E>>>);

impl<M: 'static, E: 'static> MachineCalls<M, E> {
    pub(crate) fn new(executor: &Arc<Wake>) -> MachineCalls<M, E> {
        MachineCalls(Arc::new(News::new(executor.clone())))
    }

    /// The other end.
    pub(crate) fn sender(&self) -> CallSender<M, E> {
        let news = self.0.clone();
        Box::new(move |call| news.send([call]))
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.0.has_pending()
    }

    #[inline]
    pub(crate) fn run(&self, machine: &mut M, now: Now, out: &mut E) {
        if self.has_pending() {
            let mut calls = Vec::new();
            self.0.take(&mut calls);
            calls.into_iter().for_each(|call| call(machine, now, out));
        }
    }
}
