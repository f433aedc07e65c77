//! The state and the main loop of a simulation run.
//!
//! `Cluster` holds the members, the network, the clients and the checkers. It processes one queue of events in the
//! order of simulated time, which is in microseconds. The other files of this directory implement the events.

use std::collections::{BTreeMap, VecDeque};

use ringkeeper_machines::replica::{PeerPort, ReloadOrder};
use ringkeeper_state::journal::DiskNews;
use ringkeeper_state::room::RoomNews;
use ringkeeper_wire::base::LinkId;

use super::Summary;
use super::access::AccessFiles;
use super::digest::RunDigest;
use super::ended_sessions::AwaitedEnd;
use super::expiry::ExpiryChecker;
use super::hiccups::Series;
use super::hostile_peer::HostilePeer;
use super::leases::{ClientView, Expiries};
use super::ledger::Ledger;
use super::liveness::Liveness;
use super::machine::Machine;
use super::member::Member;
use super::network::{Network, OnWire};
use super::past::PastChecker;
use super::plan::Plan;
use super::shared_session::SharedSession;
use super::standalone_expiry::StandaloneExpiryChecker;
use crate::client::Client;
use crate::commit::Commits;
use crate::failure::Failure;
use crate::net::Link;
use crate::rng::Rng;
use crate::run::{Options, Violation};
use crate::tls::TlsModel;

#[derive(Debug)]
pub(super) enum WorldEvent {
    /// An event for a member. Ignored if the member has restarted since the event was scheduled.
    Member {
        member: usize,
        incarnation: u32,
        news: MemberEvent,
    },
    Boot {
        member: usize,
    },
    DiskFault {
        member: usize,
    },
    /// A connection attempt of member `initiator` reaches member `acceptor`.
    ConnectArrives {
        initiator: usize,
        incarnation: u32,
        link: LinkId,
        acceptor: usize,
        port: PeerPort,
    },
    /// A connection attempt was not answered in time.
    ConnectFails {
        initiator: usize,
        incarnation: u32,
        link: LinkId,
    },
    /// Bytes or a notification arrive at one end of a wire.
    Wire {
        wire: u64,
        side: usize,
        what: OnWire,
    },
    /// Messages that were held back at an end may arrive now.
    WireResumes {
        wire: u64,
        side: usize,
    },
    /// All bytes that a member has sent on a link have left it.
    Drained {
        member: usize,
        incarnation: u32,
        link: LinkId,
    },
    /// The sender's TCP timeout fires, if its bytes are still unacknowledged.
    TcpTimeout {
        wire: u64,
        side: usize,
    },
    /// A client's bytes arrive at the server. The next three variants are its end of stream, and the reverse direction.
    AtServer {
        link: u64,
        bytes: Vec<u8>,
    },
    EndAtServer {
        link: u64,
    },
    AtClient {
        link: u64,
        bytes: Vec<u8>,
    },
    EndAtClient {
        link: u64,
    },
    /// The server retries reading from, or writing to, a client's socket.
    Readable {
        link: u64,
    },
    Writable {
        link: u64,
    },
    /// The server sends output that it has delayed.
    SendQueued {
        link: u64,
    },
    /// A client performs its next action.
    ClientActs {
        client: usize,
    },
    /// The next random fault begins.
    RandomFault,
    /// A recurring fault happens again.
    Repeats(Series),
    /// The operator reconfigures the ensemble, hands over leadership or stops a member.
    Operator,
    /// The operator ends a session.
    EndSession,
    /// The operator changes a member's access rules, and reloads them.
    AccessFileChanges,
    ShardLoadsRules {
        member: usize,
        shard: usize,
    },
    /// A client uses its session on several connections.
    SharedSession,
    /// A hostile peer acts.
    HostilePeer,
    HostileSends {
        member: usize,
        link: LinkId,
        bytes: Vec<u8>,
    },
    /// A partition ends for these (from, to) pairs of members.
    Unblock {
        paths: Vec<(usize, usize)>,
    },
}

