//! Tests that a server with prepared data votes only in a new ensemble (rules R1 to R4). Covers every combination of
//! states of the other two voters.

use super::*;

const EPOCH: i64 = 2049;
const ZXID: i64 = EPOCH << 32 | 7;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Other {
    Prepared,
    PreparedUnderEarlierRelease,
    Empty,
    /// Empty with the file `initialize`. An empty Apache voter shows the same without that file.
    Initialized,
    /// It has been in an epoch with the same data, and has logged nothing.
    Idle,
    Absent,
    Damaged,
    /// Has served clients, in a lower epoch than that of the prepared data.
    Production,
    /// Has served clients, in a higher epoch.
    Written,
    Follows,
}

fn prepared(me: i64, is_declared_new: bool) -> Harness {
    let mut server = Harness::new(me, view_of(&[1, 2, 3], &[]));
    server.election.look_as_prepared(&Durable::of(Zxid(ZXID)), is_declared_new, server.now, &mut server.out);
    server
}

fn shown_by(id: i64, other: Other) -> Option<Notification> {
    let (state, zxid, epoch) = match other {
        Other::Prepared => {
            let Some(ElectionEffect::Send { bytes, .. }) = prepared(id, false).out.pop() else {
                panic!("it is silent")
            };
            return Notification::decode(vote::cut(&bytes).unwrap().unwrap().0).ok();
        }
        Other::Absent => return None,
        Other::PreparedUnderEarlierRelease => (Looking, ZXID, EPOCH),
        Other::Empty => (Looking, -1, 0),
        Other::Initialized => (Looking, 0, 0),
        Other::Idle => (Looking, ZXID, 9000),
        Other::Damaged => (Looking, -1, 9000),
        Other::Production => (Looking, 1 << 32 | 5, 1),
        Other::Written => (Looking, 9000 << 32 | 5, 9000),
        Other::Follows => (Following, ZXID, 9000),
    };
    Some(notification_of(state, id, zxid, 1, epoch))
}

#[test]
fn prepared_data_votes_only_in_a_new_ensemble() {
    use Other::*;
    let alike = [Prepared, PreparedUnderEarlierRelease];
    let unwritten = [Prepared, PreparedUnderEarlierRelease, Initialized, Empty, Idle];
    let served = [Production, Written, Follows];
    let all = [&unwritten[..], &served, &[Absent, Damaged]].concat();
    let pairs = all.iter().flat_map(|two| all.iter().map(|three| [*two, *three]));
    for (others, is_declared_new) in pairs.flat_map(|others| [(others, false), (others, true)]) {
        let mut server = prepared(1, is_declared_new);
        for (id, other) in (2..).zip(others) {
            shown_by(id, other).into_iter().for_each(|notification| server.receive(id, notification));
        }
        let at_once = others.iter().all(|it| unwritten.contains(it));
        assert_eq!(server.election.has_vote(), at_once, "{others:?}");
        assert_eq!(server.election.is_without_history(ServerId(2)), !at_once && alike.contains(&others[0]));
        server.wait(3_000);
        let later = is_declared_new
            && others.iter().any(|it| alike.contains(it))
            && !others.iter().any(|it| served.contains(it));
        assert_eq!(server.sent().iter().any(|(.., vote)| vote.zxid != Zxid::NONE), at_once || later, "{others:?}");
    }
}

#[test]
fn empty_voters_do_not_take_a_prepared_one_for_empty() {
    let mut server = Harness::new(1, view_of(&[1, 2, 3], &[]));
    server.election.look_as_newcomer(server.now, &mut server.out);
    server.receive(2, shown_by(2, Other::Empty).unwrap());
    server.receive(3, shown_by(3, Other::Prepared).unwrap());
    assert!(!server.election.has_vote());
}

#[test]
fn initialized_voters_wait_for_a_prepared_one() {
    for (third, state) in [(Other::Prepared, Looking), (Other::Empty, Following)] {
        let mut server = Harness::looking(1, view_of(&[1, 2, 3], &[]));
        server.receive(3, shown_by(3, third).unwrap());
        server.receive(2, shown_by(2, Other::Initialized).unwrap());
        server.wait(1_000);
        assert_eq!(server.election.state, state);
    }
}
