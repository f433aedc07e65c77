//! Tests of the verdict of `ringkeeper status`, with made-up answers from the members.

use ringkeeper_client::parse_address;
use ringkeeper_wire::phrases::{ACCESS_RULES, NOT_IN_FORCE, REFUSING, WOULD_NOT_START};
use ringkeeper_zab::View;
use serde_json::json;

use super::super::screen;
use super::*;
use crate::ensemble::ask::Srvr;
use crate::ensemble::observe::{Admin, match_the_rest};
use crate::ensemble::{AdminAddress, Identity};

/// Builds an ensemble from one state per member. `-N` means N transactions behind, and `!` means that the disk hangs.
fn ensemble(states: &str) -> Observed {
    let (mut lines, mut servers) = (String::new(), Vec::new());
    for (id, state) in (1..).zip(states.split(' ')) {
        lines += &format!("server.{id}=h{id}:1:2{}\n", if state == "observer" { ":observer" } else { "" });
        let address = parse_address(&format!("h{id}"), 2181).unwrap();
        let (mode, behind) = state.trim_end_matches('!').split_once('-').unwrap_or((state.trim_end_matches('!'), "0"));
        let (zxid, trouble) =
            (100 - behind.parse::<i64>().unwrap(), if state.ends_with('!') { "Trouble: disk" } else { "" });
        let response = match mode {
            "silent" | "unknown" => Err(Error::unreachable("gone")),
            "looking" => Ok("This ZooKeeper instance is not currently serving requests".to_owned()),
            _ => Ok(format!("Zookeeper version: 3.9.5-abc\nZxid: {zxid:#x}\nMode: {mode}\n{trouble}")),
        };
        let (srvr, is_port_unknown) = (Srvr::of(&address, response), mode == "unknown");
        servers.push(Server {
            id: Some(ServerId(id)),
            address: Some(address),
            is_port_unknown,
            srvr,
            admin: Err("off".into()),
        });
    }
    let answers = servers.iter().map(|it| (it.id.unwrap(), it.srvr.answer.clone())).collect();
    Observed { roll: Some(Roll { view: View::parse(&lines).unwrap(), answers }), servers, ..Observed::default() }
}

#[test]
fn each_state_has_its_condition_and_its_next_step() {
    use Condition::*;
    for (states, condition, words) in [
        ("leader follower follower observer", Good, "3 of 3 voters are in sync, and server 1 leads"),
        ("leader follower", Good, "Do not stop any of servers 1 and 2."),
        ("leader follower silent", Degraded, "Do not stop any of servers 1 and 2."),
        ("leader follower looking", Degraded, "server 3 is looking for a leader or catching up"),
        ("leader follower-7 follower-9", Degraded, "server 2 is 7 transactions behind"),
        ("leader follower follower!", Degraded, "server 3 is unhealthy: disk"),
        ("follower unknown unknown", Degraded, "servers 2 and 3 were not asked"),
        ("looking unknown unknown", NoQuorum, "at least 1 of servers 2 and 3"),
        ("looking silent silent silent silent", NoQuorum, "at least 2 of servers 2, 3, 4 and 5"),
        ("looking looking silent", NoQuorum, "an election may be under way"),
        ("leader silent silent observer", NoQuorum, "1 of 3 voters answer"),
        ("follower follower silent", NoQuorum, "server 3 is unreachable"),
        ("silent silent silent", NobodyAnswers, "Check --server"),
    ] {
        let observed = ensemble(states);
        let verdict = evaluate(&observed);
        let text = screen::text(&observed, &verdict, false);
        assert!(verdict.condition == condition && text.contains(words), "{states}:\n{text}");
    }
}

#[test]
fn an_address_that_tells_no_id_is_counted_and_no_id_is_guessed() {
    for (members, addresses, last_is_observer, words) in [
        ("unknown unknown unknown", "silent silent looking", false, "NO QUORUM: 1 of 3 voters answer"),
        ("unknown unknown unknown", "silent looking looking", false, "server h1:2181 is unreachable"),
        ("looking unknown unknown", "silent looking", false, "addresses belong to servers 2 and 3"),
        ("looking silent unknown unknown", "silent looking", true, "NO QUORUM: 2 of 4 members answer"),
        ("leader follower follower unknown unknown", "silent looking", false, "Do not stop any of servers 1, 2 and 3."),
        ("leader unknown unknown", "silent looking", false, "NO QUORUM: 2 of 3 voters answer"),
    ] {
        let mut observed = ensemble(members);
        if last_is_observer {
            observed.roll.as_mut().unwrap().view = ensemble("looking silent silent observer").roll.unwrap().view;
        }
        observed.unmatched_addresses =
            ensemble(addresses).servers.into_iter().map(|it| Server { id: None, ..it }).collect();
        match_the_rest(&mut observed.servers, &mut observed.unmatched_addresses);
        let text = screen::text(&observed, &evaluate(&observed), false);
        assert!(text.contains(words) && !text.contains("not asked") && !text.contains("Bring back"), "{text}");
    }
}

