//! Tests of undo plans, applied to small fixed trees and to random trees.

use bytes::Bytes;
use ringkeeper_state::tree::{CONTAINER_OWNER, ttl_owner};
use ringkeeper_wire::base::{Id, Perms, SessionId, SplitMix64, Stat, Zxid};

use super::*;

fn znode(path: &str, value: &str) -> Znode {
    let value = Some(Bytes::from(value.to_owned()));
    Znode { path: path.to_owned(), value, acl: OPEN_ACL.to_vec(), stat: Stat::default(), stored_owner: 0 }
}

fn ephemeral(path: &str) -> Znode {
    Znode { stat: Stat { ephemeral_owner: SessionId(7), ..Stat::default() }, stored_owner: 7, ..znode(path, "") }
}

fn guarded(path: &str, scheme: &str, id: &str, perms: i32) -> Znode {
    Znode { acl: vec![Acl { perms, id: Id::new(scheme, id) }], ..znode(path, "") }
}

fn words(steps: &[Step]) -> Vec<String> {
    steps.iter().map(|it| format!("{} {}", it.op(), it.path())).collect()
}

fn left_out(plan: &Plan) -> Vec<(&str, Reason)> {
    plan.left_out.iter().map(|(path, why)| (path.as_str(), *why)).collect()
}

fn may(list: &[Acl], permission: i32) -> bool {
    list.iter().any(|it| it.perms & permission != 0 && matches!(&*it.id.id, "anyone" | "10.0.0.1"))
}

fn steps_without_login(plan: &Plan) -> Vec<Step> {
    plan.steps_for(&Rights { ids: &[Id::new("ip", "10.0.0.1")], may: &may })
}

#[test]
fn a_narrower_acl_goes_first_and_deletions_last() {
    let then = [guarded("/a", "ip", "::1", Perms::ALL), znode("/a/x", "1"), znode("/a/y", ""), znode("/a/y/z", "")];
    let now = [znode("/a", ""), znode("/a/b", ""), znode("/a/b/c", ""), znode("/a/x", "2")];
    let plan = plan(&then[..], &now[..]);
    let steps = plan.steps();
    assert_eq!(
        words(&steps),
        ["setACL /a", "setData /a/x", "create /a/y", "create /a/y/z", "delete /a/b/c", "delete /a/b"]
    );
    assert_eq!(plan.summary(), "2 created, 2 changed, 2 deleted");
    let lengths =
        |steps_max, bytes_max| requests(&steps, steps_max, bytes_max).iter().map(|it| it.len()).collect::<Vec<_>>();
    assert_eq!((lengths(9, 9999), lengths(3, 9999), lengths(9, 1)), (vec![1, 5], vec![1, 3, 2], vec![1; 6]));
}

#[test]
fn no_reader_ever_sees_the_value_or_the_children_of_the_other_side() {
    let entry = |id: &str, perms| Acl { perms, id: Id::new(if id == "anyone" { "world" } else { "ip" }, id) };
    let (me, readers) = (entry("10.0.0.1", Perms::ALL), ["anyone", "10.0.0.2", "10.0.0.3"]);
    let mut lists = vec![OPEN_ACL.to_vec(), vec![me.clone()]];
    lists.extend(readers.map(|id| vec![me.clone(), entry(id, Perms::READ)]));
    let reads =
        |list: &[Acl], id| list.iter().any(|it| it.perms & Perms::READ != 0 && ["anyone", id].contains(&&*it.id.id));
    let tree = |acl: &Vec<Acl>, value, child| {
        let znodes = [Znode { acl: acl.clone(), ..znode("/a", value) }, znode(child, "")];
        Model::from(znodes.map(|it| (it.path.clone(), it)))
    };
    let content = |tree: &Model| (tree["/a"].value.clone(), Vec::from_iter(tree.keys().cloned()));
    for (old, new) in lists.iter().flat_map(|old| lists.iter().map(move |new| (old, new))) {
        for before in [tree(new, "new", "/a/old"), tree(new, "old", "/a/new")] {
            let (then, mut now) = (tree(old, "old", "/a/old"), before.clone());
            for step in steps_without_login(&plan_between(&then, &now, &Default::default())) {
                apply(&mut now, &step);
                for id in readers.into_iter().filter(|id| reads(&now["/a"].acl, *id)) {
                    assert!(reads(new, id) || content(&now) == content(&then), "{id} after {step:?}");
                    assert!(reads(old, id) || content(&now) == content(&before), "{id} after {step:?}");
                }
            }
            assert_eq!(plan_between(&then, &now, &Default::default()).differences, []);
        }
    }
}

