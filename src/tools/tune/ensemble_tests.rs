//! Tests the diagnosis of running servers, and its words, on made-up measurements.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::status::sample::Sampled;

use super::diagnosis::{Cause, EARLY_COMMIT_KEY, diagnose};
use super::member::{Executor, Member, Role, Writes};

/// Voters 1 to `count` with fast disks, close together and idle. Server 1 leads.
fn voters(count: usize) -> Vec<Member> {
    let executor = |name: &str| Executor { name: name.into(), busy: 0.1, turn: 0.02, ..Executor::default() };
    let member = |id: usize| Member {
        name: id.to_string(),
        role: if id == 1 { Role::Leader } else { Role::Follower },
        settings: BTreeMap::from([("dataDir".into(), "/data".into())]),
        sync: Some(0.0),
        is_pinned: true,
        executors: ["replica", "shard0", "shard1"].map(executor).into(),
        ..Member::default()
    };
    let mut all = Vec::from_iter((1..=count).map(member));
    all[0].round_trips = (2..=count).map(|id| (id.to_string(), 0.1)).collect();
    all
}

fn writes(count: f64, disk: f64, quorum: f64) -> Option<Writes> {
    Some(Writes { count, stages: [0.01, 0.01, disk, quorum, 0.01, 0.01] })
}

fn apart(round_trips: &[f64]) -> Vec<Member> {
    let mut all = voters(round_trips.len() + 1);
    all[0].round_trips = (2..).zip(round_trips).map(|(id, trip): (u8, _)| (id.to_string(), *trip)).collect();
    all
}

fn set(member: &mut Member, key: &str, value: &str) {
    member.settings.insert(key.into(), value.into());
}

/// Each cause with its servers, as in `SlowDisk 2 3`.
fn causes(members: &[Member]) -> Vec<String> {
    let words = |cause: Cause, servers: &[&Member]| {
        servers.iter().fold(format!("{cause:?}"), |text, server| format!("{text} {}", server.name))
    };
    diagnose(members).findings.iter().map(|it| words(it.cause, &it.servers)).collect()
}

fn report(members: &[Member]) -> String {
    super::ensemble::report(members, Duration::from_secs(5)).to_string()
}

#[test]
fn idle_fast_and_unexplained_ensembles_each_say_so() {
    let mut all = voters(3);
    for (measured, words) in [
        (None, "no writes to judge by"),
        (writes(2.0, 90.0, 0.0), "`ringkeeper bench`"),
        (writes(2.0, 0.2, 900.0), "longest stage is quorum"),
        (writes(900.0, 0.2, 0.1), "Nothing stands out"),
        (writes(900.0, 0.2, 50.0), "No measured disk, round trip or CPU explains that"),
    ] {
        all[0].writes = measured;
        assert!(causes(&all).is_empty() && report(&all).contains(words), "{}", report(&all));
    }
}

#[test]
fn a_slow_disk_counts_only_if_the_quorum_needs_it() {
    let mut all = voters(3);
    (all[0].writes, all[2].sync) = (writes(900.0, 0.2, 0.1), Some(40.0));
    assert!(causes(&all).is_empty() && report(&all).contains("server 3 is slow, but the quorum is faster"));
    (all[0].writes, all[1].sync) = (writes(900.0, 0.2, 45.0), Some(30.0));
    assert_eq!(causes(&all), ["SlowDisk 2 3"]);
    assert!(report(&all).contains("longest stage is quorum") && !report(&all).contains("quorum is faster"));
    // With server 2 down, every commit needs server 3.
    all[1] = Member { name: "2".into(), role: Role::Follower, gap: Some("is down".into()), ..Member::default() };
    all[0].round_trips.remove("2");
    assert_eq!(causes(&all), ["SlowDisk 3"]);
}

