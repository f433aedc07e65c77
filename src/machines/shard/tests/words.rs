//! Tests the four-letter words. The tests stand in for the replica, which runs the surveys.

use ringkeeper_state::mail::{HostFacts, ReplicaReport, Report, SurveyKind, ToReplica, ToShard};
use ringkeeper_wire::base::{Acl, ConnId, Id, Perms, SessionId};

use super::rig::*;
use crate::admin::{Survey, Whitelist};

/// Sends a word and plays the replica's part of the survey.
fn ask(rig: &mut Rig, word: &[u8]) -> String {
    let mut survey = Survey::new(1);
    survey.set_host(HostFacts {
        version: "3.9.7-ringkeeper-0.1.0-0, built on 2026-01-01".into(),
        configuration: vec![("clientPort".into(), "2181".into()), ("dataDir".into(), "/d".into())],
        environment: vec![("host.name".into(), String::new())],
        data_dir_size_bytes: 7,
        log_dir_size_bytes: 9,
        ..HostFacts::default()
    });
    let conn = rig.accept_with(word);
    play(rig, &mut survey);
    let text = String::from_utf8(rig.output(conn)).unwrap();
    assert!(rig.is_closed(conn));
    rig.shard.on_hangup(conn, &mut rig.out);
    rig.mail();
    text
}

fn play(rig: &mut Rig, survey: &mut Survey) {
    for mail in rig.mail() {
        let mut questions = Vec::new();
        let gathered = match mail {
            ToReplica::Survey { origin, kind } => survey.on_ask(origin, kind, &mut questions),
            ToReplica::Surveyed { ticket, shard, report } => survey.on_surveyed(ticket, shard, *report),
            _ => None,
        };
        let replica = ReplicaReport {
            host: survey.host().clone(),
            server_state: "standalone",
            last_zxid: rig.zxid,
            trace_mask: survey.trace_mask(),
            ..ReplicaReport::default()
        };
        questions.extend(gathered.map(|gathered| gathered.into_mail(replica)));
        for (_, mail) in questions {
            let is_question = matches!(mail, ToShard::Survey { .. });
            rig.shard.on_mail(mail, rig.now, &mut rig.out);
            if is_question {
                play(rig, survey);
            }
        }
    }
}

fn with_watch(rig: &mut Rig) -> ConnId {
    let conn = rig.connect();
    rig.exchange(conn, &[exists(1, "/w", true), children(2, "/", true)].concat());
    conn
}

#[test]
fn words_are_answered_exactly() {
    let mut rig = Rig::new();
    assert_eq!(ask(&mut rig, b"ruok"), "imok");
    assert_eq!(ask(&mut rig, b"isro"), "rw");
    assert_eq!(ask(&mut rig, b"gtmk"), "306");
    assert_eq!(ask(&mut rig, b"stmk\0\0\0\0\0\0\0\x07"), "7");
    assert_eq!(ask(&mut rig, b"dirs and more"), "datadir_size: 7\nlogdir_size: 9\n");
    assert_eq!(ask(&mut rig, b"conf"), "clientPort=2181\ndataDir=/d\ndataDirSize=7\n");
    assert_eq!(
        ask(&mut rig, b"envi"),
        "Environment:\nzookeeper.version=3.9.7-ringkeeper-0.1.0-0, built on 2026-01-01\nhost.name=<NA>\n"
    );
    assert_eq!(ask(&mut rig, b"crst"), "Connection stats reset.\n");
    with_watch(&mut rig);
    assert_eq!(ask(&mut rig, b"wchs"), "1 connections watching 1 paths\nTotal watches:1\n");
    assert_eq!(ask(&mut rig, b"wchc"), "0x100000000000001\n\t/w\n\n");
    assert_eq!(ask(&mut rig, b"wchp"), "/w\n\t0x100000000000001\n\n");
    assert_eq!(ask(&mut rig, b"srst"), "Server stats reset.\n");
    rig.commit(&create("/x", b""));
    assert_eq!(
        ask(&mut rig, b"srvr"),
        "Zookeeper version: 3.9.7-ringkeeper-0.1.0-0, built on 2026-01-01\nLatency min/avg/max: 0/0.0/0\n\
         Received: 1\nSent: 2\nConnections: 2\nOutstanding: 0\nZxid: 0x1\nMode: standalone\nNode count: 6\n"
    );
}

#[test]
fn connections_are_listed() {
    let mut rig = Rig::new();
    with_watch(&mut rig);
    assert_eq!(
        ask(&mut rig, b"cons"),
        " /127.0.0.1:4000[1](queued=0,recved=3,sent=3,sid=0x100000000000001,lop=GETC,est=1700000000000,to=10000,\
         lcxid=0x2,lzxid=0x0,lresp=1000000,llat=0,minlat=0,avglat=0,maxlat=0)\n \
         /127.0.0.1:4000[0](queued=0,recved=1,sent=0)\n\n"
    );
    let stat = ask(&mut rig, b"stat");
    assert!(stat.contains("Clients:\n /127.0.0.1:4000[1](queued=0,recved=3,sent=3)\n"), "{stat}");
    let dump = ask(&mut rig, b"dump");
    assert!(dump.contains("Connections Sets (1)/(2):\n2 expire at "), "{dump}");
    assert!(dump.contains("\tip: /127.0.0.1:4000 sessionId: 0x100000000000001\n"), "{dump}");
    let mntr = ask(&mut rig, b"mntr");
    assert!(mntr.contains("zk_watch_count\t2\n") && mntr.contains("zk_op_count_total\t2\n"), "{mntr}");
}