#[test]
fn a_loan_lets_no_other_user_of_the_address_read() {
    let then = [guarded("/a", "digest", "app:hash", Perms::ALL), znode("/a/x", "")];
    for now in [&[][..], &[znode("/a", "open")]] {
        let mut tree = Model::from_iter(now.iter().chain([&znode("/", "")]).map(|it| (it.path.clone(), it.clone())));
        for step in steps_without_login(&plan(&then[..], now)) {
            apply(&mut tree, &step);
            assert!(!may(&tree["/a"].acl, Perms::READ), "{step:?}");
        }
        assert_eq!((&tree["/a"].acl, tree.len()), (&then[0].acl, 3));
    }
}

#[test]
fn an_overwrite_brings_back_the_acl_that_protected_the_value() {
    let then = Znode { value: Some("secret".into()), ..guarded("/a", "ip", "10.0.0.1", Perms::ALL) };
    let reversals = [Reversal { fate: Fate::Changed, has_lost_value: true, ..then.clone().into() }];
    let opened = [Znode { stat: Stat { aversion: 1, ..Stat::default() }, ..znode("/a", "public") }];
    let steps = reverse(&reversals, &[], opened[..].into(), &Force::Overwrite(None)).steps();
    assert!(matches!(&steps[..], [Step::SetAcl { acl, .. }, Step::Set { .. }] if *acl == then.acl), "{steps:?}");
}

#[test]
fn null_is_not_empty_and_kinds_come_back() {
    let of_kind = |path, stored_owner| Znode { stored_owner, ..znode(path, "") };
    let then =
        [Znode { value: None, ..znode("/a", "") }, of_kind("/a/c", CONTAINER_OWNER), of_kind("/a/t", ttl_owner(9))];
    let plan = plan(&then[..], &[znode("/a", "")][..]);
    assert!(matches!(
        plan.steps()[..],
        [
            Step::Set { value: None, .. },
            Step::Create { kind: ZnodeKind::Container, .. },
            Step::Create { kind: ZnodeKind::Ttl(9), .. }
        ]
    ));
    assert!(plan.warnings[0].contains("time to live"));
}

#[test]
fn ephemerals_belong_to_their_sessions() {
    let then =
        [znode("/a", ""), ephemeral("/a/gone"), ephemeral("/a/same"), znode("/a/taken", ""), znode("/a/taken/x", "")];
    let now =
        [znode("/a", ""), znode("/a/new", ""), ephemeral("/a/new/e"), ephemeral("/a/same"), ephemeral("/a/taken")];
    let plan = plan(&then[..], &now[..]);
    assert_eq!(plan.differences, []);
    use Reason::*;
    assert_eq!(
        left_out(&plan),
        [("/a/gone", WasEphemeral), ("/a/new", NotEmpty), ("/a/new/e", IsEphemeral), ("/a/taken", Taken)]
    );
}

#[test]
fn the_root_and_the_servers_own_znodes_stay() {
    let now = [znode("/", ""), znode("/zookeeper", ""), znode("/zookeeper/config", "new"), znode("/zookeeper2", "")];
    let plan = plan(&[znode("/zookeeper/config", "old")][..], &now[..]);
    assert_eq!((words(&plan.steps()), left_out(&plan)), (vec!["delete /zookeeper2".to_owned()], vec![]));
}

#[test]
fn an_acl_without_its_hashes_is_never_written() {
    let with = |path, id| guarded(path, "digest", id, Perms::READ);
    let secret = Znode { value: Some("secret".into()), ..with("/open", "u:x") };
    let then = [with("/gone", "u:x"), znode("/gone/x", ""), secret, with("/same", "u:x")];
    let plan = plan(&then[..], &[znode("/open", ""), with("/same", "u:hash")][..]);
    assert_eq!(plan.differences, []);
    assert_eq!(left_out(&plan), [("/gone", Reason::HiddenAcl), ("/open", Reason::HiddenAcl)]);
}