#[test]
fn a_journal_that_is_already_apart_needs_a_faster_disk() {
    let mut one = voters(1);
    (one[0].role, one[0].writes, one[0].sync) = (Role::Standalone, writes(90.0, 20.0, 0.0), Some(19.0));
    let shared = report(&one);
    assert!(
        shared.contains("a fast disk of its own") && shared.contains("cp -a /data/ringkeeper/journal.* "),
        "{shared}"
    );
    assert!(shared.contains("ReadWritePaths=/var/lib/ringkeeper-log ") && !shared.contains("ok-to-stop"), "{shared}");
    let order = ["cp -a ", "sync -f /var/lib/ringkeeper-log ", "dataLogDir=%s", "sync -f /etc/", " rm /data/"];
    assert!(order.map(|step| shared.find(step).unwrap()).is_sorted(), "{shared}");
    set(&mut one[0], "dataLogDir", "/var/lib/ringkeeper-log");
    let apart = report(&one);
    assert!(
        apart.contains("already separate") && apart.contains("ReadWritePaths=/var/lib/ringkeeper-journal "),
        "{apart}"
    );
}

#[test]
fn early_commit_is_advised_where_it_saves_a_trip_and_is_turned_off() {
    let mut all = apart(&[10.0, 10.0]);
    (all[0].writes, all[1].writes) = (writes(400.0, 0.2, 10.0), writes(200.0, 0.2, 20.0));
    assert_eq!(causes(&all), ["FarQuorum 1"]);
    set(&mut all[2], EARLY_COMMIT_KEY, "false");
    assert_eq!(causes(&all), ["LateCommit 3", "FarQuorum 1"]);
    all[0].round_trips.insert("4".into(), 10.0);
    assert_eq!(causes(&all), ["FarQuorum 1"], "an observer stops early commit anyway");

    let mut unreadable = apart(&[10.0, 10.0]);
    unreadable[1].writes = writes(200.0, 0.2, 10.3);
    assert_eq!(causes(&unreadable), ["FarQuorum 1"], "its writes already take only one trip");

    let mut near_quorum = apart(&[0.1, 10.0]);
    near_quorum[2].writes = writes(400.0, 0.2, 10.0);
    assert_eq!(causes(&near_quorum), ["FarMember 3"]);
}

#[test]
fn the_follower_that_takes_the_writes_should_lead() {
    let mut five = apart(&[10.0; 4]);
    five[3].writes = writes(200.0, 0.2, 20.0);
    assert_eq!(causes(&five), ["LeaderFarFromWriters 4"], "early commit needs three voters");
    set(&mut five[0], "ringkeeper.leaderPriority", "7");
    assert!(report(&five).contains("ringkeeper.leaderPriority=8\n"));
    set(&mut five[3], "ringkeeper.leaderPriority", "8");
    assert!(!report(&five).contains("leaderPriority=") && report(&five).contains("handover --to 4"));
    five[3].role = Role::Observer;
    assert_eq!(causes(&five), ["FarQuorum 1"], "an observer cannot lead");
}

#[test]
fn round_trips_and_syncs_that_wait_for_a_cpu_are_not_blamed() {
    let mut all = apart(&[4.0, 4.0]);
    all[1].writes = writes(400.0, 3.0, 8.0);
    for member in &mut all {
        member.sync = Some(3.0);
        (member.executors[0].without_cpu, member.executors[0].turn) = (0.5, 1.0);
    }
    assert_eq!(causes(&all), ["SharedCpu 1 2 3"]);
    all[0].is_pinned = false;
    assert!(report(&all).contains("placements for servers 2, 3,"));
}

#[test]
fn busy_threads_are_found_without_writes() {
    for (busy, without_cpu, expected) in [
        ([0.1, 0.9, 0.8], 0.0, "BusyShards 1"),
        ([0.1, 0.9, 0.1], 0.0, "UnevenShards 1"),
        ([0.9, 0.3, 0.3], 0.0, "BusyReplica 1"),
        ([0.1, 0.9, 0.9], 0.45, "SharedCpu 1"),
    ] {
        let mut all = voters(3);
        all[0].executors.iter_mut().zip(busy).for_each(|(it, busy)| (it.busy, it.without_cpu) = (busy, without_cpu));
        assert_eq!(causes(&all), [expected]);
        assert_eq!(report(&all).contains("ringkeeper.shards=3"), expected == "BusyShards 1");
        assert!(report(&all).contains("Price: "));
    }
}

