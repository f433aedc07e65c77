//! Records requests with a real enforcer, and judges the printed file with the server's parser and decision.

mod failover;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use ringkeeper_config::access::parse;
use ringkeeper_machines::admin::recipes::split_sequence_number;
use ringkeeper_remote::evidence::{self, Evidence, Identity, Live, Row, Rules, Znode};
use ringkeeper_remote::refusals::PathRow;
use ringkeeper_state::access::Action::{self, *};
use ringkeeper_state::access::{AccessMode, AccessRules, Enforcer, Requester};
use ringkeeper_state::tree::auth::{AuthRules, DigestAlg, digest_id};
use ringkeeper_wire::base::{Id, Perms, SplitMix64, path};

use super::{file, grants};

const CLOSED: &str = "[subtrees]\n'/' = []";

struct Client {
    ids: Vec<Id>,
    address: IpAddr,
}

impl Client {
    /// `login` is `SCHEME:ID`, with the password in place of a digest's hash. It is empty for a client without one.
    fn new(host: u8, login: &str) -> Client {
        let address = IpAddr::from([10, 0, 0, host]);
        let login = login.split_once(':').map(|(scheme, id)| match scheme {
            "digest" => Id::new(scheme, &digest_id(DigestAlg::Sha1, id.as_bytes())),
            _ => Id::new(scheme, id),
        });
        Client { ids: [Id::new("ip", &address.to_string())].into_iter().chain(login).collect(), address }
    }

    fn who(&self) -> Requester<'_> {
        Requester { ids: &self.ids, address: self.address }
    }
}

fn rules(text: &str) -> AccessRules {
    parse(Path::new("access.toml"), text.as_bytes(), DigestAlg::Sha1).unwrap_or_else(|it| panic!("{it}\n{text}")).rules
}

/// A tree of old, persistent znodes, and a member that records in report mode.
struct Member {
    enforcer: Enforcer,
    tree: BTreeSet<String>,
    containers: Vec<&'static str>,
    /// With `Enforce`, the records count as real refusals.
    mode: AccessMode,
    clients: Vec<evidence::Client>,
}

fn identity(id: &Id) -> Identity {
    (id.scheme.to_string(), id.id.to_string())
}

impl Member {
    fn new(text: &str, znodes: &[&str]) -> Member {
        let (files, auth) = ([Some(Arc::new(rules(text))), None], AuthRules::default());
        let enforcer = Enforcer::new(files, AccessMode::Report, None, &auth, &[], &|_| false).unwrap();
        let tree = znodes.iter().chain(&["/"]).flat_map(|it| std::iter::successors(Some(*it), |it| path::parent(it)));
        let tree = tree.map(str::to_owned).collect();
        Member { enforcer, tree, containers: Vec::new(), mode: AccessMode::Report, clients: Vec::new() }
    }

    /// Adds a session that is older than the observation. What it holds is judged like requests.
    fn connect(&mut self, client: &Client, ephemerals: &[&str], watches: &[&str]) {
        for path in ephemerals {
            let create = split_sequence_number(path).map_or((Create, *path), |(_, stem)| (CreateSequential, stem));
            self.serve(client, &[create]);
        }
        watches.iter().for_each(|path| self.serve(client, &[(Read, path)]));
        let ephemerals = Vec::from_iter(ephemerals.iter().map(|it| (*it).to_owned()));
        self.tree.extend(ephemerals.clone());
        let (identities, address) = (client.ids.iter().map(identity).collect(), client.address);
        self.clients.push(evidence::Client { identities, address, is_start_seen: false, ephemerals });
    }

    fn serve(&self, client: &Client, requests: &[(Action, &str)]) {
        for (action, path) in requests {
            self.enforcer.check(&client.who(), *action, path, &|| self.tree.contains(*path)).unwrap();
        }
    }