/// An event inside one member: a message between replica and shard, a disk operation, or a timer.
#[derive(Clone, Debug)]
pub(super) enum MemberEvent {
    MailAtReplica {
        shard: usize,
    },
    MailAtShard {
        shard: usize,
    },
    /// An answer of the disk to the replica.
    Disk(DiskNews),
    /// A batch is on the disk, but was reported before (sabotage).
    BatchBecomesDurable,
    /// The free disk space is measured.
    MeasureFreeSpace,
    /// A disk request has failed for lack of space.
    Room(RoomNews),
    /// The oldest pending write of an epoch file or a list of servers becomes durable.
    EpochBecomesDurable,
    /// An epoch is reported before it is on the disk (sabotage).
    EpochReportedEarly,
    /// The state is read from the disk again.
    ReloadFromDisk(Box<ReloadOrder>),
    /// The next block of uncommitted records is erased from the journal.
    Rewinds(Box<super::rewinds::RewindUnderWay>),
    /// The next part of the journal is read for a learner.
    ReadJournalRange(LinkId),
    ShardTick {
        shard: usize,
    },
    /// Clients have more requests than could be served in a turn.
    ShardContinues {
        shard: usize,
    },
    ReplicaTick,
    /// The turn that the replica has asked for.
    ReplicaAlarm,
}

/// A client's connection to a member.
pub(super) struct Connection {
    pub member: usize,
    pub link: Link,
    /// Whether the client still considers itself connected.
    pub client_view: ClientView,
    /// The first bytes of an incomplete request.
    pub partial: Vec<u8>,
    /// A request that keeps the session alive has arrived since the shard read last.
    pub touches: bool,
    /// `None` for a plaintext connection.
    pub tls: Option<Box<TlsModel>>,
}

pub(crate) struct Cluster<M: Machine> {
    pub(super) options: Options,
    /// The settings and the kinds of faults of this run.
    pub(super) plan: Plan,
    pub(super) rng: Rng,
    pub(super) net_rng: Rng,
    pub(super) peer_rng: Rng,
    pub(super) disk_rng: Rng,
    pub(super) now_us: u64,
    /// The pending events, by (time, sequence number).
    pub(super) queue: BTreeMap<(u64, u64), WorldEvent>,
    pub(super) scheduled_count: u64,
    pub(super) members: Vec<Member<M>>,
    pub(super) network: Network,
    pub(super) hostile_peer: HostilePeer,
    pub(super) hostile_rng: Rng,
    /// Each member's access rules.
    pub(super) access: AccessFiles,
    /// A misbehaving client that uses one session on several connections.
    pub(super) shared: SharedSession,
    /// The true record of all proposals, commits and leaders.
    pub(super) ground_truth: Ledger,
    pub(super) connections: BTreeMap<u64, Connection>,
    /// The key in `connections` for the next client connection.
    pub(super) next_link: u64,
    pub(super) clients: Vec<Client>,
    /// The member to which each client last connected.
    pub(super) member_of_client: Vec<Option<usize>>,
    /// Checks that no leader expires a session too early.
    pub(super) expiry: ExpiryChecker,
    /// As `expiry`, for a standalone server.
    pub(super) standalone_expiry: StandaloneExpiryChecker,
    /// The newest zxid that any client has seen.
    pub(super) newest_seen_zxid: i64,
    /// When each session's expiry was committed.
    pub(super) expiries: Expiries,
    /// The operator's pending `end-session`.
    pub(super) awaited_end: Option<AwaitedEnd>,
    /// The state of the final phase, in which faults have ended and the ensemble must make progress.
    pub(super) liveness: Liveness,
    /// Checks the history feature.
    pub(super) past: PastChecker,
    pub(super) summary: Summary,
    /// A hash of all output, for comparing runs before and after a refactoring.
    pub(super) digest: RunDigest,
    trace: Trace,
}

