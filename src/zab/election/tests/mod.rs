//! Feeds notifications to a single [`Election`], and checks its reactions against Apache ZooKeeper's rules.

mod grid;
mod liveness;
mod prepared;
mod sim;

use std::collections::BTreeSet;
use std::sync::Arc;

use PeerState::{Following, Leading, Looking, Observing};
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{self, Notification, PeerState};

use super::{Election, ElectionEffect, ElectionSettings, Vote};
use crate::view::View;
use crate::view::tests::view_of;

/// One server under test, with its clock and its effects.
struct Harness {
    election: Election,
    now: Instant,
    out: Vec<ElectionEffect>,
}

impl Harness {
    /// Server `me`, looking since now with an empty log of epoch 0.
    fn looking(me: i64, view: View) -> Harness {
        let mut server = Harness::new(me, view);
        server.look(0, 0);
        server
    }

    fn new(me: i64, view: View) -> Harness {
        let now = Instant(1_000_000);
        let election = Election::new(ServerId(me), Arc::new(view), ElectionSettings::default(), now);
        Harness { election, now, out: Vec::new() }
    }

    fn look(&mut self, zxid: i64, epoch: i64) {
        let last = (zxid >= 0).then(|| Durable::of(Zxid(zxid)));
        self.election.look(last.as_ref(), epoch, self.now, &mut self.out);
    }

    fn receive(&mut self, from: i64, notification: Notification) {
        self.election.on_notification(ServerId(from), notification, self.now, &mut self.out);
    }

    fn wait(&mut self, ms: u64) {
        self.now = self.now.plus_ms(ms);
        self.election.on_tick(self.now, &mut self.out);
    }

    fn gone(&mut self, ids: &[i64]) {
        let gone: BTreeSet<ServerId> = ids.iter().map(|id| ServerId(*id)).collect();
        self.election.on_unreachable(gone, self.now, &mut self.out);
    }

    /// What was sent since the last call: to whom, and the vote in it.
    fn sent(&mut self) -> Vec<(i64, PeerState, Vote)> {
        let sent = self.out.iter().filter_map(|effect| match effect {
            ElectionEffect::Send { to, bytes } => {
                let (payload, taken) = vote::cut(bytes).unwrap().expect("a whole frame");
                assert_eq!(taken, bytes.len());
                let notification = Notification::decode(payload).unwrap();
                Some((to.0, notification.state, Vote::of(&notification)))
            }
            _ => None,
        });
        let sent = sent.collect();
        self.out.clear();
        sent
    }

    fn sent_to(&mut self) -> Vec<i64> {
        self.sent().into_iter().map(|(to, ..)| to).collect()
    }

    fn decided(&self) -> Option<i64> {
        self.out.iter().find_map(|effect| match effect {
            ElectionEffect::Decided { leader, .. } => Some(leader.0),
            _ => None,
        })
    }
}

fn notification_of(state: PeerState, leader: i64, zxid: i64, round: i64, peer_epoch: i64) -> Notification {
    Notification {
        state,
        leader: ServerId(leader),
        zxid: Zxid(zxid),
        election_epoch: round,
        peer_epoch,
        version: 2,
        config: None,
    }
}

fn vote(leader: i64, zxid: i64, round: i64, peer_epoch: i64) -> Vote {
    Vote::of(&notification_of(Looking, leader, zxid, round, peer_epoch))
}

fn five() -> View {
    view_of(&[1, 2, 3, 4, 5], &[])
}

#[test]
fn looking_begins_a_round_and_tells_every_voter() {
    let mut server = Harness::new(2, view_of(&[1, 2, 3], &[4]));
    server.look(7, 1);
    let mine = vote(2, 7, 1, 1);
    assert_eq!(server.sent(), [(1, Looking, mine), (3, Looking, mine)]);
    assert_eq!((server.election.state(), server.election.vote()), (Looking, mine));
    server.look(8, 1);
    assert_eq!(server.sent()[0].2, vote(2, 8, 2, 1), "each time a new round");
}

#[test]
fn every_notification_carries_the_configuration_at_version_zero() {
    let mut server = Harness::looking(1, View { version: 9, ..view_of(&[1, 2], &[]) });
    let Some(ElectionEffect::Send { bytes, .. }) = server.out.pop() else { panic!("nothing sent") };
    let config = Notification::decode(vote::cut(&bytes).unwrap().unwrap().0).unwrap().config.unwrap().to_string();
    assert!(config.ends_with("version=0") && config.starts_with("server.1=zk1:2001:3001:participant\n"), "{config}");
}

