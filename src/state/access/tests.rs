//! Compares the decision with a simple model, and checks the table of refusals.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringkeeper_wire::base::{Acl, Perms, SplitMix64, limits};

use super::*;
use crate::tree::acl::permits;
use crate::tree::auth::{AuthRules, digest_ids};

type Model = BTreeMap<String, Vec<Acl>>;

const NUMBER: &str = "0000000001";

fn names(path: &str) -> Vec<&str> {
    path.split('/').filter(|name| !name.is_empty()).collect()
}

/// A direct implementation of the rules as the manual states them. Entries match as in an ACL.
fn model_allows(model: &Model, ids: &[Id], action: Action, path: &str) -> bool {
    let auth = AuthRules { sasl_enabled: true, x509_enabled: true, ..AuthRules::default() };
    let grants = |top: &String, wanted| !model[top].is_empty() && permits(&model[top], ids, wanted, &auth);
    let has = |path: &str, wanted| {
        let nearest = model.keys().filter(|top| names(path).starts_with(&names(top))).max_by_key(|top| top.len());
        nearest.is_none_or(|top| grants(top, wanted))
    };
    let mut below = model.keys().filter(|top| *top != path && names(top).starts_with(&names(path)));
    ids.iter().any(|id| id.scheme == SUPER)
        || match action {
            Action::Read => has(path, Perms::READ),
            Action::ReadAcl => {
                has(path, Perms::READ) || has(path, Perms::ADMIN) || below.any(|top| grants(top, Perms::ALL))
            }
            Action::SetData => has(path, Perms::WRITE),
            Action::SetAcl => has(path, Perms::ADMIN),
            Action::Create => has(path, Perms::CREATE),
            Action::Delete => has(path, Perms::DELETE),
            Action::CreateSequential => {
                [NUMBER, "0000000002"].iter().all(|it| has(&format!("{path}{it}"), Perms::CREATE))
            }
            Action::DeleteRecursive => has(path, Perms::DELETE) && below.all(|top| grants(top, Perms::DELETE)),
            Action::Exists => {
                has(path, Perms::READ)
                    || model.contains_key(path) && has(path, Perms::CREATE)
                    || below.any(|top| grants(top, Perms::ALL))
            }
        }
}

fn draw_path(rng: &mut SplitMix64) -> String {
    let parts = (0..rng.below(4)).map(|_| *rng.pick(&["a", "a", "ab", "a-b", "é", "a0000000001", NUMBER]));
    format!("/{}", Vec::from_iter(parts).join("/"))
}

#[test]
#[ignore = "long"]
fn the_decision_is_that_of_the_model() {
    use Action::*;
    let logins = [("digest", "u:1"), ("digest", "u:2"), ("sasl", "u"), ("sasl", "uu"), ("x509", "u"), ("x509", "CN=u")];
    let patterns =
        [("world", "anyone"), ("ip", "10.1.0.0/16"), ("ip", "10.1.2.3"), ("ip", "0.0.0.0/0"), ("ip", "fd00::/8")];
    let entries = Vec::from_iter(logins.iter().chain(&patterns).map(|(scheme, id)| Id::new(scheme, id)));
    let mut verdicts = [0; 2];
    for seed in 0..2000 {
        let (rng, mut model) = (&mut SplitMix64(seed), Model::new());
        for _ in 0..rng.below(12) {
            let list = Vec::from_iter(
                (0..rng.below(5)).map(|_| Acl { perms: rng.below(32) as i32, id: rng.pick(&entries).clone() }),
            );
            model.insert(draw_path(rng), list);
        }
        let rules = AccessRules::new(None, model.clone());
        for _ in 0..100 {
            let address = *rng.pick(&["10.1.2.3", "10.1.9.9", "10.2.0.1", "fd00::1", "::1"]);
            let mut ids = vec![Id::new("ip", address)];
            ids.extend((0..rng.below(3)).map(|_| rng.pick(&entries[..logins.len()]).clone()));
            ids.extend(rng.chance(20).then(|| Id::new(SUPER, "")));
            let action =
                *rng.pick(&[Read, Exists, ReadAcl, SetData, SetAcl, Create, CreateSequential, Delete, DeleteRecursive]);
            let mut path = draw_path(rng);
            path.extend((action == CreateSequential && path != "/" && rng.chance(300)).then_some('/'));
            let is_allowed = rules
                .decide(&Requester { ids: &ids, address: address.parse().unwrap() }, action, path.as_bytes())
                .is_ok();
            assert_eq!(
                is_allowed,
                model_allows(&model, &ids, action, &path),
                "{action:?} {path} by {ids:?} under {model:?}"
            );
            verdicts[usize::from(is_allowed)] += 1;
        }
    }
    assert!(verdicts.iter().all(|count| *count > 40_000), "{verdicts:?}");
}

/// In report mode, with a tree that has only `/apps`.
fn reloaded(old: Option<&Enforcer>, rules: [Option<AccessRules>; 2]) -> Enforcer {
    let rules = rules.map(|it| it.map(Arc::new));
    Enforcer::new(rules, AccessMode::Report, old, &AuthRules::default(), &[], &|path| path == "/apps").unwrap()
}