/// The last lines of what happened.
struct Trace {
    lines: VecDeque<String>,
    max: usize,
}

/// The length of a trace, in lines. `RINGKEEPER_TRACE` sets another one.
const TRACE_LINES: usize = 200;

impl<M: Machine> Cluster<M> {
    pub(crate) fn new(options: Options, draw: impl FnOnce(&mut Rng) -> Plan) -> Cluster<M> {
        let mut root = Rng::new(options.seed);
        let plan = draw(&mut root.fork());
        let (mut client_rng, net_rng, disk_rng, rng, peer_rng, mut clock_rng) =
            (root.fork(), root.fork(), root.fork(), root.fork(), root.fork(), root.fork());
        let clients: Vec<Client> = (0..plan.client_count)
            .map(|number| Client::new(client_rng.fork(), format!("127.0.0.{}", 1 + number % 2)))
            .collect();
        let members =
            plan.votes.iter().enumerate().map(|(id, votes)| Member::new(id, *votes, &plan, &mut clock_rng)).collect();
        let expiry = ExpiryChecker::with_grace(plan.touch_delay_us());
        let trace_lines = std::env::var("RINGKEEPER_TRACE").ok().and_then(|lines| lines.parse().ok());
        let mut commits = Commits::new();
        (commits.extended_types, commits.never_used_ms) = (plan.extended_types, plan.never_used_ms);
        commits.model.quotas = plan.quotas;
        (commits.record_bytes_max, commits.local_sessions) = (plan.record_bytes_max, plan.local_sessions);
        commits.may_lack_digests = !plan.is_standalone();
        commits.capacity = plan.capacity().filter(|_| M::IS_REAL_REPLICA);
        if let Some(view) = plan.view().filter(|_| M::IS_REAL_REPLICA) {
            commits.model.set_config_znode(&view.to_text(), view.version);
            // The first leader will give the list of servers a version, which the model cannot predict.
            commits.model.leader_versions_config = plan.reconfigs && !plan.is_numbered;
        }
        let mut ledger = Ledger::new(commits, plan.quorum_rule());
        ledger.is_ensemble = M::IS_REAL_REPLICA && !plan.is_standalone();
        Cluster {
            options,
            ground_truth: ledger,
            plan,
            rng,
            net_rng,
            peer_rng,
            disk_rng,
            now_us: 1_000_000_000,
            queue: BTreeMap::new(),
            scheduled_count: 0,
            members,
            network: Network::default(),
            hostile_peer: HostilePeer::default(),
            hostile_rng: root.fork(),
            access: AccessFiles::new(root.fork()),
            shared: SharedSession::new(options.seed),
            connections: BTreeMap::new(),
            next_link: 1,
            member_of_client: vec![None; clients.len()],
            clients,
            expiry,
            standalone_expiry: StandaloneExpiryChecker::default(),
            newest_seen_zxid: 0,
            expiries: Expiries::default(),
            awaited_end: None,
            liveness: Liveness::default(),
            past: PastChecker::new(options.seed),
            summary: Summary::default(),
            digest: RunDigest::from_environment(),
            trace: Trace { lines: VecDeque::new(), max: trace_lines.unwrap_or(TRACE_LINES) },
        }
    }

    /// Injects the faults, then heals and checks liveness. `test` names the test that can repeat the run.
    pub(crate) fn run(self, test: &'static str) -> Result<Summary, Violation> {
        self.run_steps(test, Self::simulate)
    }