#[test]
fn a_better_vote_of_the_round_is_adopted_and_passed_on() {
    let mut server = Harness::looking(1, five());
    server.sent();
    server.receive(2, notification_of(Looking, 2, 0, 1, 0));
    assert_eq!(server.sent().last(), Some(&(5, Looking, vote(2, 0, 1, 0))));
    server.receive(3, notification_of(Looking, 3, 5, 1, -1));
    assert_eq!(server.election.vote(), vote(2, 0, 1, 0), "an earlier epoch is no match for it");
}

#[test]
fn a_worse_vote_is_counted_and_its_sender_told_once() {
    let mut server = Harness::looking(4, five());
    server.sent();
    server.receive(1, notification_of(Looking, 1, 0, 1, 0));
    assert_eq!(server.sent(), [(1, Looking, vote(4, 0, 1, 0))]);
    server.receive(1, notification_of(Looking, 1, 0, 1, 0));
    assert_eq!(server.sent(), []);
}

#[test]
fn a_later_round_starts_the_count_anew_from_the_own_vote() {
    let mut server = Harness::looking(3, five());
    server.receive(1, notification_of(Looking, 3, 0, 1, 0));
    server.receive(5, notification_of(Looking, 5, 0, 1, 0));
    server.sent();
    // The vote for server 5 was better, but it belongs to an earlier round.
    server.receive(2, notification_of(Looking, 2, 0, 4, 0));
    assert_eq!(server.election.vote(), vote(3, 0, 4, 0));
    assert_eq!(server.sent_to(), [1, 2, 4, 5]);
    server.receive(1, notification_of(Looking, 3, 0, 4, 0));
    server.wait(200);
    assert_eq!(server.decided(), None, "votes of round 1 must not count in round 4");
}

#[test]
fn a_sender_that_is_behind_is_told_the_round() {
    let mut server = Harness::looking(3, five());
    server.look(0, 0);
    server.sent();
    server.receive(5, notification_of(Looking, 5, 9, 1, 9));
    assert_eq!(server.sent(), [(5, Looking, vote(3, 0, 2, 0))]);
}

#[test]
fn a_quorum_waits_200_ms_for_a_better_vote() {
    let mut server = Harness::looking(3, five());
    server.receive(1, notification_of(Looking, 3, 0, 1, 0));
    server.receive(2, notification_of(Looking, 3, 0, 1, 0));
    server.wait(199);
    assert_eq!(server.decided(), None);
    server.wait(1);
    assert_eq!(server.decided(), Some(3));
    assert_eq!(server.election.state(), Leading);
}

#[test]
fn a_better_vote_while_finalizing_reopens_the_election() {
    let mut server = Harness::looking(3, five());
    server.receive(1, notification_of(Looking, 3, 0, 1, 0));
    server.receive(2, notification_of(Looking, 3, 0, 1, 0));
    server.wait(150);
    server.receive(5, notification_of(Looking, 5, 0, 1, 0));
    server.wait(150);
    assert_eq!(server.decided(), None);
    assert_eq!(server.election.vote().leader, ServerId(5));
}

#[test]
fn a_new_vote_prolongs_the_finalize_wait_and_a_repeated_one_does_not() {
    let mut server = Harness::looking(3, five());
    server.receive(1, notification_of(Looking, 3, 0, 1, 0));
    server.receive(2, notification_of(Looking, 3, 0, 1, 0));
    server.wait(100);
    server.receive(2, notification_of(Looking, 3, 0, 1, 0));
    server.wait(99);
    server.receive(4, notification_of(Looking, 3, 0, 1, 0));
    server.wait(199);
    assert_eq!(server.decided(), None);
    server.wait(1);
    assert_eq!(server.decided(), Some(3));
}

#[test]
fn when_all_have_voted_nobody_is_waited_for() {
    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[9]));
    server.receive(2, notification_of(Looking, 2, 0, 1, 0));
    assert_eq!(server.decided(), None);
    // Every voter has now voted, and server 2 can only change its vote to 3.
    server.receive(3, notification_of(Looking, 3, 0, 1, 0));
    assert_eq!(server.decided(), Some(3));
    assert_eq!(server.election.state(), Following);
}

#[test]
fn a_voter_that_refuses_connections_is_not_waited_for() {
    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
    server.receive(2, notification_of(Looking, 2, 0, 1, 0));
    server.wait(10);
    assert_eq!(server.decided(), None, "3 may just be slow");
    server.gone(&[3]);
    assert_eq!(server.decided(), Some(2));
}

