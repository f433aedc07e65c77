//! The steps from which the scripted simulations in this directory are built.
//!
//! Members and clients are identified by their indexes from 0, and times are in milliseconds. A step fails if any check
//! of the simulator fails while it runs.

use ringkeeper_machines::replica::{PeerPort, Replica};
use ringkeeper_wire::base::{Acl, Epoch, OPEN_ACL, ServerId, Zxid};
use ringkeeper_wire::marks;

use crate::client::ClientState;
use crate::cluster::hiccups::Hiccup;
use crate::cluster::lasting_faults::{FOREVER_US, LastingFault};
use crate::cluster::member::Stop;
use crate::cluster::network::OnWire;
use crate::cluster::peers::{ELECTION_PORT, host};
use crate::cluster::routes::Route;
use crate::cluster::world::{Cluster, MemberEvent, WorldEvent};
use crate::disk::BitFlip;
use crate::failure::{Failure, violation};
use crate::protocol::Op;

pub(super) type Script = Cluster<Replica>;
pub(super) type Step<T = ()> = Result<T, Failure>;

/// The client that the steps control. Client 0 sends the background writes.
pub(super) const CLIENT: usize = 1;

/// A duration longer than any run.
pub(super) const FOREVER_MS: u64 = FOREVER_US / 1000;

pub(super) fn set(value: &[u8]) -> Op {
    Op::SetData { path: "/".into(), data: Some(value.into()), version: -1 }
}

pub(super) fn reconfig(joining: String, leaving: &str) -> Op {
    Op::Reconfig { joining, leaving: leaving.into(), members: None, version: -1 }
}

pub(super) fn create(path: &str, acl: &[Acl]) -> Op {
    Op::Create { code: 1, path: path.into(), data: None, acl: Some(acl.into()), flags: 0, ttl: 0 }
}

pub(super) fn create_ephemeral(path: &str) -> Op {
    Op::Create { code: 1, path: path.into(), data: None, acl: Some(OPEN_ACL.to_vec()), flags: 1, ttl: 0 }
}

pub(super) fn read() -> Op {
    Op::GetData { path: "/".into(), watch: false }
}

pub(super) fn watch() -> Op {
    Op::GetData { path: "/".into(), watch: true }
}

/// A `reconfig` that makes the member a voter with this quorum port.
pub(super) fn add_voter(member: usize, quorum_port: u16) -> Op {
    let line = format!("server.{}={}:{quorum_port}:{ELECTION_PORT}:participant;0.0.0.0:2181", member + 1, host(member));
    reconfig(line, "")
}

/// Reports a violation of `invariant` unless `condition`. `what` describes the expectation.
pub(super) fn require(condition: bool, invariant: u8, what: &str) -> Step {
    if condition { Ok(()) } else { Err(violation!([invariant], "expected that {what}")) }
}

// Time.
impl Script {
    pub(super) fn wait_ms(&mut self, ms: u64) -> Step {
        self.run_until(self.now_us + ms * 1000)
    }

    /// Runs the simulation until just after the event that makes the condition true. Fails after a timeout.
    pub(super) fn until(&mut self, what: &str, condition: impl Fn(&Script) -> bool) -> Step {
        self.until_or_violate(&[], what, condition)
    }

    /// Like `until`, but a timeout counts as a violation of the invariants in `by`.
    pub(super) fn until_or_violate(&mut self, by: &[u8], what: &str, condition: impl Fn(&Script) -> bool) -> Step {
        let end = self.now_us + self.plan.election_us();
        while !condition(self) {
            let next = self.queue.keys().next().map(|(at, _)| *at).filter(|at| *at < end);
            self.run_until(next.ok_or_else(|| violation!(*by, "timed out waiting until {what}"))? + 1)?;
        }
        Ok(())
    }

    /// Runs `steps`. Reports a violation of `invariant` if they fail or take longer than `ms`.
    pub(super) fn within_ms_or_violate(
        &mut self,
        ms: u64,
        invariant: u8,
        steps: impl FnOnce(&mut Script) -> Step,
    ) -> Step {
        let began = self.now_us;
        steps(self).map_err(|why| why.breaks(&[invariant]))?;
        match (self.now_us - began) / 1000 {
            took if took > ms => Err(violation!([invariant], "the steps took {took} ms, the limit is {ms} ms")),
            _ => Ok(()),
        }
    }