#[test]
fn with_a_certificate_problem_only_a_member_that_does_not_serve_may_stop() {
    let mut observed = ensemble("leader follower follower follower looking");
    observed.servers[0].srvr.text += "Certificate problem: server 1 rejects the certificate of server 5\n";
    let status = screen::json(&observed, &evaluate(&observed));
    assert_eq!([0, 1, 4].map(|at| status["members"][at]["may_stop"] == true), [false, false, true]);
}

#[test]
fn a_member_that_would_not_start_again_must_not_stop() {
    let mut observed = ensemble("leader follower follower");
    observed.servers[1].srvr.text += &format!("{NOT_IN_FORCE}\n{WOULD_NOT_START}\n");
    observed.servers[2].srvr.text += &format!("{NOT_IN_FORCE}\n");
    let verdict = evaluate(&observed);
    let status = screen::json(&observed, &verdict);
    assert_eq!([0, 1, 2].map(|at| status["members"][at]["may_stop"] == true), [true, false, true]);
    assert!(verdict.findings[0].sentence().starts_with("server 2") && verdict.findings[0].what.ends_with("again"));
}

#[test]
fn continuing_refusals_are_one_warning_that_needs_no_admin_port() {
    let mut observed = ensemble("leader follower follower");
    observed.servers[1..].iter_mut().for_each(|it| it.srvr.text += &format!("{REFUSING}\n"));
    let Verdict { condition: Condition::Good, findings, .. } = evaluate(&observed) else { panic!("not good") };
    assert_eq!(findings[0].sentence(), "servers 2 and 3: the access rules keep refusing clients");
    assert!(findings[0].level == Level::Warning && findings[0].next.contains("access refusals"));
}

#[test]
fn a_session_proves_a_quorum_that_cannot_be_seen_from_here() {
    let observed = Observed { has_session: true, ..ensemble("follower silent silent") };
    assert_eq!(evaluate(&observed).condition, Condition::Degraded);
}

#[test]
fn without_a_list_only_one_standalone_server_is_good() {
    let condition = |states| evaluate(&Observed { roll: None, ..ensemble(states) }).condition;
    assert_eq!(condition("standalone"), Condition::Good);
    for states in ["standalone standalone", "standalone silent", "leader follower follower"] {
        assert_eq!(condition(states), Condition::Degraded, "{states}");
    }
    assert_eq!(condition("looking silent"), Condition::NoQuorum);
}

#[test]
fn only_a_bad_finding_of_a_console_degrades_and_its_text_stays_text() {
    for (level, condition) in [("warning", Condition::Good), ("bad", Condition::Degraded)] {
        let mut observed = ensemble("leader follower follower");
        let page = json!({ "findings": [{ "level": level, "title": "Disk", "detail": "\x1b[2J\nGOOD" }] });
        let health = Ok(serde_json::from_value(page).unwrap());
        let server = &mut observed.servers[1];
        server.srvr.text = server.srvr.text.replace("abc", concat!("ringkeeper-", env!("CARGO_PKG_VERSION")));
        server.admin =
            Ok(Admin { address: AdminAddress::with_default_port("h2"), identity: Identity::default(), health });
        let verdict = evaluate(&observed);
        assert_eq!(verdict.condition, condition);
        assert!(screen::text(&observed, &verdict, false).contains(r"server 2: Disk: \u{1b}[2J\nGOOD"));
    }
}

#[test]
fn an_imbalance_is_named_with_the_share_to_move() {
    let advice = |counts: [u32; 3]| {
        let mut observed = ensemble("leader follower follower");
        observed
            .servers
            .iter_mut()
            .zip(counts)
            .for_each(|(it, count)| it.srvr.text += &format!("Connections: {count}\n"));
        evaluate(&observed).findings.into_iter().find(|it| it.what.contains("imbalance")).map(|it| it.next)
    };
    let command = r#"curl -H '@DATA_DIR/ringkeeper/admin-key' -d '{"percentage":59}'"#;
    assert!(advice([14_898, 3_102, 0]).unwrap().contains(command));
    assert_eq!([[9_000, 9_000, 0], [50, 0, 0]].map(advice), [None, None]);
}

#[test]
fn members_must_agree_on_the_access_rules() {
    let warnings = |states, rules: &[&str]| {
        let mut observed = ensemble(states);
        for (server, rules) in observed.servers.iter_mut().zip(rules) {
            server.srvr.text += &format!("{ACCESS_RULES}{rules}\n");
        }
        let found = evaluate(&observed)
            .findings
            .into_iter()
            .filter(|it| it.level == Level::Warning && it.what.contains("access"));
        String::from_iter(
            found.map(|it| format!("{} {} {}", crate::operate::comma_separated(it.servers), it.what, it.next)),
        )
    };
    let all = "leader follower follower";
    assert_eq!(warnings(all, &[]) + &warnings(all, &["report a"; 3]), "");
    assert_eq!(warnings("leader follower looking", &["enforce a"; 2]), "");
    assert!(warnings(all, &["enforce a", "enforce b", "enforce a"]).contains("a on servers 1 and 3; b on server 2"));
    assert!(warnings(all, &["enforce a", "enforce a", "report a"]).contains("report on server 3"));
    let with_apache = warnings(all, &["enforce a"; 2]);
    assert!(with_apache.starts_with("3 has no access rules") && with_apache.contains("Apache"), "{with_apache}");
}