#[test]
fn a_voter_that_refuses_connections_does_not_make_a_quorum() {
    let mut server = Harness::looking(1, five());
    server.gone(&[3, 4, 5]);
    server.receive(2, notification_of(Looking, 2, 0, 1, 0));
    server.wait(100_000);
    assert_eq!(server.decided(), None);
}

#[test]
fn a_leader_that_fell_silent_is_not_waited_for_until_it_speaks() {
    for speaks in [false, true] {
        let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
        server.receive(3, notification_of(Leading, 3, 0, 1, 0));
        server.receive(2, notification_of(Following, 3, 0, 1, 0));
        assert_eq!(server.decided(), Some(3));
        server.out.clear();
        server.election.note_silent_leader();
        server.look(0, 1);
        if speaks {
            server.receive(3, notification_of(Leading, 3, 0, 1, 0));
        }
        server.receive(2, notification_of(Looking, 2, 0, 2, 1));
        assert_eq!(server.decided(), (!speaks).then_some(2));
    }
}

#[test]
fn absence_in_an_earlier_election_is_no_absence_in_this_one() {
    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
    server.gone(&[3]);
    server.look(0, 0);
    server.receive(2, notification_of(Looking, 2, 0, 2, 0));
    assert_eq!(server.decided(), None);
}

#[test]
fn a_candidate_that_died_during_the_election_gets_one_more_round_not_a_vote() {
    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
    server.receive(2, notification_of(Looking, 3, 0, 1, 0));
    server.gone(&[3]);
    server.wait(200);
    assert_eq!(server.decided(), None);
    assert_eq!(server.election.vote(), vote(1, 0, 2, 0));
    server.receive(2, notification_of(Looking, 2, 0, 2, 0));
    assert_eq!(server.decided(), Some(2));

    // Perhaps only this server cannot reach the candidate, so the second result is accepted.
    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
    server.gone(&[3]);
    for round in 1..=2 {
        assert_eq!(server.decided(), None);
        server.receive(2, notification_of(Looking, 3, 0, round, 0));
        server.wait(200);
    }
    assert_eq!(server.decided(), Some(3));
}

#[test]
fn one_voter_elects_itself() {
    let server = Harness::looking(1, view_of(&[1], &[2]));
    assert_eq!(server.decided(), Some(1));
}

/// ZOOKEEPER-261, 2325.
#[test]
fn members_without_data_neither_vote_nor_count() {
    let mut server = Harness::looking(3, view_of(&[1, 2, 3], &[]));
    server.receive(1, notification_of(Looking, 1, -1, 1, 0));
    server.receive(2, notification_of(Looking, 3, -1, 1, 0));
    server.wait(10_000);
    assert_eq!(server.decided(), None);

    let mut empty = Harness::new(3, view_of(&[1, 2, 3], &[]));
    empty.look(-1, 0);
    empty.receive(1, notification_of(Looking, 2, 5, 1, 0));
    empty.receive(2, notification_of(Looking, 2, 5, 1, 0));
    empty.wait(300);
    assert_eq!((empty.decided(), empty.election.vote().leader), (None, ServerId(3)));
    empty.receive(1, notification_of(Following, 2, 5, 1, 1));
    empty.receive(2, notification_of(Leading, 2, 5, 1, 1));
    assert_eq!(empty.decided(), Some(2), "it does find the leader others elected");
}

#[test]
fn a_member_without_data_is_not_waited_for_either() {
    let mut server = Harness::looking(2, view_of(&[1, 2, 3], &[]));
    server.receive(1, notification_of(Looking, 2, 0, 1, 0));
    assert_eq!(server.decided(), None);
    server.receive(3, notification_of(Looking, 3, -1, 1, 0));
    assert_eq!(server.decided(), Some(2));
}

