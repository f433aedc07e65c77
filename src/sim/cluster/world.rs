//! The world: members of an ensemble or a lone server, the network between them, clients who go from one to another, and one
//! queue of events, stepped by the seed.

use std::collections::{BTreeMap, VecDeque};

use ringkeeper_machines::replica::room::RoomNews;
use ringkeeper_machines::replica::{PeerPort, Rereading};
use ringkeeper_state::journal::DiskNews;
use ringkeeper_wire::base::LinkId;

use super::super::client::Client;
use super::super::commit::Commits;
use super::super::net::Link;
use super::super::rng::Rng;
use super::super::run::{Options, Violation};
use super::super::tls::Records;
use super::Summary;
use super::expiry::Ears;
use super::history::History;
use super::hostile_peer::Stranger;
use super::leases::{Belief, Expiries};
use super::liveness::Calm;
use super::machine::Machine;
use super::member::Member;
use super::network::{Network, OnWire};
use super::plan::Plan;
use super::standalone_expiry::Silence;

#[derive(Debug)]
pub enum Happening {
    /// News for a member. Ignored if the member has been restarted since.
    Member {
        member: usize,
        life: u32,
        news: News,
    },
    Boot {
        member: usize,
    },
    DiskHurt {
        member: usize,
    },
    /// A dialled connection reaches the other member.
    Called {
        caller: usize,
        life: u32,
        link: LinkId,
        goal: usize,
        port: PeerPort,
    },
    /// A connection attempt was not answered in time.
    CallFails {
        caller: usize,
        life: u32,
        link: LinkId,
    },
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
        life: u32,
        link: LinkId,
    },
    /// The sender gives up, if nothing has arrived since.
    WireGivenUp {
        wire: u64,
        side: usize,
    },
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
    Readable {
        link: u64,
    },
    Writable {
        link: u64,
    },
    Act {
        client: usize,
    },
    Chaos,
    Operator,
    /// A stranger acts.
    Stranger,
    StrangerSays {
        member: usize,
        link: LinkId,
        bytes: Vec<u8>,
    },
    /// A fault that lasted ends.
    Unblock {
        paths: Vec<(usize, usize)>,
    },
}

/// News for a member's state machines from its own driver.
#[derive(Clone, Debug)]
pub enum News {
    MailAtReplica {
        shard: usize,
    },
    MailAtShard {
        shard: usize,
    },
    /// An answer of the disk to the replica.
    Disk(DiskNews),
    /// A batch is on the disk, but was reported before (sabotage).
    DiskLands,
    /// The room on the disk is measured.
    Measures,
    Room(RoomNews),
    EpochLands,
    /// An epoch is reported before it is on the disk (sabotage).
    EpochTold,
    /// The state is read from the disk again.
    Rereads(Box<Rereading>),
    /// A stretch of the journal is read for a learner.
    StretchSteps(LinkId),
    ShardTick {
        shard: usize,
    },
    /// Clients have more requests than could be served in a turn.
    ShardGoesOn {
        shard: usize,
    },
    ReplicaTick,
}

/// A client's connection to a member.
pub struct Visit {
    pub member: usize,
    pub link: Link,
    pub belief: Belief,
    /// The first bytes of an incomplete request.
    pub heard: Vec<u8>,
    /// A request that keeps the session alive has arrived since the shard read last.
    pub touches: bool,
    /// `None`: it comes without TLS.
    pub records: Option<Box<Records>>,
}

