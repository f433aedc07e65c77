//! A model of early commit, in which a follower commits what both its own disk and the leader's have. It
//! has a leader, two followers and one election. One leader writes all entries, so a log is represented by its length.
//!
//! A follower may learn any earlier state of the leader at any time, which covers delayed and lost packets.

use stateright::{Model, Property};

use super::{is_large, must_break, must_hold};
use crate::leader::early_commit::reply_delay_us;

const KEPT: &str = "what a client has seen is in every later epoch";
const FRESH: &str = "a sync on the leader shows all that any client had seen before it";
const FRESH_ON_FOLLOWER: &str = "a sync on a follower shows all that any client had seen before it";

const LEADER: usize = 0;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rule {
    /// C1: the leader reports only what is on its disk.
    LeaderTellsItsDisk,
    /// C2: the follower commits only what is also on its own disk.
    FollowerCountsItsDisk,
    /// C3: a sync waits for the commit of all earlier proposals.
    SyncAwaitsProposals,
    /// C4: a synchronizing learner also stores the outstanding proposals.
    EmptyDiskGetsProposals,
    /// C8: a follower answers a sync when it has committed the leader's last proposal.
    FollowerAwaitsProposals,
}

#[derive(Clone, Copy, Debug)]
struct EarlyCommit {
    without: Option<Rule>,
    writes: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct State {
    logged: [u8; 3],
    durable: [u8; 3],
    /// Each follower's last ACK, as the leader knows it.
    acked: [u8; 3],
    /// The leader's durable length, as each follower knows it.
    leader_durable: [u8; 3],
    committed: u8,
    /// The most that any client has seen.
    seen: u8,
    /// A sync: the member that was asked, what it waits for, and what had been seen before it.
    sync: Option<(usize, u8, u8)>,
    /// The member whose answer to a sync has shown too little.
    stale_at: Option<usize>,
    /// The member that has lost its disk, and has no vote.
    empty: Option<usize>,
    /// After the election: the member that took no part in it, and the length of the new leader's log.
    next: Option<(usize, u8)>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    /// The member appends the next entry, in memory.
    Log(usize),
    /// One more entry reaches the member's disk.
    Land(usize),
    Ack(usize),
    /// The leader reports its durable length to this follower.
    Tell(usize),
    /// The member commits what it can, and a client reads it.
    Show(usize),
    AskSync(usize),
    AnswerSync,
    LoseDisk(usize),
    /// The leader synchronizes the member that lost its disk.
    Refill(usize),
    ElectWithout(usize),
}

impl EarlyCommit {
    /// Returns `with`, or `without` if this rule is switched off.
    fn pick(&self, rule: Rule, with: u8, without: u8) -> u8 {
        if self.without == Some(rule) { without } else { with }
    }

    /// What a follower may commit without a COMMIT.
    fn quorum_point(&self, s: &State, it: usize) -> u8 {
        s.leader_durable[it].min(self.pick(Rule::FollowerCountsItsDisk, s.durable[it], s.logged[it]))
    }
}

impl Model for EarlyCommit {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, s: &State, steps: &mut Vec<Step>) {
        let is_in = |member: usize| s.empty != Some(member) && s.next.is_none_or(|(left, _)| left == member);
        for member in (0..3).filter(|member| is_in(*member)) {
            steps.extend([Step::Log(member), Step::Land(member), Step::Show(member)]);
            steps.extend([Step::Ack(member), Step::Tell(member)].into_iter().filter(|_| member != LEADER));
        }
        if s.next.is_none() {
            steps.extend((0..3).filter(|left| s.empty.is_none_or(|it| it == *left)).map(Step::ElectWithout));
            steps.extend((0..3).filter(|_| s.empty.is_none()).map(Step::LoseDisk));
            steps.extend(s.empty.filter(|it| *it != LEADER).map(Step::Refill));
            // The followers are alike, so one of them is enough.
            let askers = [LEADER, 1].into_iter().filter(|it| is_in(*it) && is_in(LEADER) && s.sync.is_none());
            steps.extend(askers.map(Step::AskSync));
            steps.extend(s.sync.filter(|(asker, ..)| is_in(*asker)).map(|_| Step::AnswerSync));
        }
    }

