//! The timeline of outages, from made-up records of three voters. Times are in seconds.

use ringkeeper_state::mail::Seen;
use ringkeeper_zab::View;

use super::records::{Entrance, RUNS_PER_MEMBER_MAX, Records, Run, Sighting, Wait};
use super::story::{Kind, Story};

const NOW: i64 = 1000;
const LIST: &str = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2";

fn ms(seconds: impl Into<f64>) -> i64 {
    (seconds.into() * 1000.0).round() as i64
}

/// A process that still runs, unless `heard_last` says otherwise.
fn run(member: i64, started: i32) -> Run {
    let waits = vec![Wait { began: ms(started), cause: None, is_restore: false, end: None }];
    Run {
        member,
        started: ms(started),
        as_of: 1000 * NOW,
        uptime_ms: 1,
        waits,
        sightings: Vec::new(),
        list: LIST.into(),
    }
}

impl Run {
    fn enters(mut self, at: f64, epoch: i64, leader: i64) -> Run {
        self.waits.last_mut().unwrap().end = Some(Entrance { at: ms(at), epoch, leader });
        self
    }

    fn leaves(mut self, at: f64) -> Run {
        self.waits.push(Wait { began: ms(at), cause: Some("it is gone".into()), is_restore: false, end: None });
        self
    }

    fn sees(mut self, at: f64, member: i64, what: Seen, is_leading: bool) -> Run {
        self.sightings.push(Sighting { at: ms(at), member, what, is_leading });
        self
    }

    fn heard_last(self, at: i32) -> Run {
        Run { as_of: ms(at), ..self }
    }
}

fn story(runs: &[Run]) -> Story {
    let (view, mut records) = (View::parse(LIST).unwrap(), Records::default());
    records.merge(runs.iter().cloned());
    let live = runs.iter().filter(|it| it.as_of == 1000 * NOW).map(Run::id).collect();
    Story::of(&Vec::from_iter(records.runs()), &live, &view, 1000 * NOW)
}

/// The entries from the tenth second on, oldest first.
fn told(runs: &[Run]) -> Vec<String> {
    let entries = story(runs).entries.into_iter().rev().filter(|it| it.at >= ms(10));
    let lines = entries.map(|it| {
        let lasted = it.lasted_ms.map_or(String::new(), |ms| format!(" for {}", ms / 1000));
        format!("{}{} {}{lasted}", if it.is_exact { "" } else { "by " }, it.at / 1000, it.title)
    });
    lines.collect()
}

/// A member of the first epoch, which member 2 leads.
fn founder(member: i64) -> Run {
    run(member, 0).enters(0.5, 1, 2)
}

#[test]
fn two_lost_followers_are_an_outage_and_the_new_leader_follows_it() {
    let leader = founder(2).sees(20.0, 3, Seen::Lost, true).sees(29.9, 1, Seen::Lost, false).leaves(30.0);
    let runs = [
        leader.enters(46.1, 2, 3),
        founder(1).heard_last(22),
        founder(3).heard_last(4),
        run(3, 45).enters(46.0, 2, 3),
        run(1, 50).enters(50.2, 2, 3),
    ];
    let expected = [
        "20 Member 3 went down",
        "29 Member 1 went down",
        "30 No quorum for 16",
        "45 Member 3 started",
        "46 Member 3 took over from member 2",
        "50 Member 1 started",
        "50 Member 1 joined",
    ];
    assert_eq!(told(&runs), expected);
    assert_eq!(told(&Vec::from_iter(runs.into_iter().rev())), expected, "the order of arrival does not matter");
}

#[test]
fn two_leaders_die_in_turn() {
    let second = founder(3).leaves(20.0).enters(20.1, 2, 3).sees(19.9, 2, Seen::Lost, true).heard_last(26);
    let survivor = founder(1).leaves(20.0).enters(20.1, 2, 3).leaves(30.0);
    let survivor = survivor.sees(29.9, 3, Seen::Lost, false).sees(31.0, 2, Seen::Missing, false);
    let before = ["19 Member 2 went down", "20 Member 3 took over from member 2", "29 Member 3 went down"];
    let during = [founder(2).heard_last(4), second.clone(), survivor.clone()];
    assert_eq!(told(&during), [&before[..], &["30 Member 1 has had no quorum for 970"]].concat());
    assert_eq!(Vec::from_iter(story(&during).down.iter().map(|(id, it)| (*id, it.at))), [(2, 19_900), (3, 29_900)]);
    let after = [founder(2).heard_last(4), second, survivor.enters(49.1, 3, 3), run(3, 48).enters(49.0, 3, 3)];
    let end = ["30 No quorum for 19", "48 Member 3 started", "49 Member 3 leads again"];
    assert_eq!(told(&after), [before, end].concat());
}

#[test]
fn a_member_that_is_cut_off_claims_no_outage_of_the_ensemble() {
    let alone = founder(1).leaves(20.0).sees(19.0, 2, Seen::Lost, false).sees(21.0, 3, Seen::Missing, false);
    assert!(told(std::slice::from_ref(&alone)).contains(&"20 Member 1 has had no quorum for 980".to_owned()));
    assert_eq!(story(std::slice::from_ref(&alone)).unheard, ["2", "3"]);
    let others = [founder(2).sees(19.5, 1, Seen::Lost, true), founder(3)];
    assert_eq!(told(&[&others[..], std::slice::from_ref(&alone)].concat()), ["19 Member 1 was out of contact"]);
    assert_eq!(
        told(&[&others[..], &[alone.enters(60.0, 1, 2)]].concat()),
        ["19 Member 1 was out of contact", "60 Member 1 joined"]
    );
}