/// ZOOKEEPER-2325: 1 and 3 have acknowledged what 2 lacks; then 3 gets a new disk, and 1 is away.
#[test]
fn a_member_with_an_empty_disk_votes_only_where_all_are_new() {
    let newcomer = |others| {
        let mut server = Harness::new(1, view_of(others, &[]));
        server.election.look_as_newcomer(server.now, &mut server.out);
        server
    };
    let mut server = newcomer(&[1, 2, 3]);
    server.receive(2, notification_of(Looking, 2, 5, 1, 1));
    server.receive(3, notification_of(Looking, 3, -1, 1, 0));
    server.wait(10_000);
    let sent = server.sent();
    assert!(!server.election.has_vote() && sent.iter().all(|(.., vote)| vote.zxid == Zxid::NONE));
    assert!(sent.iter().any(|(.., vote)| vote.election_epoch == 0), "it wants an answer from everybody");

    let mut server = newcomer(&[1, 2, 3]);
    server.receive(2, notification_of(Looking, 2, -1, 0, 0));
    assert!(!server.election.has_vote(), "3 may have everything");
    server.receive(3, notification_of(Looking, 3, 0, 1, 0));
    assert!(server.election.has_vote());
    server.receive(3, notification_of(Looking, 3, 0, 2, 0));
    server.wait(200);
    assert_eq!(server.decided(), Some(3));
    assert_eq!(newcomer(&[1]).decided(), Some(1));
}

#[test]
fn a_late_joiner_follows_whom_a_quorum_follows() {
    let mut server = Harness::looking(1, five());
    server.look(0, 0);
    server.look(0, 0);
    server.receive(2, notification_of(Following, 5, 40, 2, 7));
    // This vote has another round and zxid, but the same leader and epoch.
    server.receive(5, notification_of(Leading, 5, 30, 1, 7));
    assert_eq!(server.decided(), None);
    server.receive(3, notification_of(Following, 5, 30, 1, 7));
    assert_eq!(server.decided(), Some(5));
    assert_eq!((server.election.state(), server.election.round()), (Following, 1));
}

#[test]
fn a_leader_that_does_not_say_so_is_not_joined() {
    let mut server = Harness::looking(1, five());
    for from in [2, 3, 4] {
        server.receive(from, notification_of(Following, 5, 0, 8, 7));
    }
    server.wait(1_000);
    assert_eq!(server.decided(), None, "5 is dead and they have not noticed");
    server.receive(5, notification_of(Leading, 5, 0, 8, 7));
    assert_eq!(server.decided(), Some(5));
}

#[test]
fn within_a_round_a_follower_may_be_an_epoch_behind_its_leader() {
    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
    server.receive(2, notification_of(Following, 3, 0, 1, 0));
    server.receive(3, notification_of(Leading, 3, 0, 1, 1));
    assert_eq!(server.decided(), Some(3));
}

#[test]
fn outside_the_round_the_epochs_must_be_equal() {
    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
    server.receive(2, notification_of(Following, 3, 0, 5, 0));
    server.receive(3, notification_of(Leading, 3, 0, 5, 1));
    assert_eq!(server.decided(), None, "2 is not in step yet");
    server.receive(2, notification_of(Following, 3, 0, 5, 1));
    assert_eq!(server.decided(), Some(3));

    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
    server.receive(2, Notification { version: 0, ..notification_of(Following, 3, 0, 5, 0) });
    server.receive(3, notification_of(Leading, 3, 0, 5, 1));
    assert_eq!(server.decided(), Some(3), "a server of before 3.4.6 never updates its epoch");
}

#[test]
fn elected_by_others_in_this_round_is_elected() {
    let mut server = Harness::looking(3, view_of(&[1, 2, 3], &[]));
    server.receive(1, notification_of(Following, 3, 0, 1, 0));
    assert_eq!(server.decided(), Some(3), "with the own vote two of three");

    // The others still follow this server from before its restart.
    let mut server = Harness::looking(3, view_of(&[1, 2, 3], &[]));
    server.receive(1, notification_of(Following, 3, 0, 6, 4));
    server.receive(2, notification_of(Following, 3, 0, 6, 4));
    assert_eq!(server.decided(), None);
}

#[test]
fn a_leader_that_is_back_without_its_data_does_not_believe_its_followers() {
    let mut server = Harness::new(3, view_of(&[1, 2, 3], &[]));
    server.look(-1, 1);
    server.receive(1, notification_of(Following, 3, 0, 1, 1));
    server.receive(2, notification_of(Following, 3, 0, 1, 1));
    assert_eq!(server.election.state(), Looking);
}

#[test]
fn a_server_that_has_decided_answers_looking_ones() {
    let mut server = Harness::looking(2, view_of(&[1, 2, 3], &[]));
    server.receive(1, notification_of(Looking, 2, 0, 1, 0));
    server.wait(200);
    server.election.on_established(6);
    server.out.clear();
    server.receive(3, notification_of(Looking, 3, 9, 4, 9));
    assert!(server.out.contains(&ElectionEffect::VoterLooks { voter: ServerId(3), has_better: true }));
    assert_eq!(server.sent(), [(3, Leading, vote(2, 0, 1, 6))]);
    server.receive(3, notification_of(Following, 2, 0, 1, 6));
    server.receive(3, notification_of(Observing, 2, 0, 1, 6));
    assert_eq!(server.sent(), [], "who has a leader wants no answer");
    server.wait(100_000);
    assert_eq!(server.sent(), []);
}