#[test]
fn the_remaining_stages_have_their_causes() {
    for (stage, expected) in [(0, "SlowWakeUps 1"), (1, "LargeWrites 1"), (4, "SlowWakeUps 1"), (5, "SlowClients 1")] {
        let (mut all, mut stages) = (voters(3), [0.05; 6]);
        (stages[stage], all[0].executors[1].mailbox_wait) = (2.0, 0.3);
        all[0].writes = Some(Writes { count: 900.0, stages });
        assert_eq!(causes(&all), [expected]);
        set(&mut all[0], "ringkeeper.spinBeforeParkUs", "500");
        assert!(!report(&all).contains("spinBeforeParkUs"));
    }
}

fn scraped(before: &str, after: &str) -> Member {
    Member::of(Sampled {
        name: "1".into(),
        state: "leader".into(),
        is_voter: Some(true),
        is_apache: false,
        release: Some(env!("CARGO_PKG_VERSION").into()),
        settings: Default::default(),
        directories: Some(["/data".into(), "/log".into()]),
        scrapes: Ok(([before.into(), after.into()], Duration::from_secs(2))),
    })
}

#[test]
fn only_the_time_between_the_scrapes_counts() {
    let page = |uptime: u32, count: u32, disk: f64, busy: f64| {
        format!(
            "# HELP uptime 1\nuptime {uptime}\nupdatelatency_count {}\nfsynctime{{quantile=\"0.5\"}} NaN\n\
             ringkeeper_write_stage_seconds_count{{stage=\"disk\"}} {count}\n\
             ringkeeper_write_stage_seconds_sum{{stage=\"disk\"}} {disk}\n\
             ringkeeper_executor_turn_seconds_count{{executor=\"replica\"}} {uptime}\n\
             ringkeeper_executor_busy_seconds_total{{executor=\"replica\"}} {busy}\n",
            count * 10
        )
    };
    let member = scraped(&page(9000, 100, 50.0, 7.0), &page(11_000, 104, 51.0, 8.0));
    assert_eq!(member.writes.map(|it| (it.count, it.mean())), Some((40.0, 250.0)));
    assert_eq!(member.executors[0].busy, 0.5);
    let text = report(&[member]);
    assert!(text.contains("cp -a /log/ringkeeper/"), "{text}");
    let gap = |before: &str, after: &str| scraped(before, after).gap.unwrap();
    assert!(gap(&page(9000, 100, 50.0, 7.0), &page(800, 104, 51.0, 8.0)).contains("restarted"));
    assert!(gap("ringkeeper_is_leader 0", "ringkeeper_is_leader 1").contains("changed its role"));
    assert!(gap("", "ringkeeper_has_leader 0").contains("no leader"));
}

#[test]
fn a_used_up_quota_is_named_and_only_pinned_threads_are_set_free() {
    let mut one = voters(1);
    one[0].executors[0].without_cpu = 0.6;
    assert!(report(&one).contains("ringkeeper.pin=false") && report(&one).contains("tune --search"));
    (one[0].is_pinned, one[0].quota) = (false, Some(0.1));
    assert!(causes(&one) == ["SharedCpu 1"] && !report(&one).contains("ringkeeper.pin"));
    one[0].throttled = 0.8;
    assert_eq!(causes(&one), ["Throttled 1"]);
    assert!(report(&one).contains("throttled 80 % of the time; its quota is 0.10 CPUs"));
}

#[test]
fn text_from_a_server_stays_in_its_comment() {
    let hostile = "x\nclientPort=1\rclientPort=2\u{2028}\x1b[2J'; reboot #";
    let mut all = voters(3);
    (all[0].writes, all[0].sync) = (writes(90.0, 20.0, 0.0), Some(19.0));
    (all[0].executors[1].name, all[0].executors[1].without_cpu) = (hostile.into(), 0.5);
    all[2].gap = Some(hostile.into());
    set(&mut all[0], "dataDir", hostile);
    let text = report(&all);
    assert!(text.split(['\n', '\r', '\u{2028}']).all(|line| line.is_empty() || line.starts_with('#')), "{text}");
    assert!(!text.contains('\x1b'));
    let words = shlex::split(text.lines().find_map(|it| it.split_once(" && cp -a ")).unwrap().1).unwrap();
    assert!(words.len() == 3 && words[0].ends_with("; reboot #/ringkeeper/journal.*"), "{words:?}");
}