#[test]
fn a_loan_is_taken_back_and_named_until_then() {
    let then = [guarded("/a", "world", "anyone", Perms::READ), guarded("/a/x", "world", "anyone", Perms::READ)];
    let steps = steps_without_login(&plan(&then[..], Subtree::default()));
    assert_eq!(words(&steps), ["create /a", "create /a/x", "setACL /a"]);
    assert_eq!(progress(&steps, 0, 0), "nothing was changed");
    assert!(progress(&steps, 0, 2).starts_with("none of 3 writes is known to be made; the next 2 may be made"));
    assert!(
        progress(&steps, 2, 0).starts_with("2 of 3 writes are made, the last is create /a/x; the ACL of /a still has")
    );
}

#[test]
fn a_counter_that_falls_behind_its_children_is_named() {
    let parent =
        |cversion, num_children| Znode { stat: Stat { cversion, num_children, ..Stat::default() }, ..znode("/q", "") };
    let then = [parent(14, 2), znode("/q/n-0000000007", ""), znode("/q/at-1772334000", "")];
    let warnings = plan(&then[..], Subtree::default()).warnings;
    assert!(
        warnings[0].starts_with("/q will number its next sequential child 2, but the child with number 7"),
        "{warnings:?}"
    );
    assert!(plan(&then[..], &[parent(16, 0)][..]).warnings.is_empty());
}

#[test]
fn the_fingerprint_tells_a_znode_from_its_successor() {
    let of = |stat| plan(&[znode("/a", "old")][..], &[Znode { stat, ..znode("/a", "new") }][..]).fingerprint();
    let same = Stat::default();
    assert_eq!(of(same), of(Stat { cversion: 1, ..same }));
    for other in [Stat { czxid: Zxid(1), ..same }, Stat { mzxid: Zxid(1), ..same }, Stat { aversion: 1, ..same }] {
        assert_ne!(of(same), of(other));
    }
}

type Model = BTreeMap<String, Znode>;

/// Names such as `a-` sort between `a` and its children.
fn random_tree(random: &mut SplitMix64, perms: &[i32]) -> Model {
    let mut tree = Model::from([("/t".to_owned(), znode("/t", ""))]);
    for _ in 0..random.below(25) {
        let parents: Vec<&Znode> = tree.values().filter(|it| !is_ephemeral(it)).collect();
        let path = format!("{}/{}", random.pick(&parents).path, random.pick(&["a", "a-", "b"]));
        let mut new = match random.below(8) {
            0 => ephemeral(&path),
            1 => Znode { stored_owner: *random.pick(&[CONTAINER_OWNER, ttl_owner(5)]), ..znode(&path, "") },
            _ => guarded(&path, "world", "anyone", *random.pick(perms)),
        };
        new.value = random.pick(&[None, Some(""), Some("1"), Some("2")]).map(Bytes::from);
        (new.stat.version, new.stat.aversion) = (random.below(3) as i32, random.below(3) as i32);
        tree.entry(path).or_insert(new);
    }
    tree
}

/// Applies a step as a server would. Panics if a server would refuse the step.
fn apply(tree: &mut Model, step: &Step) {
    let parent = path::parent(step.path()).unwrap();
    match step.clone() {
        Step::Create { path, value, acl, kind } => {
            assert!(may(&tree[parent].acl, Perms::CREATE) && !is_ephemeral(&tree[parent]));
            let stored_owner = match kind {
                ZnodeKind::Persistent => 0,
                ZnodeKind::Container => CONTAINER_OWNER,
                ZnodeKind::Ttl(ms) => ttl_owner(ms),
                ZnodeKind::Ephemeral(_) => panic!("{path} is ephemeral"),
            };
            assert!(tree.insert(path.clone(), Znode { value, acl, stored_owner, ..znode(&path, "") }).is_none());
        }
        Step::Set { path, value, version } => {
            let it = tree.get_mut(&path).unwrap();
            assert!(may(&it.acl, Perms::WRITE) && it.stat.version == version);
            (it.value, it.stat.version) = (value, version + 1);
        }
        Step::SetAcl { path, acl, version, .. } => {
            let it = tree.get_mut(&path).unwrap();
            assert!(may(&it.acl, Perms::ADMIN) && it.stat.aversion == version);
            (it.acl, it.stat.aversion) = (acl, version + 1);
        }
        Step::Delete { path, version } => {
            assert!(may(&tree[parent].acl, Perms::DELETE) && !tree.keys().any(|it| path::parent(it) == Some(&path)));
            assert_eq!(tree.remove(&path).unwrap().stat.version, version);
        }
    }
}