pub struct Cluster<M: Machine> {
    pub(super) options: Options,
    pub(super) plan: Plan,
    pub(super) rng: Rng,
    pub(super) net_dice: Rng,
    pub(super) peer_dice: Rng,
    pub(super) disk_dice: Rng,
    pub(super) now: u64,
    pub(super) queue: BTreeMap<(u64, u64), Happening>,
    pub(super) planned: u64,
    pub(super) members: Vec<Member<M>>,
    pub(super) network: Network,
    pub(super) stranger: Stranger,
    pub(super) stranger_dice: Rng,
    pub(super) history: History,
    pub(super) visits: BTreeMap<u64, Visit>,
    pub(super) next_link: u64,
    pub(super) clients: Vec<Client>,
    /// The member that each client was on last.
    pub(super) homes: Vec<Option<usize>>,
    pub(super) ears: Ears,
    /// As `ears`, for a lone server.
    pub(super) silence: Silence,
    /// The newest zxid shown to anybody.
    pub(super) shown: i64,
    pub(super) expiries: Expiries,
    pub(super) calm: Calm,
    pub(super) summary: Summary,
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
    pub fn new(options: Options, draw: impl FnOnce(&mut Rng) -> Plan) -> Cluster<M> {
        let mut root = Rng::new(options.seed);
        let plan = draw(&mut root.fork());
        let (mut crowd_dice, net_dice, disk_dice, rng, peer_dice, mut clock_dice) =
            (root.fork(), root.fork(), root.fork(), root.fork(), root.fork(), root.fork());
        let clients: Vec<Client> = (0..plan.client_count)
            .map(|number| Client::new(crowd_dice.fork(), format!("127.0.0.{}", 1 + number % 2)))
            .collect();
        let members =
            plan.votes.iter().enumerate().map(|(id, votes)| Member::new(id, *votes, &plan, &mut clock_dice)).collect();
        let ears = Ears::with_grace(plan.word_us());
        let told = std::env::var("RINGKEEPER_TRACE").ok().and_then(|lines| lines.parse().ok());
        let mut commits = Commits::new(plan.extended_types, plan.never_used_ms, plan.quotas);
        (commits.record_bytes_max, commits.local_sessions) = (plan.record_bytes_max, plan.local_sessions);
        commits.capacity = plan.capacity().filter(|_| M::SPEAKS_ZAB);
        if let Some(view) = plan.view().filter(|_| M::SPEAKS_ZAB) {
            commits.model.show_members(&view.to_text(), view.version);
            commits.model.numbers_list = plan.reconfigs && !plan.is_numbered;
        }
        Cluster {
            options,
            history: History::new(commits, plan.electorate(), M::SPEAKS_ZAB && !plan.is_alone()),
            plan,
            rng,
            net_dice,
            peer_dice,
            disk_dice,
            now: 1_000_000_000,
            queue: BTreeMap::new(),
            planned: 0,
            members,
            network: Network::default(),
            stranger: Stranger::default(),
            stranger_dice: root.fork(),
            visits: BTreeMap::new(),
            next_link: 1,
            homes: vec![None; clients.len()],
            clients,
            ears,
            silence: Silence::default(),
            shown: 0,
            expiries: Expiries::default(),
            calm: Calm::default(),
            summary: Summary::default(),
            trace: Trace { lines: VecDeque::new(), max: told.unwrap_or(TRACE_LINES) },
        }
    }