#[test]
fn a_non_voter_is_answered_but_never_counted() {
    let mut server = Harness::looking(2, view_of(&[1, 2, 3], &[7]));
    server.sent();
    let nobody = notification_of(Looking, i64::MIN, i64::MIN, 1, i64::MIN);
    server.receive(7, nobody.clone());
    assert_eq!(server.sent(), [(7, Looking, vote(2, 0, 1, 0))]);
    server.receive(7, nobody.clone());
    assert_eq!(server.sent(), [], "not the same within 50 ms: unknown peers could answer each other for ever");
    server.wait(50);
    server.receive(7, nobody);
    assert_eq!(server.sent_to(), [7]);
    server.receive(99, notification_of(Looking, 2, 0, 1, 0));
    server.receive(7, notification_of(Looking, 2, 0, 1, 0));
    assert_eq!(server.decided(), None);
    server.receive(1, notification_of(Looking, 99, 50, 1, 50));
    assert_eq!(server.election.vote().leader, ServerId(2), "nobody outside the view is elected");
}

#[test]
fn an_observer_asks_with_the_least_vote_and_observes_the_leader() {
    let mut server = Harness::looking(7, view_of(&[1, 2, 3], &[7]));
    assert_eq!(server.sent().pop(), Some((3, Looking, vote(i64::MIN, i64::MIN, 1, i64::MIN))));
    server.receive(1, notification_of(Following, 2, 5, 3, 4));
    server.receive(2, notification_of(Leading, 2, 5, 3, 4));
    assert_eq!((server.decided(), server.election.state()), (Some(2), Observing));
}

#[test]
fn weight_zero_is_never_elected_but_a_quorum_may_be_without_it() {
    let mut view = view_of(&[1, 2, 3], &[]);
    view.groups = [1, 2, 3].map(|id| (ServerId(id), 1)).into();
    view.weights.insert(ServerId(3), 0);
    let mut server = Harness::looking(1, view);
    server.receive(3, notification_of(Looking, 3, 9, 1, 9));
    assert_eq!(server.election.vote().leader, ServerId(1));
    server.receive(3, notification_of(Looking, 1, 0, 1, 0));
    server.wait(200);
    assert_eq!(server.decided(), None, "its vote weighs nothing");
    server.receive(2, notification_of(Looking, 2, 0, 1, 0));
    assert_eq!(server.decided(), Some(2));
}

#[test]
fn silence_is_broken_at_doubling_intervals_up_to_a_minute() {
    let mut server = Harness::looking(1, five());
    server.out.clear();
    let mut interval = 200;
    for _ in 0..12 {
        server.wait(interval - 1);
        assert_eq!(server.out, []);
        server.wait(1);
        assert!(server.out.contains(&ElectionEffect::ConnectAll));
        assert_eq!(server.sent_to(), [2, 3, 4, 5]);
        interval = (interval * 2).min(60_000);
    }
    assert_eq!(interval, 60_000);
    server.wait(30_000);
    server.receive(2, notification_of(Looking, 2, 0, 1, 0));
    server.out.clear();
    server.wait(59_999);
    assert_eq!(server.out, [], "the pause counts from the last message");
    server.wait(1);
    assert_eq!(server.sent_to(), [2, 3, 4, 5]);
}

#[test]
fn lies_about_rounds_and_members_do_no_harm() {
    let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
    server.receive(2, notification_of(Looking, 2, i64::MAX, i64::MAX, i64::MAX));
    server.look(0, 0);
    assert_eq!(server.election.round(), i64::MAX);
    server
        .receive(2, Notification { config: Some("server.1=x".into()), ..notification_of(Looking, 1, 0, i64::MAX, 0) });
    server.receive(1, notification_of(Looking, 1, 0, i64::MAX, 0));
    server.wait(200);
    assert_eq!(server.decided(), Some(1));
}

#[test]
fn nothing_is_said_before_the_first_election() {
    let mut server = Harness::new(1, five());
    server.receive(2, notification_of(Looking, 2, 0, 1, 0));
    server.wait(1_000);
    assert_eq!(server.out, []);
    assert_eq!(server.election.next_deadline(), None);
}