fn is_within(path: &str, tops: &[String]) -> bool {
    tops.iter().any(|top| path == top || path.starts_with(&format!("{top}/")))
}

fn plan_between(then: &Model, now: &Model, hidden: &[Vec<String>; 2]) -> Plan {
    let seen =
        |tree: &Model, hidden| tree.values().filter(|it| !is_within(&it.path, hidden)).cloned().collect::<Vec<_>>();
    let (old, live) = (seen(then, &hidden[0]), seen(now, &hidden[1]));
    plan(Subtree { znodes: &old, hidden: &hidden[0] }, Subtree { znodes: &live, hidden: &hidden[1] })
}

/// Every second run is interrupted somewhere, and planned again.
#[test]
fn a_random_tree_becomes_what_it_was_and_nothing_else_is_touched() {
    for seed in 0..5000 {
        let random = &mut SplitMix64(seed);
        let then = random_tree(random, &[Perms::ALL, Perms::READ, Perms::READ | Perms::CREATE]);
        let before = random_tree(random, &[Perms::ALL, Perms::READ | Perms::ADMIN | Perms::DELETE]);
        let hidden =
            [&then, &before].map(|tree| tree.keys().filter(|_| random.chance(50)).cloned().collect::<Vec<_>>());
        let mut now = before.clone();
        let mut steps = steps_without_login(&plan_between(&then, &now, &hidden));
        if seed % 2 == 1 {
            steps[..random.below(steps.len() as u64 + 1) as usize].iter().for_each(|step| apply(&mut now, step));
            steps = steps_without_login(&plan_between(&then, &now, &hidden));
        }
        requests(&steps, 4, 400).concat().iter().for_each(|step| apply(&mut now, step));
        assert_eq!(plan_between(&then, &now, &hidden).differences, [], "seed {seed}");

        let mut untouchable = hidden.concat();
        untouchable.extend(before.values().filter(|it| is_ephemeral(it)).map(|it| it.path.clone()));
        for path in then.keys().chain(before.keys()).chain(now.keys()) {
            let holds_one =
                || before.keys().any(|it| it.starts_with(&format!("{path}/")) && is_within(it, &untouchable));
            match then.get(path).filter(|it| !is_ephemeral(it)) {
                _ if is_within(path, &untouchable) => assert_eq!(now.get(path), before.get(path), "seed {seed}"),
                Some(old) => {
                    assert_eq!((&now[path].value, &now[path].acl), (&old.value, &old.acl), "seed {seed}");
                    assert_eq!(now[path].stored_owner, before.get(path).unwrap_or(old).stored_owner, "seed {seed}");
                }
                None => assert_eq!(now.get(path), before.get(path).filter(|_| holds_one()), "seed {seed}"),
            }
        }
    }
}

#[test]
fn a_past_that_lacks_an_older_znode_is_of_another_tree() {
    let born = |path, zxid| Znode { stat: Stat { czxid: Zxid(zxid), ..Stat::default() }, ..znode(path, "") };
    let (znodes, hidden) = (&[born("/a", 2)], &["/h".to_owned()]);
    let found = |now: Znode| contradiction(Subtree { znodes, hidden }, Zxid(5), (&[now][..]).into()).is_some();
    assert_eq!(
        [born("/a", 2), born("/a", 6), born("/h/x", 1), born("/a", 3), born("/b", 5)].map(found),
        [false, false, false, true, true]
    );
}

#[test]
fn an_empty_parent_that_has_given_numbers_is_named() {
    let ids = Znode { stat: Stat { cversion: 98, ..Stat::default() }, ..znode("/ids", "") };
    assert!(plan(&[ids][..], Subtree::default()).warnings[0].contains("child 0, and its counter was at 49"));
}

#[test]
fn only_missing_znodes_come_back_and_an_old_loan_ends() {
    let then = [guarded("/a", "world", "anyone", Perms::READ), znode("/a/x", "1"), znode("/a/y", "")];
    let Step::Create { acl, .. } = steps_without_login(&plan(&then[..], Subtree::default())).remove(0) else {
        panic!()
    };
    let lent = Znode { acl, stat: Stat { czxid: Zxid(9), ..Stat::default() }, ..znode("/a", "") };
    let now = [lent, znode("/a/new", ""), znode("/a/x", "2")];
    assert_eq!(words(&plan(&then[..], &now[..]).only_missing().steps()), ["setACL /a", "create /a/y"]);
}