    fn next_state(&self, &(mut s): &State, step: Step) -> Option<State> {
        match step {
            Step::Log(it) => {
                s.logged[it] = (s.logged[it] + 1).min(if it == LEADER { self.writes } else { s.logged[LEADER] })
            }
            Step::Land(it) => s.durable[it] = (s.durable[it] + 1).min(s.logged[it]),
            Step::Ack(it) => s.acked[it] = s.durable[it],
            Step::Tell(it) => {
                s.leader_durable[it] = self.pick(Rule::LeaderTellsItsDisk, s.durable[LEADER], s.logged[LEADER])
            }
            Step::Show(LEADER) => {
                let mut disks = [s.durable[LEADER], s.acked[1], s.acked[2]];
                disks.sort_unstable();
                // The median of three is on a quorum of disks.
                s.committed = s.committed.max(disks[1]);
                s.seen = s.seen.max(s.committed);
            }
            Step::Show(it) => s.seen = s.seen.max(self.quorum_point(&s, it)),
            Step::AskSync(it) => {
                let rule = if it == LEADER { Rule::SyncAwaitsProposals } else { Rule::FollowerAwaitsProposals };
                s.sync = Some((it, self.pick(rule, s.logged[LEADER], s.committed), s.seen))
            }
            Step::AnswerSync => {
                let (it, awaited, seen_before) = s.sync.take()?;
                // The member answers as soon as it has committed `awaited`, and may have committed no more.
                let can_commit = if it == LEADER { s.committed } else { s.committed.max(self.quorum_point(&s, it)) };
                s.stale_at = ((awaited <= can_commit).then_some(awaited)? < seen_before).then_some(it);
            }
            // What a leader has said before it lost its disk may still arrive.
            Step::LoseDisk(it) => s.empty = Some(it),
            Step::Refill(it) => {
                let sent = self.pick(Rule::EmptyDiskGetsProposals, s.logged[LEADER], s.committed);
                (s.logged[it], s.durable[it], s.acked[it], s.leader_durable[it], s.empty) = (sent, sent, 0, 0, None);
            }
            Step::ElectWithout(left) => {
                s.next = Some((left, (0..3).filter(|it| *it != left).map(|it| s.durable[it]).max()?))
            }
        }
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, |_, s: &State| s.next.is_none_or(|(_, log)| s.seen <= log)),
            Property::always(FRESH, |_, s: &State| s.stale_at != Some(LEADER)),
            Property::always(FRESH_ON_FOLLOWER, |_, s: &State| s.stale_at != Some(1)),
            Property::sometimes("a follower is the first to know", |_, s: &State| s.seen > s.committed),
        ]
    }
}

#[test]
#[ignore = "exhaustive"]
fn an_early_commit_is_kept_and_a_sync_shows_it() {
    must_hold(EarlyCommit { without: None, writes: if is_large() { 3 } else { 2 } });
}

#[test]
fn each_rule_is_needed() {
    use Rule::*;
    for (rule, promise) in [
        (LeaderTellsItsDisk, KEPT),
        (FollowerCountsItsDisk, KEPT),
        (SyncAwaitsProposals, FRESH),
        (EmptyDiskGetsProposals, KEPT),
        (FollowerAwaitsProposals, FRESH_ON_FOLLOWER),
    ] {
        must_break(EarlyCommit { without: Some(rule), writes: 2 }, promise);
    }
}

/// Rule C7 in steady state. Times count from the proposal. `f` is the writer's follower and `g` the other one. `ways`
/// has the one-way times from the leader to `f`, from the leader to `g`, and from `f` to `g`. A write of `g`'s own client
/// comes directly before, so `g` has a delay too. `delay` gets the follower's round trip and the shortest one, and the
/// times of the follower's disk, the leader's, and the slower follower's.
fn is_seen_everywhere(ways: [u64; 3], disks: [u64; 3], delay: impl Fn([u64; 2], [u64; 3]) -> u64) -> bool {
    let ([to_f, to_g, f_to_g], [leaders_disk, fs_disk, gs_disk]) = (ways, disks);
    let mut acks = [leaders_disk, 2 * to_f + fs_disk, 2 * to_g + gs_disk];
    acks.sort_unstable();
    let leader_commits = acks[1];
    let commits = |way: u64, disk: u64| {
        let delay = delay([2 * way, 2 * to_f.min(to_g)], [disk, leaders_disk, fs_disk.max(gs_disk)]);
        way + leader_commits.min(disk.max(leaders_disk) + delay)
    };
    let reply = commits(to_f, fs_disk);
    leader_commits < reply + to_f && commits(to_g, gs_disk) <= reply + f_to_g
}

#[test]
fn every_member_commits_a_write_before_its_client_can_reach_it() {
    let triples = |values: [u64; 5]| values.into_iter().flat_map(move |a| values.map(|b| values.map(|c| [a, b, c])));
    // No detour is faster than the direct way.
    let is_triangle = |[a, b, c]: &[u64; 3]| a.abs_diff(*b) <= *c && *c <= a + b;
    let holds = |delay: &dyn Fn([u64; 2], [u64; 3]) -> u64| {
        let mut layouts = triples([50, 500, 1_000, 2_000, 30_000]).flatten().filter(is_triangle);
        layouts.all(|ways| {
            triples([20, 200, 1_000, 5_000, 50_000]).flatten().all(|disks| is_seen_everywhere(ways, disks, delay))
        })
    };
    assert!(holds(&|[_, shortest], [own, leaders, slowest]| reply_delay_us(shortest, own.max(leaders), slowest)));
    assert!(!holds(&|_, [own, leaders, slowest]| reply_delay_us(0, own.max(leaders), slowest)), "no head start");
    assert!(!holds(&|[_, shortest], _| reply_delay_us(shortest, 0, 0)), "without the other disk");
    assert!(!holds(&|[_, shortest], [own, _, slowest]| reply_delay_us(shortest, own, slowest)), "no leader's disk");
    assert!(!holds(&|[trip, _], [own, leaders, slowest]| reply_delay_us(trip, own.max(leaders), slowest)), "own trip");
}