    /// Runs until the next event is a timer tick of the member `of`.
    pub(super) fn until_tick(&mut self, of: usize) -> Step {
        self.until("the member ticks", |s| matches!(s.queue.values().next(), Some(WorldEvent::Member { member, news: MemberEvent::ReplicaTick, .. }) if *member == of))
    }

    /// Runs until the code branch with this name has been reached.
    pub(super) fn until_mark(&mut self, mark: &str) -> Step {
        self.until(mark, |_| marks::is_reached(mark))
    }

    /// Waits until all running members serve, and have leases.
    pub(super) fn await_all_serving(&mut self) -> Step {
        self.until_or_violate(&[39], "all members serve", |s| {
            s.members.iter().all(|it| it.server.is_none() || s.serves(it.id)) || s.plan.is_standalone() && s.is_open(0)
        })?;
        self.wait_ms(200)
    }
}

// Members.
impl Script {
    pub(super) fn start_all(&mut self) -> Step {
        // Start in the liveness phase, which has no random faults.
        (self.liveness.began, self.liveness.allows_reconfig) = (Some(self.now_us), true);
        self.past.queries_per_mille = 0;
        (0..self.members.len()).try_for_each(|member| self.boot(member))?;
        self.await_all_serving()
    }

    /// The epoch of the latest leader.
    pub(super) fn epoch(&self) -> Epoch {
        self.ground_truth.leaders_by_epoch.keys().next_back().copied().unwrap_or_default()
    }

    /// The first `N` members in this order: the leader, the other voters by descending id, then the observers.
    pub(super) fn roles<const N: usize>(&self) -> [usize; N] {
        let leader = self.ground_truth.leaders_by_epoch[&self.epoch()].member;
        let mut members = Vec::from_iter((0..self.members.len()).rev());
        members.sort_by_key(|member| (*member != leader, !self.members[*member].votes));
        std::array::from_fn(|at| members[at])
    }

    pub(super) fn stop(&mut self, member: usize) {
        self.stop_member(member, Stop::Kill);
    }

    pub(super) fn restart(&mut self, member: usize) -> Step {
        self.stop(member);
        self.boot(member)
    }

    pub(super) fn pause_ms(&mut self, member: usize, ms: u64) {
        self.inject_hiccup(Hiccup::Pause, &[member], ms * 1000);
    }

    pub(super) fn hand_over_to(&mut self, successor: usize) -> Step {
        let [leader] = self.roles();
        self.hand_over(leader, Some(ServerId(successor as i64 + 1)))?.map(drop).map_err(Failure::from)
    }

    /// Hands leadership to the member if necessary, and waits 500 ms.
    pub(super) fn make_leader(&mut self, member: usize) -> Step {
        if self.roles() != [member] {
            self.hand_over_to(member)?;
        }
        self.wait_ms(500)
    }

    /// The member fails for good, and the others must go on committing.
    pub(super) fn must_survive(&mut self, member: usize, fault: LastingFault) -> Step {
        self.inject_lasting_fault(member, fault);
        self.must_commit_without(&[(member, fault)])
    }

    /// Checks many random history queries on each member.
    pub(super) fn check_history_queries(&mut self) -> Step {
        self.past.queries_per_mille = 1000;
        self.wait_ms(10_000)
    }
}

// The network.
impl Script {
    /// Holds back all bytes in this direction.
    pub(super) fn block_one_way(&mut self, from: usize, to: usize) {
        self.network.blocked.insert((from, to));
    }

    /// Gives all links of the member this round trip and bandwidth, and TLS.
    pub(super) fn set_link_speed(&mut self, member: usize, round_trip_ms: u64, bytes_per_ms: Option<u64>) {
        // Half of the round trip, in microseconds.
        let route = Route { delay_us: round_trip_ms * 500, bytes_per_ms, has_tls: true, failing_lookups: 0 };
        for other in 0..self.members.len() {
            self.network.routes.extend([((member, other), route), ((other, member), route)]);
        }
        self.expiry.allow_lost_touches_until(self.now_us + FOREVER_US);
    }