#[test]
fn the_electors_of_a_leader_are_those_who_voted_for_it() {
    let mut server = Harness::looking(5, five());
    server.receive(1, notification_of(Looking, 5, 0, 1, 0));
    server.receive(2, notification_of(Looking, 2, 0, 1, 0));
    server.receive(3, notification_of(Looking, 5, 0, 1, 0));
    server.wait(200);
    assert_eq!((server.decided(), server.election.state()), (Some(5), Leading));
    assert_eq!(server.election.electors(), [1, 3, 5].map(ServerId).into());
}

// The oracle's answers.
const YES: bool = true;
const NO: bool = false;

fn with_oracle(me: i64, voters: &[i64]) -> Harness {
    let mut server = Harness::new(me, view_of(voters, &[]));
    server.election.settings.has_oracle = true;
    server.look(7, 1);
    server
}

impl Harness {
    fn asks_oracle(&self) -> bool {
        self.out.contains(&ElectionEffect::AskOracle)
    }

    fn oracle(&mut self, yes: bool) -> Option<i64> {
        self.out.clear();
        self.election.on_oracle(yes, &mut self.out);
        self.decided()
    }
}

#[test]
fn one_of_two_voters_is_elected_by_the_oracle_when_the_other_says_nothing() {
    let mut server = with_oracle(1, &[1, 2]);
    assert!(!server.asks_oracle(), "the other one has not had the time to say anything");
    server.wait(200);
    assert!(server.asks_oracle());
    assert_eq!(server.oracle(NO), None);
    server.wait(400);
    assert!(server.asks_oracle(), "each time it says everything again");
    assert_eq!((server.oracle(YES), server.election.state()), (Some(1), Leading));
    assert_eq!(server.oracle(YES), None, "once");
    // With three voters, the oracle is not asked.
    let mut server = with_oracle(1, &[1, 2, 3]);
    server.wait(200);
    assert!(!server.asks_oracle());
}

#[test]
fn the_other_voter_that_leads_alone_is_followed_when_the_oracle_says_no() {
    let mut server = with_oracle(1, &[1, 2]);
    server.receive(2, notification_of(Leading, 2, 9, 4, 1));
    assert!(server.asks_oracle() && server.decided().is_none());
    assert_eq!(server.oracle(YES), Some(1), "then that one is wrong");
    let mut server = with_oracle(1, &[1, 2]);
    server.receive(2, notification_of(Leading, 2, 9, 4, 1));
    assert_eq!((server.oracle(NO), server.election.state(), server.election.round()), (Some(2), Following, 4));
    // A voter that reports FOLLOWING is not followed.
    let mut server = with_oracle(1, &[1, 2]);
    server.receive(2, notification_of(Following, 1, 9, 4, 1));
    assert!(!server.asks_oracle());
    assert_eq!(server.oracle(NO), None);
}

/// A server that knows nothing must not lead, whatever the oracle says.
#[test]
fn the_oracle_elects_nobody_without_data() {
    let mut server = with_oracle(1, &[1, 2]);
    server.look(-1, 0);
    server.wait(200);
    assert_eq!(server.oracle(YES), None);
    server.receive(2, notification_of(Leading, 2, 9, 4, 1));
    assert_eq!(server.oracle(NO), Some(2));
}

#[test]
fn a_server_that_joins_in_a_round_below_one_still_answers() {
    for round in [0, -1] {
        let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
        server.receive(2, notification_of(Following, 3, 7, round, 1));
        server.receive(3, notification_of(Leading, 3, 7, round, 1));
        assert_eq!((server.decided(), server.election.round()), (Some(3), 1));
        server.sent();
        server.receive(2, notification_of(Looking, 2, 7, 1, 1));
        assert_eq!(server.sent_to(), [2]);
    }
}

#[test]
fn an_observer_asks_each_second_however_long_nobody_leads() {
    let mut server = Harness::new(7, view_of(&[1, 2, 3], &[7]));
    server.look(-1, 0);
    server.now = server.now.plus_ms(900);
    for second in 1..=12 {
        server.out.clear();
        server.wait(100);
        assert!(server.out.contains(&ElectionEffect::ConnectAll), "after {second} s");
        // One voter's vote is not a quorum, and does not postpone the next broadcast.
        server.now = server.now.plus_ms(900);
        server.receive(2, notification_of(Following, 3, 0, 1, second));
    }
}