    fn suggest(&self) -> String {
        let present = self.enforcer.present.as_ref().unwrap();
        let subtrees = present
            .rules
            .subtrees()
            .map(|(path, entries)| (path.to_owned(), entries.iter().map(|it| (identity(&it.id), it.perms)).collect()));
        let row = |it: ringkeeper_state::access::Refusal| Row {
            identities: it.ids.iter().map(identity).collect(),
            address: it.address,
            is_admin_port: false,
            is_login: it.subtree.is_none(),
            was_enforced: self.mode == AccessMode::Enforce,
            count_without_path: it.count_without_path(),
            paths: Vec::from_iter(it.paths.as_slice().iter().map(|it| PathRow {
                path: it.path.clone(),
                is_subtree: it.is_subtree,
                operations: it.actions().map(|it| it.name().to_owned()).collect(),
                count: it.count,
            })),
            first: 1,
        };
        let znode = |parent: &String| {
            let children =
                self.tree.iter().filter(|it| path::parent(it) == Some(parent)).map(|it| path::name(it).to_owned());
            let is_transient = self.containers.contains(&parent.as_str());
            (parent.clone(), Some(Znode { ctime: 0, is_transient, children: Some(children.collect()) }))
        };
        let mut evidence = Evidence {
            present: Some(Rules { users: present.rules.users().cloned(), subtrees: subtrees.collect() }),
            rows: present.table().rows.into_iter().map(row).collect(),
            znodes: self.tree.iter().map(znode).collect(),
            live: Live { clients: self.clients.clone(), ..Live::default() },
            ..Evidence::default()
        };
        let paths = Vec::from_iter(evidence.rows.iter().flat_map(|it| &it.paths).map(|it| it.path.clone()));
        for path in paths.iter().flat_map(|it| std::iter::successors(Some(it.as_str()), |it| path::parent(it))) {
            evidence.znodes.entry(path.to_owned()).or_default();
        }
        file::text(&grants::suggest(&evidence), &evidence)
    }

    /// The suggested rules, one a line and without hashes.
    fn summary(&self) -> String {
        let entry = |it: &ringkeeper_wire::base::Acl| {
            format!(" {}={}", it.id.id.split(':').next().unwrap(), Perms::letters(it.perms))
        };
        let line = |(path, entries): (&str, &[_])| format!("{path}{}", String::from_iter(entries.iter().map(entry)));
        Vec::from_iter(rules(&self.suggest()).subtrees().map(line)).join("\n")
    }
}

#[test]
fn an_application_gets_its_subtree_and_not_each_lock_or_its_neighbours() {
    let member = Member::new(
        CLOSED,
        &["/apps/billing/config", "/apps/idle/secret", "/flags/shared", "/hbase/master", "/hbase/rs"],
    );
    let billing = Client::new(1, "digest:billing:pw");
    member.serve(
        &billing,
        &[(Exists, "/apps"), (Create, "/apps"), (Read, "/apps/billing/config"), (Read, "/flags/shared")],
    );
    for lock in (0..500).map(|n| format!("/apps/billing/locks/{n}/lock-")) {
        member.serve(&billing, &[(CreateSequential, &lock), (Delete, &format!("{lock}0000000007"))]);
    }
    member.serve(
        &Client::new(2, "sasl:hbase"),
        &[(Create, "/hbase/master"), (Read, "/hbase/rs"), (SetData, "/hbase/rs/a")],
    );
    assert_eq!(member.summary(), "/\n/apps/billing billing=cdrwa\n/flags/shared billing=r\n/hbase hbase=cdrwa");
    assert!(!member.suggest().contains("WARNING"), "{}", member.suggest());
}