    /// Blocks the traffic between two members in both directions.
    pub(super) fn block_both_ways(&mut self, a: usize, b: usize) {
        self.block_one_way(a, b);
        self.block_one_way(b, a);
    }

    pub(super) fn isolate(&mut self, member: usize) {
        for other in (0..self.members.len()).filter(|other| *other != member) {
            self.block_one_way(member, other);
            self.block_one_way(other, member);
        }
    }

    /// Ends all partitions.
    pub(super) fn heal(&mut self) {
        self.unblock(&Vec::from_iter(self.network.blocked.clone()));
    }

    /// As [`Script::heal`], without the time that TCP takes to try again.
    pub(super) fn heal_at_once(&mut self) {
        self.heal();
        for wire in Vec::from_iter(self.network.wires.keys().copied()) {
            (0..2).for_each(|side| self.schedule_in(0, WorldEvent::WireResumes { wire, side }));
        }
    }

    /// Call after `block_one_way(learner, leader)`. Appends `more` to the learner's bytes that are held back. When the
    /// partition ends, the leader gets all of them in one read.
    pub(super) fn append_to_held(&mut self, learner: usize, more: &[u8]) {
        let mut wires = self.network.wires.values_mut();
        let wire = wires.rfind(|wire| wire.is_of_learner() && wire.ends[0].member == learner);
        let end = &mut wire.expect("the learner has a link").ends[1];
        let mut bytes = Vec::new();
        for held in end.held.drain(..) {
            let OnWire::Bytes(part) = held else { panic!("the link has ended") };
            bytes.extend(part);
        }
        bytes.extend(more);
        end.under_way += more.len();
        end.held.push(OnWire::Bytes(bytes));
    }

    pub(super) fn has_quorum_link(&self, member: usize) -> bool {
        self.network.of_member(member).iter().any(|(wire, _)| self.network.wires[wire].port == PeerPort::Quorum)
    }

    /// Resets the quorum connection between the two members. Only `member` sees the reset.
    pub(super) fn reset_link(&mut self, member: usize, other: usize) -> Step {
        for (wire, side) in self.network.of_member(member) {
            let found = &self.network.wires[&wire];
            if found.port == PeerPort::Quorum && found.ends[1 - side].member == other {
                self.schedule_in(0, WorldEvent::Wire { wire, side, what: OnWire::Reset });
            }
        }
        self.run_until(self.now_us + 1)
    }
}

// Disks.
impl Script {
    pub(super) fn stall_disk_ms(&mut self, member: usize, ms: u64) {
        self.members[member].faults.stalled_until = self.now_us + ms * 1000;
        self.expiry.allow_lost_touches_until(self.now_us + ms * 1000);
    }

    /// Permanently adds `ms` to each disk request.
    pub(super) fn slow_down_disk_ms(&mut self, member: usize, ms: u64) {
        self.inject_lasting_fault(member, LastingFault::DiskIsSlow);
        self.members[member].faults.slow_us = ms * 1000;
    }

    pub(super) fn slow_down_all_disks_ms(&mut self, ms: u64) {
        self.members.iter_mut().for_each(|member| member.faults.slow_us = ms * 1000);
        self.expiry.allow_lost_touches_until(self.now_us + FOREVER_US);
    }

    /// Whether the newest segment has not been written yet.
    pub(super) fn has_ready_segment(&self, member: usize) -> bool {
        let disk = &self.members[member].disk;
        disk.segment_ids().last().and_then(|id| disk.segment(*id)).is_some_and(|it| it.iter().all(|byte| *byte == 0))
    }

    /// Shrinks all disks, so that this member's disk has exactly `free` inodes left.
    pub(super) fn set_free_inodes(&mut self, member: usize, free: u64) {
        let surplus_inodes = self.free_space(member).volumes[0].free_files - free;
        self.plan.disk_files = self.plan.disk_files.map(|files| files - surplus_inodes);
    }