    /// Runs `scripted_steps`, which is the random simulation or a script, and turns its failure into a report.
    pub(super) fn run_steps(
        mut self,
        test: &'static str,
        scripted_steps: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<Summary, Violation> {
        // A panic of a machine is a violation like any other, and is reported with its trace and seed. (Where panics
        // abort, there is only the seed that the test has printed.)
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| scripted_steps(&mut self)));
        let outcome = result.unwrap_or_else(|what| {
            let text = what.downcast_ref::<String>().map(String::as_str).or(what.downcast_ref::<&str>().copied());
            Err(format!("a machine panics: {}", text.unwrap_or("no message")).into())
        });
        self.digest.print(test, self.options.seed);
        self.summary.transactions = self.ground_truth.commits.model.step_count() as u64;
        self.summary.epochs =
            self.ground_truth.leaders_by_epoch.values().filter(|leadership| leadership.established).count() as u64;
        // The initial list of servers is not a reconfiguration.
        self.summary.reconfigs = self.ground_truth.quorum_rules_in(self.ground_truth.committed()).count() as u64 - 1;
        match outcome {
            Ok(()) => Ok(self.summary),
            Err(failure) => Err(Violation {
                test,
                seed: self.options.seed,
                step: self.summary.steps,
                what: failure.report(),
                invariants: failure.invariants,
                trace: self.trace.lines.into_iter().collect(),
            }),
        }
    }

    /// A random run: schedules the actors, injects faults for the planned time, then heals and checks progress.
    fn simulate(&mut self) -> Result<(), Failure> {
        for member in 0..self.members.len() {
            // Sometimes members start late, as if an operator started them one after the other.
            let late = if self.rng.chance(300) && !self.plan.only_elections {
                self.rng.below(2_000_000)
            } else {
                self.rng.below(20_000)
            };
            self.schedule_in(late, WorldEvent::Boot { member });
        }
        for client in 0..self.clients.len() {
            let at = self.rng.below(500_000);
            self.schedule_in(at, WorldEvent::ClientActs { client });
        }
        self.draw_access_files();
        if self.shares_a_session() {
            self.schedule_in(300_000, WorldEvent::SharedSession);
        }
        // In half of the runs with `end-session` or restores, the operator does not wait for the holders.
        self.ground_truth.commits.operator_ends_at_once = self.options.seed % 32 >= 16;
        if self.ends_sessions() {
            self.schedule_in(300_000, WorldEvent::EndSession);
        }
        if self.plan.only_elections {
            self.must_survive_elections()?;
            return self.check_writer_notes();
        }
        self.schedule_in(200_000, WorldEvent::RandomFault);
        if self.plan.hostile_peers && M::IS_REAL_REPLICA && self.ground_truth.is_ensemble {
            self.schedule_in(0, WorldEvent::HostilePeer);
        }
        if self.ground_truth.is_ensemble && (self.plan.reconfigs || self.plan.hand_overs) {
            self.schedule_in(300_000, WorldEvent::Operator);
        }
        let end = self.now_us + self.plan.duration_ms * 1000;
        self.draw_routes(end);
        self.draw_firewalls(end);
        if self.has_restores() {
            self.run_with_restores(end)?;
        } else if self.ground_truth.is_ensemble && self.options.sabotage.is_none() {
            // At a random moment, try `ringkeeper recover` on copies of the disks.
            let mut rng = Rng::new(!self.options.seed);
            self.run_until(rng.between(self.now_us, end))?;
            self.test_recovery(&mut rng)?;
        }
        self.run_until(end)?;
        self.network.routes.clear();
        self.network.firewalls.clear();
        self.heal_and_check()?;
        self.check_writer_notes()
    }

    /// Processes all events before `end`. After each event, applies the faults that have become due.
    pub(super) fn run_until(&mut self, end: u64) -> Result<(), Failure> {
        while let Some(next) = self.queue.first_entry().filter(|next| next.key().0 < end) {
            let ((at, _), event) = next.remove_entry();
            self.now_us = at.max(self.now_us);
            self.summary.steps += 1;
            self.dispatch(event)?;
            for member in 0..self.members.len() {
                if self.members[member].has_lost_power() {
                    self.fail_power(member)?;
                }
                self.inject_targeted_fault(member)?;
            }
        }
        self.now_us = end.max(self.now_us);
        Ok(())
    }

    pub(super) fn schedule_at(&mut self, at: u64, event: WorldEvent) {
        self.scheduled_count += 1;
        self.queue.insert((at.max(self.now_us), self.scheduled_count), event);
    }

    pub(super) fn schedule_in(&mut self, micros: u64, event: WorldEvent) {
        self.schedule_at(self.now_us + micros, event);
    }

    pub(super) fn schedule_for_member(&mut self, member: usize, micros: u64, news: MemberEvent) {
        let incarnation = self.members[member].incarnation;
        self.schedule_in(micros, WorldEvent::Member { member, incarnation, news });
    }

    /// Adds a line to the trace, if tracing is on.
    pub(super) fn trace(&mut self, line: impl FnOnce() -> String) {
        if self.options.trace {
            if self.trace.lines.len() >= self.trace.max {
                self.trace.lines.pop_front();
            }
            self.trace.lines.push_back(format!(
                "{:6} {:10.3} ms  {}",
                self.summary.steps,
                self.now_us as f64 / 1000.0,
                line()
            ));
        }
    }

    fn dispatch(&mut self, event: WorldEvent) -> Result<(), Failure> {
        match event {
            WorldEvent::Member { member, incarnation, news } => self.dispatch_to_member(member, incarnation, news),
            WorldEvent::Boot { member } => self.boot(member),
            WorldEvent::DiskFault { member } => self.fail_disk(member),
            WorldEvent::ConnectArrives { initiator, incarnation, link, acceptor, port } => {
                self.on_connect_arrived(initiator, incarnation, link, acceptor, port)
            }
            WorldEvent::ConnectFails { initiator, incarnation, link } => {
                self.on_connect_failed(initiator, incarnation, link)
            }
            WorldEvent::Wire { wire, side, what } => self.at_wire(wire, side, what),
            WorldEvent::WireResumes { wire, side } => self.wire_resumes(wire, side),
            WorldEvent::Drained { member, incarnation, link } => self.drained(member, incarnation, link),
            WorldEvent::TcpTimeout { wire, side } => self.on_tcp_timeout(wire, side),
            WorldEvent::AtServer { link, bytes } => self.at_server(link, &bytes),
            WorldEvent::EndAtServer { link } => self.end_at_server(link),
            WorldEvent::AtClient { link, bytes } => self.at_client(link, &bytes),
            WorldEvent::EndAtClient { link } => {
                self.end_at_client(link);
                Ok(())
            }
            WorldEvent::Readable { link } => self.read_socket(link),
            WorldEvent::Writable { link } => self.flush(link),
            WorldEvent::SendQueued { link } => self.send_queued(link),
            WorldEvent::ClientActs { client } => self.run_client_action(client),
            WorldEvent::Operator => self.run_operator_action(),
            WorldEvent::EndSession => self.end_a_session(),
            WorldEvent::AccessFileChanges => {
                self.change_access_file();
                Ok(())
            }
            WorldEvent::ShardLoadsRules { member, shard } => {
                self.load_rules(member, shard);
                Ok(())
            }
            WorldEvent::SharedSession => self.use_shared_session(),
            WorldEvent::Repeats(series) => {
                self.continue_series(series);
                Ok(())
            }
            WorldEvent::RandomFault => self.inject_random_fault(),
            WorldEvent::HostilePeer => self.hostile_acts(),
            WorldEvent::HostileSends { member, link, bytes } => self.hostile_sends(member, link, &bytes),
            // Once members have failed permanently, a leftover event must not end their partition.
            WorldEvent::Unblock { .. } if self.liveness.failed_members_mask != 0 => Ok(()),
            WorldEvent::Unblock { paths } => {
                self.unblock(&paths);
                Ok(())
            }
        }
    }
}