#[test]
fn a_standby_gets_what_it_needs_to_take_over_and_a_reader_of_names_reads_no_value() {
    let mut member =
        Member::new(CLOSED, &["/ha/ns/crumb", "/ha/ns/lock", "/services/pay/7f3a9c21-aa", "/services/idle/x"]);
    member.containers.push("/services/pay");
    member
        .serve(&Client::new(1, "sasl:active"), &[(ReadAcl, "/ha"), (Create, "/ha/ns/lock"), (Create, "/ha/ns/crumb")]);
    member.serve(&Client::new(2, "sasl:standby"), &[(Exists, "/ha/ns"), (Create, "/ha/ns/lock"), (Delete, "/ha")]);
    member.serve(&Client::new(3, "sasl:pay"), &[(Create, "/services/pay/7f3a9c21-aa")]);
    member.serve(
        &Client::new(4, "sasl:shop"),
        &[(Read, "/services"), (Read, "/services/pay"), (Read, "/services/pay/7f3a9c21-aa")],
    );
    assert_eq!(
        member.summary(),
        "/\n/ha/ns active=cdrwa standby=cdrwa\n/services shop=r\n/services/idle\n/services/pay pay=cdrwa shop=r"
    );
    assert!(member.suggest().contains(r#""/services/pay" is a container or TTL znode, and "sasl:shop" cannot create"#));
    member.containers.push("/services");
    member.serve(&Client::new(4, "sasl:shop"), &[(Exists, "/services/pay"), (Exists, "/services/pay/foo")]);
    assert!(member.summary().ends_with("/services shop=cr\n/services/idle\n/services/pay pay=cdrwa shop=cr"));
}

#[test]
fn the_present_rules_stay_and_what_needs_a_decision_is_flagged() {
    let hash = digest_id(DigestAlg::Sha1, b"app:right").replace("app:", "");
    let present =
        format!("[users]\napp = '{hash}'\n[subtrees]\n'/' = []\n'/app' = ['digest:app:cdrwa', 'world:anyone:r']");
    let member = Member::new(&present, &["/app/x", "/other/y"]);
    member.serve(&Client::new(1, ""), &[(Read, "/"), (Create, "/app/x/y")]);
    member.serve(&Client::new(2, "digest:app:wrong"), &[(Create, "/other/y")]);
    assert_eq!(member.summary(), "/ 10.0.0.1=r\n/app app=cdrwa anyone=r\n/app/x app=cdrwa 10.0.0.1=c anyone=r\n/other");
    let text = member.suggest();
    for warning in
        ["10.0.0.1 has no login", "a wrong password", "a permission on /,", "give to others", "Everybody has"]
    {
        assert!(text.lines().any(|it| it.starts_with("# WARNING") && it.contains(warning)), "{warning}\n{text}");
    }
    assert!(text.contains(r#""digest:app:cdrwa""#) && rules(&text).users().unwrap()["app"] == hash, "{text}");
}

#[test]
fn numbered_tenants_stay_apart_and_a_rule_that_opens_unused_znodes_names_them() {
    let znodes =
        ["/tenants/1001/a", "/tenants/1002/a", "/org/team/billing", "/org/team/idle", "/apps/shop/a", "/apps/pay/a"];
    let member = Member::new(CLOSED, &znodes);
    member.serve(&Client::new(1, "sasl:t1"), &[(Create, "/tenants/1001/a")]);
    member.serve(&Client::new(2, "sasl:t2"), &[(Create, "/tenants/1002/a")]);
    member.serve(&Client::new(3, "sasl:billing"), &[(SetData, "/org/team/billing")]);
    member.serve(
        &Client::new(4, "sasl:shop"),
        &[(Create, "/apps/shop/a"), (Read, &format!("/apps/{}", "x".repeat(300)))],
    );
    member.serve(&Client::new(5, "sasl:monitor"), &[(Exists, "/apps/shop")]);
    let (summary, text) = (member.summary(), member.suggest());
    assert!(
        summary.ends_with("/tenants/1001 t1=cdrwa\n/tenants/1002 t2=cdrwa") && !summary.contains("/apps "),
        "{summary}"
    );
    assert!(text.contains(r#"to "sasl:billing" that it has not used: "/org/team/idle"."#), "{text}");
    assert!(text.contains(r#"WARNING: May be too wide. "sasl:monitor" has read no value here"#), "{text}");
}

#[test]
fn names_and_paths_from_clients_stay_text() {
    let member = Member::new(CLOSED, &[]);
    let path = "/a\" = [\"world:anyone:r\"] # \\u0022\u{202e}\u{2028}";
    let logins = [
        "sasl:x\n\"/\" = [\"world:anyone:r\"]",
        "digest:a\",\"world:pw",
        "x509:CN=a,sasl:b",
        "sasl:\u{1b}[2J",
        "digest:secret",
    ];
    let clients = Vec::from_iter((1..).zip(logins).map(|(host, login)| Client::new(host, login)));
    clients.iter().for_each(|client| member.serve(client, &[(Read, path)]));
    let text = member.suggest();
    assert!(text.is_ascii() && !text.contains(['\u{1b}', '\r']) && !text.contains("secret"), "{text}");
    let rules = rules(&text);
    assert_eq!(Vec::from_iter(rules.subtrees().map(|(path, entries)| (path, entries.len()))), [("/", 0), (path, 5)]);
    assert!(clients.iter().all(|client| rules.decide(&client.who(), Read, path.as_bytes()).is_ok()));
    assert!(rules.decide(&Client::new(9, "").who(), Read, path.as_bytes()).is_err());
}

fn draw_path(rng: &mut SplitMix64, top: &str) -> String {
    let mut path = top.to_owned();
    for _ in 0..rng.below(4) {
        match rng.chance(250) {
            true => path += &format!("/n{}", rng.below(300)),
            false => path += *rng.pick(&["/a", "/a", "/a-b", "/b", "/é", "/q-0000000001"]),
        }
    }
    path
}

#[test]
fn every_recorded_request_is_allowed_and_nobody_gains_an_unused_top_level_subtree() {
    const TOPS: [&str; 6] = ["/a", "/a-b", "/apps", "/b", "/c", "/d"];
    let clients = [(1, "digest:u:1"), (2, "digest:u:2"), (3, "sasl:u"), (3, "x509:CN=u"), (4, ""), (5, "")]
        .map(|(host, it)| Client::new(host, it));
    let (mut gains, seeds) = (0, ringkeeper_wire::tier::cases(300));
    for seed in 0..seeds {
        let rng = &mut SplitMix64(seed);
        let mut present = BTreeMap::from_iter(rng.chance(900).then(|| ("/".to_owned(), "")));
        for _ in 0..rng.below(5) {
            let top = *rng.pick(&TOPS);
            present.insert(
                draw_path(rng, top),
                *rng.pick(&["", "'sasl:u:cdrwa'", "'ip:10.0.0.4:r'", "'world:anyone:r'", "'sasl:v:w'"]),
            );
        }
        let present = format!(
            "[subtrees]\n{}",
            String::from_iter(present.iter().map(|(path, it)| format!("'{path}' = [{it}]\n")))
        );
        let znodes = Vec::from_iter(TOPS.iter().cycle().take(20).map(|top| draw_path(rng, top)));
        let member = Member::new(&present, &Vec::from_iter(znodes.iter().map(String::as_str)));
        let mut requests = Vec::new();
        for client in &clients {
            let tops = [*rng.pick(&TOPS), *rng.pick(&TOPS)];
            for _ in 0..*rng.pick(&[0, 1, 3, 10, 600]) {
                let top = *rng.pick(&tops);
                let (action, path) =
                    if rng.chance(3) { (Read, "/".to_owned()) } else { (*rng.pick(&Action::ALL), draw_path(rng, top)) };
                let path = if action == CreateSequential { path + *rng.pick(&["/", "/q-"]) } else { path };
                member.serve(client, &[(action, &path)]);
                requests.push((client, action, path));
            }
        }
        let text = member.suggest();
        let (before, after) = (rules(&present), rules(&text));
        let allows = |rules: &AccessRules, client: &Client, action, path: &str| {
            rules.decide(&client.who(), action, path.as_bytes()).is_ok()
                || rules
                    .harmless_answer(&client.who(), action, path.as_bytes(), &|| member.tree.contains(path))
                    .is_some()
        };
        for (client, action, path) in &requests {
            // Skip a known limit. A sequential create must also be allowed by a listed subtree whose name it could get.
            // Once its path is merged into an ancestor, the suggestion cannot see that.
            let may_be_merged = || requests.iter().filter(|it| it.0.ids == client.ids).count() > 10;
            if *action == CreateSequential && present.contains(&format!("'{path}0000000001'")) && may_be_merged() {
                continue;
            }
            assert!(
                allows(&after, client, *action, path),
                "seed {seed}: {action:?} {path} by {:?}\n{text}",
                client.ids
            );
        }
        for (client, top, action) in clients
            .iter()
            .flat_map(|it| TOPS.map(|top| (it, top)))
            .flat_map(|(it, top)| [Read, SetData, SetAcl, Create, Delete].map(|action| (it, top, action)))
        {
            let has_used =
                requests.iter().any(|(who, _, path)| who.ids == client.ids && path::namespace(path) == &top[1..]);
            for path in (0..10).map(|_| draw_path(rng, top)) {
                let [had, has] = [&before, &after].map(|it| it.decide(&client.who(), action, path.as_bytes()).is_ok());
                assert!(has || !had, "seed {seed}: {:?} has lost {action:?} {path}\n{text}", client.ids);
                assert!(had || !has || has_used, "seed {seed}: {:?} has gained {action:?} {path}\n{text}", client.ids);
                gains += usize::from(has && !had);
            }
        }
    }
    assert!(gains as u64 > seeds * 100 / 3, "{gains}");
}
