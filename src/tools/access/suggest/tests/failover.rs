//! Standbys, clients that were running before the observation, and applications that only share a lock.

use super::super::combine;
use super::*;

const LATCH: &str = "_c_0f1e2d3c-aaaa-bbbb-cccc-0123456789ab-latch-";

fn pair() -> [Client; 2] {
    [Client::new(1, "sasl:a"), Client::new(2, "sasl:b")]
}

impl Member {
    /// The warnings that the rules may be too narrow.
    fn gaps(&self) -> String {
        Vec::from_iter(self.suggest().lines().filter_map(|it| it.strip_prefix("# WARNING: May be too narrow. ")))
            .join("\n")
    }

    fn queue(&self, client: &Client, stem: &str) {
        self.serve(client, &[(CreateSequential, stem), (Read, path::parent(stem).unwrap())]);
    }
}

#[test]
fn the_contenders_of_an_election_get_the_same_rights() {
    let elections = [("leader_election", LATCH), ("election", "n_"), ("leaderLock", "0123456789abcdef__lock__")];
    for (home, (election, stem)) in
        ["/spark", "/org/apps/spark"].into_iter().flat_map(|it| elections.map(|other| (it, other)))
    {
        let [state, queue] = ["master_status", election].map(|it| format!("{home}/{it}"));
        let (member, [a, b]) = (Member::new(CLOSED, &[&state, &queue, "/org/apps/idle/x"]), pair());
        [&a, &b].into_iter().for_each(|it| member.queue(it, &format!("{queue}/{stem}")));
        member.serve(&a, &[(Create, &format!("{state}/worker_a"))]);
        member.serve(&b, &[(Exists, &state)]);
        assert_eq!(member.summary(), format!("/\n{home} a=cdrwa b=cdrwa"));
        assert!(member.suggest().contains(r#"May be too wide. "sasl:a", "sasl:b" contend in the election"#));
        assert_eq!(member.gaps(), "");
    }
}

#[test]
fn a_running_replica_gets_the_rights_of_its_primary_and_a_mere_watcher_is_asked_about() {
    let znodes =
        ["/service/orders/members", "/service/orders/status", "/service/orders/config", "/service/idle/leader"];
    let (mut member, [a, b]) = (Member::new(CLOSED, &znodes), pair());
    member.connect(&a, &["/service/orders/leader", "/service/orders/members/n1"], &[]);
    member.connect(&b, &["/service/orders/members/n2"], &[]);
    member.connect(&Client::new(3, "sasl:router"), &[], &["/service/orders/leader"]);
    assert_eq!(member.summary(), "/\n/service/orders a=cdrwa b=cdrwa router=r");
    let gaps = member.gaps();
    assert!(gaps.contains(r#"Can "sasl:router" take over from "sasl:a", "sasl:b"?"#), "{gaps}");
    assert!(gaps.contains(r#"have reconnected since: "sasl:a", "sasl:b", "sasl:router"."#), "{gaps}");
}

#[test]
fn an_idle_leaders_state_stays_closed_and_is_asked_about() {
    let (mut member, [a, b]) = (Member::new(CLOSED, &["/spark/leader_election", "/spark/master_status"]), pair());
    member.connect(&a, &[&format!("/spark/leader_election/{LATCH}0000000000")], &[]);
    member.connect(&b, &[&format!("/spark/leader_election/{LATCH}0000000001")], &[]);
    assert_eq!(member.summary(), "/\n/spark/leader_election a=cdrwa b=cdrwa");
    let gaps = member.gaps();
    assert!(gaps.contains(r#"Is "/spark" the subtree of"#) && gaps.contains(r#"use "/spark/master_status""#), "{gaps}");
}

#[test]
fn teams_with_data_of_their_own_stay_apart_whatever_they_contend_for() {
    for parent in ["/apps", "/org/apps"] {
        for (queue, stem) in [("locks/schema", "lock-"), ("shared", "x__lock__"), ("leader", LATCH)] {
            let (member, [a, b]) = (Member::new(CLOSED, &[&format!("{parent}/a/x"), &format!("{parent}/b/x")]), pair());
            for (client, name) in [(&a, "a"), (&b, "b")] {
                member.queue(client, &format!("{parent}/{queue}/{stem}"));
                member.queue(client, &format!("{parent}/locks/{name}/lock-"));
                member.serve(client, &[(Create, &format!("{parent}/{name}/x"))]);
            }
            let summary = member.summary();
            assert!(summary.contains(&format!("\n{parent}/a a=cdrwa\n{parent}/b b=cdrwa\n")), "{summary}");
            assert!(member.gaps().contains(r#"Are "sasl:a", "sasl:b" one application?"#), "{}", member.suggest());
        }
    }
}

#[test]
fn taking_an_applications_lock_opens_nothing_else_of_it() {
    // The names of a lock that is taken often are merged.
    for count in [1, 200] {
        let (member, [a, b]) = (Member::new(CLOSED, &["/apps/billing/lock", "/apps/billing/invoices"]), pair());
        for (client, n) in [&a, &b].into_iter().flat_map(|it| (0..count).map(move |n| (it, n))) {
            let stem = format!("/apps/billing/lock/{n:032x}__lock__");
            member.queue(client, &stem);
            member.serve(client, &[(Delete, &format!("{stem}0000000001"))]);
        }
        member.serve(&a, &[(Create, "/apps/billing/invoices/new")]);
        assert_eq!(member.summary(), "/\n/apps/billing a=cdrwa\n/apps/billing/lock a=cdrwa b=cdrwa");
        assert!(member.gaps().contains(r#"the same entries in "/apps/billing", or a failover to "sasl:b""#));
    }
}

#[test]
fn the_contenders_for_one_znode_share_it_and_more_only_if_it_elects_a_leader() {
    let expected = [
        ("ActiveStandbyElectorLock", "/\n/ha/ns a=cdrwa b=cdrwa"),
        ("mutex", "/\n/ha/ns a=cdrwa\n/ha/ns/mutex a=cdrwa b=cdrwa"),
    ];
    for (name, summary) in expected {
        let (mut member, [a, b], znode) = (Member::new(CLOSED, &["/ha/ns/state"]), pair(), format!("/ha/ns/{name}"));
        member.connect(&a, &[&znode], &[]);
        member.serve(&a, &[(SetData, "/ha/ns/state")]);
        member.serve(&b, &[(Create, &znode)]);
        assert_eq!(member.summary(), summary);
        assert_eq!(member.gaps().contains("one application?"), name == "mutex");
    }
}

#[test]
fn a_team_shares_nothing_outside_its_home_or_in_a_directory_of_applications() {
    let (member, [a, b]) = (Member::new(CLOSED, &["/app/leader", "/app/state", "/vault/key"]), pair());
    [&a, &b].into_iter().for_each(|it| member.queue(it, &format!("/app/leader/{LATCH}")));
    member.serve(&a, &[(Create, "/app/state/x"), (Read, "/vault/key")]);
    assert_eq!(member.summary(), "/\n/app a=cdrwa b=cdrwa\n/vault/key a=r");
    assert!(member.gaps().contains(r#"the same entries in "/vault/key""#));
    member.serve(&Client::new(3, "sasl:c"), &[(Create, "/app/other/x")]);
    assert!(member.summary().contains("\n/app/state a=cdrwa\n"), "{}", member.summary());
}

#[test]
fn the_producers_of_a_work_queue_do_not_contend() {
    let (member, [a, b]) = (Member::new(CLOSED, &["/app/master", "/app/state"]), pair());
    [&a, &b].into_iter().for_each(|it| member.queue(it, "/app/master/task-"));
    member.serve(&a, &[(Create, "/app/state/x")]);
    assert!(member.summary().ends_with("\n/app/state a=cdrwa"), "{}", member.summary());
    assert_eq!(member.gaps(), "");
}

#[test]
fn a_refused_contender_gains_nothing_and_a_late_standby_is_asked_about() {
    let (mut member, [a, b]) = (Member::new(CLOSED, &["/app/state"]), pair());
    member.mode = AccessMode::Enforce;
    member.connect(&a, &["/app/leader"], &[]);
    member.serve(&a, &[(SetData, "/app/state")]);
    member.serve(&b, &[(Create, "/app/leader")]);
    let summary = member.summary();
    assert!(!summary.contains("cdrwa") && summary.contains("b=c") && !summary.contains("b=cw"), "{summary}");
    assert!(member.gaps().contains(r#""sasl:a" gets only the permissions here that it has asked for"#));

    let mut member = Member::new("[subtrees]\n'/' = []\n'/app' = ['sasl:a:cdrwa']", &["/app/leader", "/app/state"]);
    member.connect(&a, &[&format!("/app/leader/{LATCH}0000000000")], &[]);
    member.queue(&b, &format!("/app/leader/{LATCH}"));
    assert_eq!(member.summary(), "/\n/app a=cdrwa\n/app/leader a=cdrwa b=cr");
    assert!(member.gaps().contains(r#"the same entries in "/app", "/app/leader", or a failover to "sasl:b""#));
}

#[test]
fn a_silent_client_can_create_its_ephemeral_and_its_containers_again() {
    let (mut member, [a, b]) = (Member::new(CLOSED, &["/services/pay", "/services/idle"]), pair());
    member.containers.extend(["/services", "/services/pay"]);
    member.connect(&a, &["/services/pay/7f3a9c21-aa"], &[]);
    member.connect(&b, &[], &[]);
    assert_eq!(member.summary(), "/\n/services a=c\n/services/idle\n/services/pay a=cdrwa");
    assert!(member.gaps().contains(r#"connected, but get no entry: "sasl:b"."#));
}

#[test]
fn a_rule_that_joins_the_users_of_one_registry_names_the_data_that_it_opens() {
    let znodes = ["/org/apps/a/data", "/org/apps/b/data", "/org/apps/discovery"];
    let (mut member, [a, b]) = (Member::new(CLOSED, &znodes), pair());
    for (client, name) in [(&a, "a"), (&b, "b")] {
        member.connect(client, &[&format!("/org/apps/discovery/{name}")], &[]);
        member.serve(client, &[(SetData, &format!("/org/apps/{name}/data"))]);
    }
    member.serve(&Client::new(3, "sasl:c"), &[(Read, "/org/apps/discovery")]);
    let text = member.suggest();
    for (name, opened) in
        [("a", r#""/org/apps/b""#), ("b", r#""/org/apps/a""#), ("c", r#""/org/apps/a", "/org/apps/b""#)]
    {
        assert!(text.contains(&format!(r#"to "sasl:{name}" that it has not used: {opened}."#)), "{text}");
    }
}

#[test]
fn registering_beside_a_leader_gives_its_znode_only_with_a_warning() {
    for home in ["", "/app"] {
        let (mut member, [a, b]) = (Member::new(CLOSED, &[&format!("{home}/registry")]), pair());
        let znode = format!("{home}/controller");
        member.connect(&a, &[&znode, &format!("{home}/registry/7f3a9c21-aa")], &[]);
        member.connect(&b, &[&format!("{home}/registry/7f3a9c21-bb")], &[]);
        if home.is_empty() {
            assert_eq!(member.summary(), "/\n/controller a=cdrwa\n/registry a=cdrwa b=cdrwa");
            member.serve(&b, &[(Read, &znode)]);
        }
        let text = member.suggest();
        assert!(rules(&text).decide(&b.who(), Create, znode.as_bytes()).is_ok(), "{text}");
        assert!(text.contains(r#"too wide. "sasl:a", "sasl:b" register in the same place, and may all"#), "{text}");
    }
}

#[test]
fn a_client_that_lists_the_parent_of_a_leader_znode_is_asked_about_and_the_holder_keeps_its_rights() {
    for (znode, reads) in [("/app/leader", &["/app"][..]), ("/app/active", &["/app", "/app/active"])] {
        let (mut member, [a, b]) = (Member::new(CLOSED, &["/app/state"]), pair());
        member.connect(&a, &[znode], &[]);
        member.serve(&a, &[(SetData, "/app/state")]);
        member.connect(&b, &[], reads);
        assert!(member.gaps().contains(r#"Can "sasl:b" take over from "sasl:a"?"#), "{}", member.suggest());
        assert!(member.summary().lines().skip(1).all(|it| it.contains(" a=cdrwa")), "{}", member.summary());
    }
    let (mut member, [a, b]) = (Member::new(CLOSED, &["/services/pay"]), pair());
    member.connect(&a, &["/services/pay/host"], &[]);
    member.connect(&b, &[], &["/services/pay", "/services/pay/host"]);
    assert!(!member.gaps().contains("take over from"), "{}", member.suggest());
}

#[test]
fn an_idle_leaders_state_is_asked_about_whatever_the_election_is_called() {
    for stem in [LATCH, "0123456789abcdef__lock__"] {
        let (mut member, [a, b]) = (Member::new(CLOSED, &["/sched/coord", "/sched/jobs"]), pair());
        member.connect(&a, &[&format!("/sched/coord/{stem}0000000000")], &[]);
        member.connect(&b, &[&format!("/sched/coord/{stem}0000000001")], &[]);
        assert_eq!(member.summary(), "/\n/sched/coord a=cdrwa b=cdrwa");
        let gaps = member.gaps();
        assert!(gaps.contains(r#"Is "/sched" the subtree of"#) && gaps.contains(r#"use "/sched/jobs""#), "{gaps}");
    }
}

#[test]
fn the_evidence_is_incomplete_if_that_of_one_member_is() {
    let present = serde_json::from_str(r#"{"users": null, "subtrees": {}}"#).unwrap();
    let whole = Evidence { present, ..Evidence::default() };
    let cut = Evidence { live: Live { is_incomplete: true, ..Live::default() }, ..whole.clone() };
    let answers = vec![(Some("1".to_owned()), Ok(whole)), (Some("2".to_owned()), Ok(cut))];
    assert!(combine(answers).unwrap().0.live.is_incomplete);
}