    pub(super) fn ask_for_snapshot(&mut self, member: usize) -> Step {
        self.replica_turn(member, |replica, now, out| {
            drop(replica.take_snapshot());
            replica.on_turn_end(now, out);
        })
    }

    /// Takes a snapshot, waits until it is complete, and returns its zxid.
    pub(super) fn snapshot(&mut self, member: usize) -> Step<Zxid> {
        self.wait_ms(50)?;
        let zxid = Zxid(self.members[member].logged_zxid);
        self.ask_for_snapshot(member)?;
        self.until("the snapshot is written", |s| s.members[member].disk.snapshot(zxid).is_some())?;
        Ok(zxid)
    }

    /// Changes a bit in the journal record that has this value.
    pub(super) fn damage_record(&mut self, member: usize, value: &[u8]) {
        let this = &mut self.members[member];
        let flip = this.disk.segment_ids().into_iter().find_map(|id| {
            let offset = this.disk.segment(id)?.windows(value.len()).position(|bytes| bytes == value)?;
            Some(BitFlip::Segment { segment: id.0, offset, mask: 1 })
        });
        this.disk.toggle_bit(flip.expect("the value is in the journal"));
        // Tell the checks that the member may now lack acknowledged data.
        (this.has_lost_data, this.flip) = (true, flip);
    }
}

// The client.
impl Script {
    /// Whether the session is open in the committed state.
    pub(super) fn has_session(&self, session: i64) -> bool {
        self.ground_truth.commits.model.session(session).is_some()
    }

    /// The number of sessions that are open in the committed state.
    pub(super) fn session_count(&self) -> usize {
        self.ground_truth.commits.model.sessions_at(i64::MAX).count()
    }

    /// Loses all further bytes of the connection, and its close.
    pub(super) fn black_hole_connection(&mut self) {
        if let Some(connection) = self.clients[CLIENT].link.and_then(|id| self.connections.get_mut(&id)) {
            connection.link.is_black_holed = true;
        }
    }

    /// Gives the connection up, and the server does not notice.
    pub(super) fn abandon_connection(&mut self) {
        self.black_hole_connection();
        self.disconnect_client(CLIENT);
    }

    /// Sends the handshake of `CLIENT` on a new connection, with its session if it has one. Does not wait.
    pub(super) fn start_handshake(&mut self, member: usize, timeout_ms: i32) -> Step {
        self.abandon_connection();
        self.send_handshake(CLIENT, member, timeout_ms)
    }

    /// Connects `CLIENT` with this session timeout, and waits until it has its session.
    pub(super) fn connect_with_timeout(&mut self, member: usize, timeout_ms: i32) -> Step {
        self.start_handshake(member, timeout_ms)?;
        self.until_or_violate(&[39], "the client has its session", |s| s.clients[CLIENT].state == ClientState::Up)
    }

    /// Connects with the longest timeout.
    pub(super) fn connect_to(&mut self, member: usize) -> Step {
        self.connect_with_timeout(member, 20 * self.plan.tick_ms)
    }

    /// Connects to the leader. Returns the [`Script::roles`] from before that.
    pub(super) fn connect_to_leader<const N: usize>(&mut self) -> Step<[usize; N]> {
        let roles: [usize; N] = self.roles();
        self.connect_to(roles[0])?;
        Ok(roles)
    }

    /// Sends a request, and does not wait.
    pub(super) fn send_request(&mut self, op: Op) {
        self.send_requests(CLIENT, vec![op]);
    }

    /// Sends a request, which must be answered on the same connection.
    pub(super) fn request(&mut self, op: Op) -> Step {
        self.send_request(op);
        self.until_or_violate(&[39], "the request is answered", |s| {
            s.clients[CLIENT].state == ClientState::Up && s.clients[CLIENT].pending.is_empty()
        })
    }

    /// Sets the value of `/`, and waits for the reply on the same connection.
    pub(super) fn write(&mut self, value: &[u8]) -> Step {
        self.request(set(value))
    }
}