#[test]
fn a_refusal_survives_a_reload_as_long_as_the_new_rules_would_refuse_it() {
    let ids = [Id::new("sasl", "job")];
    let rules = |own: &[&str], closed: &[&str]| {
        let entry = Acl { perms: Perms::ALL, id: ids[0].clone() };
        let own = own.iter().map(|it| (it.to_string(), vec![entry.clone()]));
        Some(AccessRules::new(None, own.chain(closed.iter().map(|it| (it.to_string(), Vec::new()))).collect()))
    };
    let rows = |file: &Option<Arc<Recorded>>| {
        let row = |it: Refusal| {
            let paths = Vec::from_iter(it.paths.as_slice().iter().map(|it| it.path.clone())).join(" ");
            format!("{} {} x{} {}..{}: {paths}", it.subtree.unwrap(), it.permission, it.count, it.first.0, it.last.0)
        };
        Vec::from_iter(file.as_ref().unwrap().table().rows.into_iter().map(row))
    };
    let first = reloaded(None, [None, rules(&[], &["/"])]);
    for (now, action, path) in [
        (5, Action::Create, "/apps"),
        (6, Action::Read, "/apps/job/a"),
        (7, Action::Read, "/x/y"),
        (8, Action::Read, "/z"),
    ] {
        first.on_tick(ringkeeper_wire::base::WallMs(now));
        assert!(first.allows(&Requester { ids: &ids, address: [10, 0, 0, 1].into() }, action, path.as_bytes()));
    }
    assert_eq!(rows(&first.candidate), ["/ create x1 5..5: /apps", "/ read x3 6..8: /apps/job/a /x/y /z"]);
    let second = reloaded(Some(&first), [None, rules(&["/apps/job"], &["/", "/x"])]);
    assert_eq!(rows(&second.candidate), ["/x read x1 6..8: /x/y", "/ read x1 6..8: /z"]);
    let promoted = reloaded(Some(&second), [rules(&["/z"], &["/"]), None]);
    assert_eq!(rows(&promoted.present), ["/ read x1 6..8: /x/y"]);
    let table = promoted.present.unwrap().table();
    assert_eq!((table.since.0, table.rules_since.0), (5, 8));
}

#[test]
fn a_refusal_is_counted_once_and_stays_a_real_one_when_the_mode_changes() {
    let closed = || Some(AccessRules::new(None, [("/".to_owned(), Vec::new())].into()));
    let files = [closed(), closed()].map(|it| it.map(Arc::new));
    let first = Enforcer::new(files, AccessMode::Enforce, None, &AuthRules::default(), &[], &|_| true).unwrap();
    assert!(!first.allows(&Requester { ids: &[], address: [10, 0, 0, 1].into() }, Action::Create, b"/x"));
    let rows = |file: Option<Arc<Recorded>>| {
        Vec::from_iter(file.unwrap().table().rows.iter().map(|it| (it.count, it.was_enforced)))
    };
    assert_eq!(rows(first.candidate.clone()), [(1, false)]);
    assert_eq!(rows(reloaded(Some(&first), [closed(), None]).present), [(1, true)]);
}

#[test]
fn the_table_is_bounded_and_shows_no_password() {
    let rules = AccessRules::new(None, [("/".to_owned(), Vec::new())].into());
    let enforcer = reloaded(None, [Some(rules), None]);
    let file = enforcer.present.as_ref().unwrap();
    let read = |host: u8, login: &str| {
        let ids = digest_ids(&AuthRules::default(), login.as_bytes()).unwrap();
        assert!(enforcer.allows(&Requester { ids: &ids, address: [127, 0, 0, host].into() }, Action::Read, b"/a"));
    };
    for login in ["bob:secret", "bob:secret", "only a password"] {
        read(0, login);
    }
    let rows = file.table().rows;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| (&*row.identity, row.count))), [("digest:bob", 2), ("digest:", 1)]);
    assert_eq!((rows[0].subtree.as_deref(), rows[0].permission), (Some("/"), "read"));

    let flood = |host| (0..200).for_each(|user| read(host, &format!("{user}:x")));
    flood(1);
    assert_eq!(file.table().rows.len(), 2 + limits::ACCESS_REFUSAL_ROWS_PER_ADDRESS_MAX);
    (2..=30).for_each(flood);
    let table = file.table();
    assert_eq!(table.rows.len(), limits::ACCESS_REFUSAL_ROWS_MAX);
    assert_eq!(table.unlisted + table.rows.iter().map(|row| row.count).sum::<u64>(), 6003);
    assert_eq!(file.take_recent().map(|(count, _)| count), Some(6003));
}

#[test]
fn the_fingerprint_follows_the_meaning_of_the_rules() {
    let of = |hash: &str, users: &[&str]| {
        let entries = users.iter().map(|user| Acl { perms: 1, id: Id::new("sasl", user) }).collect();
        AccessRules::new(Some([("u".into(), hash.into())].into()), [("/a".into(), entries)].into())
            .fingerprint()
            .to_owned()
    };
    assert_eq!(of("abc", &["x", "y"]), of("abd", &["y", "x"]));
    assert_ne!(of("abc", &["x", "y"]), of("abc", &["x"]));
    assert_ne!(of("abc", &[]), of("bbc", &[]));
}