#[test]
fn a_paused_leader_does_not_date_the_election_that_replaced_it() {
    let runs = [
        founder(2).leaves(90.0).enters(90.5, 2, 3),
        founder(1).leaves(20.0).enters(20.3, 2, 3),
        founder(3).leaves(20.1).enters(20.2, 2, 3).sees(20.0, 2, Seen::Lost, true),
    ];
    assert_eq!(
        told(&runs),
        ["20 Member 2 was out of contact", "20 Member 3 took over from member 2", "90 Member 2 joined"]
    );
    assert_eq!(story(&runs).entries[1].detail, "Cause, as member 3 saw it: it is gone. The change took 100 ms.");
}

#[test]
fn a_paused_leader_is_an_outage_until_it_runs_again_or_is_replaced() {
    let (paused, stood) = (founder(2).sees(20.0, 2, Seen::Paused(8000), false), "20 Member 2 stood still for 8");
    assert_eq!(told(&[paused.clone(), founder(1), founder(3)]), [stood, "20 No quorum for 8"]);
    let (deposed, took_over) = (paused.leaves(28.0).enters(28.1, 2, 3), "Member 3 took over from member 2");
    let replaced_at = |at| told(&[deposed.clone(), founder(3).leaves(at - 0.1).enters(at, 2, 3)]);
    assert_eq!(replaced_at(20.4), [stood, &format!("20 {took_over}")]);
    assert_eq!(replaced_at(24.0), [stood, "20 No quorum for 4", &format!("24 {took_over}")]);
    assert_eq!(told(&[deposed]), [stood, &format!("by 28 {took_over}")], "the others may have had a leader");
}

#[test]
fn an_outage_begins_with_the_silence_of_the_leader_and_not_with_the_timeout() {
    let outage = |survivor: Run, led_until| {
        let survivor = survivor.leaves(30.0).sees(20.0, 2, Seen::Lost, false).enters(35.1, 2, 2);
        let runs = [survivor, founder(2).heard_last(led_until), run(2, 34).enters(35.0, 2, 2)];
        told(&runs).into_iter().find(|it| it.contains("quorum")).unwrap()
    };
    assert_eq!(outage(founder(1), 4), "20 No quorum for 15");
    assert_eq!(outage(founder(1), 27), "27 No quorum for 8", "the survivor was cut off first");
    assert_eq!(outage(founder(1).sees(20.0, 1, Seen::Paused(10_000), false), 4), "30 No quorum for 5");
}

#[test]
fn an_outage_is_judged_by_the_list_of_its_time() {
    let five = format!("{LIST}\nserver.4=d:1:2\nserver.5=e:1:2");
    let member =
        |id| founder(id).leaves(20.0).enters(30.0, 2, 2).sees(50.0, id, Seen::ListReplaced(five.clone()), false);
    assert_eq!(told(&[2, 4, 5].map(member)), ["20 No quorum for 10", "30 Member 2 leads again"]);
    assert_eq!(told(&[1, 2].map(member))[0], "20 Members 1 and 2 had no quorum for 10");
}

#[test]
fn a_returning_member_does_not_date_the_election() {
    let returned = run(3, 50).enters(50.2, 1, 2);
    let (started, joined) = ("50 Member 3 started", "50 Member 3 joined");
    assert_eq!(told(&[founder(2), returned.clone()]), [started, joined]);
    assert_eq!(told(&[returned]), ["50 Nothing earlier is known", started, "by 50 Member 2 leads", joined]);
}

#[test]
fn after_a_restart_of_all_members_the_beginning_is_not_known() {
    let runs = [run(1, 20).sees(21.0, 2, Seen::Missing, false).enters(40.1, 7, 2), run(2, 39).enters(40.0, 7, 2)];
    let expected = ["20 Nothing earlier is known", "by 20 No quorum for 20", "20 Member 1 started"];
    assert_eq!(told(&runs)[..3], expected);
    assert_eq!(told(&runs)[3], "by 21 Member 2 was not reachable");
}

#[test]
fn a_change_of_the_list_has_the_time_of_its_first_record() {
    let runs = [founder(1).sees(70.0, 4, Seen::Removed, false), founder(2).sees(20.0, 4, Seen::Removed, false)];
    assert_eq!(told(&runs), ["20 Member 4 was taken off the list"]);
}

#[test]
fn a_crash_loop_displaces_only_its_own_records_and_that_is_told() {
    let mut runs = Vec::from_iter((100..200).map(|at| run(3, at).heard_last(at)));
    runs.push(founder(2).heard_last(5));
    let story = story(&runs);
    assert_eq!(story.entries.iter().filter(|it| it.kind == Kind::Start).count(), RUNS_PER_MEMBER_MAX + 1);
    assert!(story.entries.iter().any(|it| it.title == "Older records of member 3 were dropped"));
}

#[test]
fn an_older_copy_does_not_replace_a_newer_one() {
    let mut records = Records::default();
    records.merge([Run { uptime_ms: 9, ..founder(1).leaves(20.0) }, founder(1)]);
    assert_eq!(Vec::from_iter(records.runs().map(|it| it.waits.len())), [2]);
}