    /// Lives through the whole night, then heals and comes to rest. `test`: the one that can do so again.
    pub fn run(mut self, test: &'static str) -> Result<Summary, Violation> {
        // A machine that panics breaks a promise like any other, and is told of with its trace and seed. (Where
        // panics abort, the seed printed by the test before each night has to do.)
        let lived = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.live()));
        let outcome = lived.unwrap_or_else(|what| {
            let text = what.downcast_ref::<String>().map(String::as_str).or(what.downcast_ref::<&str>().copied());
            Err(format!("a machine panics: {}", text.unwrap_or("without a word")))
        });
        self.summary.transactions = self.history.commits.model.step_count() as u64;
        self.summary.epochs = self.history.reigns.values().filter(|reign| reign.established).count() as u64;
        self.summary.reconfigs = self.history.lists_in(self.history.committed()).count() as u64 - 1;
        match outcome {
            Ok(()) => Ok(self.summary),
            Err(what) => Err(Violation {
                test,
                seed: self.options.seed,
                step: self.summary.steps,
                what,
                trace: self.trace.lines.into_iter().collect(),
            }),
        }
    }

    fn live(&mut self) -> Result<(), String> {
        for member in 0..self.members.len() {
            // Sometimes members start late, as if an operator started them one after the other.
            let late = if self.rng.chance(300) { self.rng.below(2_000_000) } else { self.rng.below(20_000) };
            self.plan_in(late, Happening::Boot { member });
        }
        for client in 0..self.clients.len() {
            let at = self.rng.below(500_000);
            self.plan_in(at, Happening::Act { client });
        }
        self.plan_in(200_000, Happening::Chaos);
        if self.plan.strangers && M::SPEAKS_ZAB && self.history.has_leaders {
            self.plan_in(0, Happening::Stranger);
        }
        if self.history.has_leaders && (self.plan.reconfigs || self.plan.hand_overs) {
            self.plan_in(300_000, Happening::Operator);
        }
        let end = self.now + self.plan.night_ms * 1000;
        if self.history.has_leaders && self.options.sabotage.is_none() {
            let mut rng = Rng::new(!self.options.seed);
            self.run_until(rng.between(self.now, end))?;
            self.rehearse_recovery(&mut rng)?;
        }
        self.run_until(end)?;
        self.come_to_rest()
    }

    pub(super) fn run_until(&mut self, end: u64) -> Result<(), String> {
        while let Some(next) = self.queue.first_entry().filter(|next| next.key().0 < end) {
            let ((at, _), happening) = next.remove_entry();
            self.now = at.max(self.now);
            self.summary.steps += 1;
            self.happen(happening)?;
            for member in 0..self.members.len() {
                if self.members[member].is_cut() {
                    self.cut_power(member)?;
                }
                self.strike(member)?;
            }
        }
        self.now = end.max(self.now);
        Ok(())
    }

    pub(super) fn plan_at(&mut self, at: u64, happening: Happening) {
        self.planned += 1;
        self.queue.insert((at.max(self.now), self.planned), happening);
    }

    pub(super) fn plan_in(&mut self, micros: u64, happening: Happening) {
        self.plan_at(self.now + micros, happening);
    }

    pub(super) fn plan_member(&mut self, member: usize, micros: u64, news: News) {
        let life = self.members[member].life;
        self.plan_in(micros, Happening::Member { member, life, news });
    }

    pub(super) fn note(&mut self, line: impl FnOnce() -> String) {
        if self.options.trace {
            if self.trace.lines.len() >= self.trace.max {
                self.trace.lines.pop_front();
            }
            self.trace.lines.push_back(format!(
                "{:6} {:10.3} ms  {}",
                self.summary.steps,
                self.now as f64 / 1000.0,
                line()
            ));
        }
    }

    fn happen(&mut self, happening: Happening) -> Result<(), String> {
        match happening {
            Happening::Member { member, life, news } => self.happen_in_member(member, life, news),
            Happening::Boot { member } => self.boot(member),
            Happening::DiskHurt { member } => {
                self.hurt_disk(member);
                Ok(())
            }
            Happening::Called { caller, life, link, goal, port } => self.called(caller, life, link, goal, port),
            Happening::CallFails { caller, life, link } => self.call_fails(caller, life, link),
            Happening::Wire { wire, side, what } => self.at_wire(wire, side, what),
            Happening::WireResumes { wire, side } => self.wire_resumes(wire, side),
            Happening::Drained { member, life, link } => self.drained(member, life, link),
            Happening::WireGivenUp { wire, side } => self.wire_given_up(wire, side),
            Happening::AtServer { link, bytes } => self.at_server(link, &bytes),
            Happening::EndAtServer { link } => self.end_at_server(link),
            Happening::AtClient { link, bytes } => self.at_client(link, &bytes),
            Happening::EndAtClient { link } => {
                self.end_at_client(link);
                Ok(())
            }
            Happening::Readable { link } => self.read_socket(link),
            Happening::Writable { link } => self.flush(link),
            Happening::Act { client } => self.act(client),
            Happening::Operator => self.operate(),
            Happening::Chaos => self.chaos(),
            Happening::Stranger => self.stranger_acts(),
            Happening::StrangerSays { member, link, bytes } => self.stranger_says(member, link, &bytes),
            Happening::Unblock { .. } if self.calm.sick != 0 => Ok(()), // It would end a cut that is to last.
            Happening::Unblock { paths } => {
                self.unblock(&paths);
                Ok(())
            }
        }
    }
}