#[test]
fn words_must_be_whitelisted_and_come_first() {
    let mut rig = Rig::with(|settings| settings.words = Whitelist::parse(None, false));
    assert_eq!(ask(&mut rig, b"ruok"), "ruok is not executed because it is not in the whitelist.\n");
    assert!(ask(&mut rig, b"srvr").starts_with("Zookeeper version: "));
    let interrupt = [0xff, 0xf4, 0xff, 0xfd];
    assert_eq!(ask(&mut rig, &interrupt), "telnet close is not executed because it is not in the whitelist.\n");
    let mut open = Rig::new();
    let conn = open.accept_with(&interrupt);
    assert!(open.is_closed(conn) && open.output(conn).is_empty());
    let live = open.connect();
    open.send(live, b"ruok");
    open.await_rest_of_oversized();
    assert!(open.is_closed(live) && open.output(live).is_empty(), "after the handshake it is a length");
}

/// Two sessions watch the same `count` paths.
pub(super) fn with_watches(rig: &mut Rig, count: usize) -> [ConnId; 2] {
    [(); 2].map(|()| {
        let conn = rig.connect();
        (0..count).rev().for_each(|number| rig.send(conn, &exists(1, &format!("/{number:039}"), true)));
        rig.output(conn);
        conn
    })
}

/// Plays the control thread.
fn ask_for_list(rig: &mut Rig, conn: ConnId, word: &[u8]) {
    rig.shard.settings.delegates_lists = true;
    rig.pass_ms(1000);
    rig.send(conn, word);
    let mut order = rig.out.lists.pop().unwrap();
    let report = Report { shards: vec![rig.shard.survey_part(order.kind)], ..Report::default() };
    order.render(&report, Into::into);
    order.answer(&mut rig.shard, rig.now, &mut rig.out);
}

#[test]
fn an_order_without_a_report_closes_its_callers_and_may_be_repeated() {
    let mut rig = Rig::new();
    rig.shard.settings.delegates_lists = true;
    let [first, second] = [rig.accept(), rig.accept()];
    rig.send(first, b"cons");
    let mut order = rig.out.lists.pop().unwrap();
    order.fail("of this");
    rig.send(second, b"stat");
    rig.tick();
    assert!(rig.out.lists.pop().is_none(), "one of a kind at a time");
    order.answer(&mut rig.shard, rig.now, &mut rig.out);
    rig.tick();
    assert_eq!(rig.output(first), b"cons is not executed because of this.\n");
    assert!(rig.is_closed(first) && !rig.is_closed(second) && rig.out.lists.pop().is_some());
}

#[test]
fn a_long_list_of_watches_is_sent_in_pieces() {
    let mut rig = Rig::new();
    with_watches(&mut rig, 5000);
    let sessions = ["0x100000000000001", "0x100000000000002"];
    let paths = || (0..5000).map(|number| format!("/{number:039}"));
    let own: String = paths().map(|path| format!("\t{path}\n")).collect();
    let by_path: String = paths().map(|path| format!("{path}\n\t{}\n\t{}\n", sessions[0], sessions[1])).collect();
    for (word, due) in [
        (b"wchs", "2 connections watching 5000 paths\nTotal watches:10000\n".to_owned()),
        (b"wchc", format!("{}\n{own}{}\n{own}\n", sessions[0], sessions[1])),
        (b"wchp", by_path + "\n"),
    ] {
        let (conn, mut text) = (rig.accept(), Vec::new());
        ask_for_list(&mut rig, conn, word);
        while let piece @ [_, ..] = &rig.output(conn)[..] {
            assert!(piece.len() <= ringkeeper_wire::base::limits::ANSWER_PIECE_BYTES);
            text.extend_from_slice(piece);
            rig.shard.on_flushed(conn, rig.now, &mut rig.out);
        }
        assert!(rig.is_closed(conn) && text == due.as_bytes());
    }
}

#[test]
fn an_unread_answer_counts_as_memory_and_goes_before_any_session() {
    let mut rig = Rig::new();
    let watchers = with_watches(&mut rig, 5000);
    let (caller, before) = (rig.accept(), rig.shard.clients.memory());
    ask_for_list(&mut rig, caller, b"wchp");
    assert!(rig.shard.clients.memory() > before + 400_000 && !rig.is_closed(caller));
    rig.shard.clients.allowance.memory_bytes = before + 1000;
    rig.end_turn();
    assert_eq!([caller, watchers[0], watchers[1]].map(|conn| rig.is_closed(conn)), [true, false, false]);
}

#[test]
fn dump_lists_the_ephemerals_of_one_moment() {
    let mut rig = Rig::new();
    let owners = [SessionId(1), SessionId(2)];
    let mut expected = owners.map(|session| (session, Vec::<Box<str>>::new()));
    for number in 0..100 {
        let path = format!("/{number}");
        let acl = [Acl { perms: Perms::ALL, id: Id::new("world", "anyone") }];
        rig.commit_as(owners[number % 2], &create_with(&path, b"", &acl, true), None);
        expected[number % 2].1.push(path.into());
    }
    expected.iter_mut().for_each(|(_, paths)| paths.sort_unstable());
    let lists = crate::shard::Lists::begin(&mut rig.shard, SurveyKind::Dump);
    rig.commit(&delete("/1"));
    assert_eq!(lists.finish().tree.unwrap().ephemerals, expected);
}
