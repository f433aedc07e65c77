//! Access rules for subtrees. All znodes here have the open ACL.

use std::sync::Arc;

use ringkeeper_state::access::{AccessMode, AccessRules};
use ringkeeper_state::mail::ToReplica;
use ringkeeper_state::tree::auth::{DigestAlg, digest_id};
use ringkeeper_wire::base::{Acl, ConnId, ErrorCode, Id, OPEN_ACL, Perms};
use ringkeeper_wire::codec::extension::{Extension, Write};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::MultiOp;
use ringkeeper_wire::codec::{Reader, Writer, reply};

use super::rig::*;

const NO_AUTH: i32 = -102;
const NODE_EXISTS: i32 = -110;
const CLOSED: &str = "/apps/own/closed";

fn load(rig: &mut Rig, rules: AccessRules, mode: AccessMode) {
    rig.shard.load_access_rules([Some(Arc::new(rules)), None], mode, rig.now);
}

fn set_mode(rig: &mut Rig, mode: AccessMode) {
    let id = digest_id(DigestAlg::Sha1, b"app:right");
    let users = [("app".to_owned(), id["app:".len()..].to_owned())];
    let own = vec![Acl { perms: Perms::ALL, id: Id::new("digest", &id) }];
    let subtrees = [("/".to_owned(), Vec::new()), ("/apps/own".to_owned(), own), (CLOSED.to_owned(), Vec::new())];
    load(rig, AccessRules::new(Some(users.into()), subtrees.into()), mode);
}

/// With a client that owns `/apps/own`, except for [`CLOSED`].
fn rig(mode: AccessMode) -> (Rig, ConnId) {
    let mut rig = Rig::new();
    for (path, value) in [("/apps", ""), ("/apps/own", ""), (CLOSED, "secret"), ("/apps/own/closed/secret", "")] {
        rig.commit(&create(path, value.as_bytes()));
    }
    set_mode(&mut rig, mode);
    let conn = rig.connect();
    assert_eq!(errors(&mut rig, conn, &auth("digest", "app:right")), [0]);
    (rig, conn)
}

fn errors(rig: &mut Rig, conn: ConnId, requests: &[u8]) -> Vec<i32> {
    heads(&rig.exchange(conn, requests)).into_iter().map(|(_, error)| error).collect()
}

/// The request body for operation `code` on `path`. A new operation does not compile until it is listed here.
fn record(code: i32, path: &str) -> Option<Vec<u8>> {
    use OpCode::*;
    let mut record = Vec::new();
    let w = &mut Writer(&mut record);
    (code == Extension::ListWithOptions.code()).then(|| w.i32(1));
    w.string(path);
    match (OpCode::from_i32(code), Extension::from_i32(code)) {
        (Some(Create | Create2 | CreateContainer | CreateTtl), _) | (_, Some(Extension::CreateIfNotExists)) => {
            w.buffer(None);
            w.acl(&OPEN_ACL);
            w.i32(0);
            (code == CreateTtl.code()).then(|| w.i64(1000));
        }
        (Some(SetAcl), _) => {
            w.acl(&OPEN_ACL);
            w.i32(-1);
        }
        (Some(Delete), _)
        | (
            _,
            Some(
                Extension::CheckNotExists
                | Extension::TryRemove
                | Extension::RemoveRecursive
                | Extension::ListRecursive,
            ),
        ) => w.i32(100),
        (Some(SetData), _) => w.i64(-1),
        (Some(Reconfig), _) => w.0.extend([0xff; 16]),
        (Some(Exists | GetData | GetChildren | GetChildren2), _) => w.bool(false),
        (Some(GetAcl | GetAllChildrenNumber), _) => {}
        (_, Some(Extension::CheckStat)) => w.0.extend([0xff; 72]),
        (_, Some(Extension::FilteredList)) => w.0.extend([0, 0]),
        (_, Some(Extension::ListWithData)) => w.0.extend([0, 0, 1, 1]),
        (_, Some(Extension::ListWithOptions)) => w.0.extend([0, 0, 1, 1, 0, 0, 0, 0, 9, 0]),
        (_, Some(Extension::ChildrenPage)) => w.0.extend([0, 0, 0, 0, 0, 0, 0, 9, 1, 1]),
        // The tests below cover these.
        (Some(Multi | MultiRead | AddWatch | SetWatches | SetWatches2 | Auth), _) => return None,
        // These concern only the session, or no client may send them alone.
        (Some(Sync | Ping | Sasl | WhoAmI | CloseSession | CheckWatches | RemoveWatches | GetEphemerals), _) => {
            return None;
        }
        (Some(Check | DeleteContainer | CreateSession | Error), _) | (None, None) => return None,
    }
    Some(record)
}

fn single(code: i32, path: &str) -> Vec<u8> {
    raw_request(7, code, |w| w.0.extend(record(code, path).unwrap()))
}

fn multi(op: OpCode, ops: &[(i32, &str)]) -> Vec<u8> {
    request(8, op, |w| {
        for (code, path) in ops {
            reply::multi_header(w, *code, -1);
            w.0.extend(record(*code, path).unwrap());
        }
        reply::multi_end(w);
    })
}

fn codes() -> impl Iterator<Item = i32> {
    (-20..1000).filter(|code| record(*code, "/").is_some())
}

fn refusal_count(rig: &Rig) -> u64 {
    rig.shard.enforcer().unwrap().files().flat_map(|it| it.table().rows).map(|row| row.count).sum()
}

#[test]
fn every_operation_is_refused_or_in_report_mode_only_recorded() {
    for (code, path) in codes().flat_map(|code| [(code, CLOSED), (code, "/missing")]) {
        let (mut strict, conn) = rig(AccessMode::Enforce);
        assert_eq!(errors(&mut strict, conn, &single(code, path)), [NO_AUTH], "{code} {path}");
        assert_eq!((strict.mail().len(), refusal_count(&strict)), (0, 1), "{code} {path}");

        let [(mut lenient, conn), (mut open, _)] = [(); 2].map(|()| rig(AccessMode::Report));
        open.shard.load_access_rules([None, None], AccessMode::Enforce, open.now);
        let [reported, plain] = [&mut lenient, &mut open].map(|rig| {
            rig.send(conn, &single(code, path));
            (rig.output(conn), rig.mail().len())
        });
        assert_eq!(reported, plain, "{code} {path}");
        assert!(refusal_count(&lenient) > 0, "{code} {path}");
    }
}

#[test]
fn no_read_shows_a_nested_subtree() {
    for (code, path) in codes().flat_map(|code| [(code, CLOSED), (code, "/apps/own")]) {
        let (mut rig, conn) = rig(AccessMode::Enforce);
        let output = rig.exchange(conn, &[multi(OpCode::MultiRead, &[(code, path)]), single(code, path)].concat());
        assert!(!output.is_empty() && !output.windows(6).any(|it| it == b"secret"), "{code} {path}");
    }
    let (mut rig, conn) = rig(AccessMode::Enforce);
    assert_eq!(errors(&mut rig, conn, &single(Extension::RemoveRecursive.code(), "/apps/own")), [NO_AUTH]);
}

#[test]
fn refusals_wait_behind_an_earlier_write_and_reach_the_audit_log() {
    let (mut rig, conn) = rig(AccessMode::Enforce);
    rig.shard.settings.audits = true;
    let set = OpCode::SetData.code();
    let mixed = multi(OpCode::Multi, &[(set, "/apps/own"), (set, CLOSED), (set, "/apps/own")]);
    let requests = [delete_request(1, "/apps/own/x"), delete_request(2, CLOSED), get_data(3, CLOSED, false), mixed];
    assert!(errors(&mut rig, conn, &requests.concat()).is_empty());
    assert_eq!((rig.mail().len(), rig.out.audit.len()), (1, 2));
    rig.answer(conn, ok(1));
    let output = rig.output(conn);
    assert_eq!(heads(&output), [(1, 0), (2, NO_AUTH), (3, NO_AUTH), (8, 0)]);
    let body = &frames(&output)[3].body;
    let results = body.chunks_exact(13).map(|result| i32::from_be_bytes(*result.last_chunk().unwrap()));
    assert_eq!(Vec::from_iter(results), [0, NO_AUTH, ErrorCode::RuntimeInconsistency.code()]);
}

#[test]
fn an_existing_parent_can_be_checked_but_never_created() {
    let (mut rig, conn) = rig(AccessMode::Enforce);
    let requests = [exists(1, "/", false), exists(2, "/apps", false), single(OpCode::Create.code(), "/apps")].concat();
    assert_eq!(errors(&mut rig, conn, &requests), [0, 0, NODE_EXISTS]);
    assert_eq!(refusal_count(&rig), 0);
    assert_eq!(errors(&mut rig, conn, &children(3, "/apps", false)), [NO_AUTH]);
    let anonymous = rig.connect();
    assert_eq!(errors(&mut rig, anonymous, &requests), [NO_AUTH; 3]);

    let ensure = Extension::CreateIfNotExists.code();
    rig.send(conn, &multi(OpCode::Multi, &[(ensure, "/apps"), (ensure, "/apps/own")]));
    let [ToReplica::Submit(submit)] = &rig.mail()[..] else { panic!("one request") };
    let ops = Write::decode_multi(Reader::new(&submit.body)).unwrap();
    assert!(
        matches!(&ops[..], [Write::Plain(MultiOp::Check { path, .. }), Write::CreateIfNotExists(_)] if path == "/apps")
    );
}

#[test]
fn a_reload_applies_to_existing_and_restored_watches() {
    let (mut rig, conn) = rig(AccessMode::Report);
    assert_eq!(errors(&mut rig, conn, &add_watch(1, "/", 1)), [0]);
    let restore = request(2, OpCode::SetWatches, |w| {
        w.i64(0);
        w.i32(1);
        w.string("/missing");
        w.i64(0);
    });
    for (mode, wanted, refusals) in
        [(AccessMode::Report, &[CLOSED, "/apps/own", "/missing"][..], 2), (AccessMode::Enforce, &["/apps/own"], 4)]
    {
        set_mode(&mut rig, mode);
        rig.commit(&set_data(CLOSED, b"", 1));
        rig.commit(&set_data("/apps/own", b"", 1));
        rig.send(conn, &restore);
        let events = frames(&rig.output(conn)).into_iter().filter(|it| it.xid == -1).map(|it| it.event().1);
        assert_eq!(Vec::from_iter(events), wanted);
        assert_eq!(refusal_count(&rig), refusals);
    }
}

#[test]
fn only_a_listed_users_password_is_checked_and_satisfies_the_enforced_scheme() {
    let (failed, required) = (ErrorCode::AuthFailed.code(), ErrorCode::SessionClosedRequireAuth.code());
    for (mode, login, wanted) in [
        (AccessMode::Enforce, "app:right", &[0, 0][..]),
        (AccessMode::Enforce, "app:wrong", &[failed]),
        (AccessMode::Enforce, "yarn:invented", &[0, required]),
        (AccessMode::Report, "app:wrong", &[0, 0]),
        (AccessMode::Report, "yarn:invented", &[0, 0]),
    ] {
        let mut rig = Rig::with(|settings| settings.enforced_schemes = vec!["digest".to_owned()]);
        set_mode(&mut rig, mode);
        let conn = rig.connect();
        assert_eq!(errors(&mut rig, conn, &[auth("digest", login), ping()].concat()), wanted, "{mode:?} {login}");
        assert_eq!(refusal_count(&rig) == 0, login == "app:right");
    }
}

#[test]
fn report_mode_records_a_plain_read_without_a_checked_login_and_a_hash_that_would_be_hidden() {
    let mut rig = Rig::with(|settings| settings.enforced_schemes = vec!["digest".to_owned()]);
    let acl = [OPEN_ACL[0].clone(), Acl { perms: Perms::ALL, id: Id::new("digest", "u:hash") }];
    rig.commit(&create_with("/a", b"", &acl, false));
    let readable = vec![Acl { perms: Perms::READ, ..OPEN_ACL[0].clone() }];
    let rules = AccessRules::new(Some([].into()), [("/".to_owned(), readable)].into());
    load(&mut rig, rules, AccessMode::Report);
    let conn = rig.connect();
    let requests = [auth("digest", "y:y"), get_data(1, "/", false), single(OpCode::GetAcl.code(), "/a")];
    assert_eq!(errors(&mut rig, conn, &requests.concat()), [0, 0, 0]);
    let rows = rig.shard.enforcer().unwrap().present.as_ref().unwrap().table().rows;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| (row.permission, row.count))), [("login", 2), ("admin", 1)]);
}

#[test]
fn a_refusal_before_the_first_tick_has_its_time() {
    let (mut rig, conn) = rig(AccessMode::Enforce);
    assert_eq!(errors(&mut rig, conn, &get_data(1, CLOSED, false)), [NO_AUTH]);
    let recent = rig.shard.enforcer().unwrap().recent_refusals().unwrap();
    assert!(rig.now.wall.0 >= 1000);
    assert_eq!(recent.last_second(), Some(rig.now.wall.0 / 1000));
}

#[test]
fn on_the_way_to_its_subtree_a_client_gets_the_harmless_answers_and_nothing_else() {
    let (no_node, not_empty) = (ErrorCode::NoNode.code(), ErrorCode::NotEmpty.code());
    let (mut rig, conn) = rig(AccessMode::Enforce);
    let own = vec![Acl { perms: Perms::ALL, id: Id::new("digest", &digest_id(DigestAlg::Sha1, b"app:right")) }];
    let subtrees =
        [("/", Vec::new()), ("/apps/own", own.clone()), ("/missing/own", own)].map(|(it, rule)| (it.to_owned(), rule));
    load(&mut rig, AccessRules::new(None, subtrees.into()), AccessMode::Enforce);
    let stranger = rig.connect();
    for (op, existing, missing) in [
        (OpCode::Exists, 0, no_node),
        (OpCode::GetAcl, 0, no_node),
        (OpCode::Create, NODE_EXISTS, NO_AUTH),
        (OpCode::Delete, not_empty, no_node),
        (OpCode::GetData, NO_AUTH, no_node),
        (OpCode::GetChildren, NO_AUTH, no_node),
        (OpCode::GetAllChildrenNumber, NO_AUTH, no_node),
        (OpCode::SetData, NO_AUTH, no_node),
        (OpCode::SetAcl, NO_AUTH, no_node),
    ] {
        let requests = ["/apps", "/missing", "/apps/sibling"].map(|path| single(op.code(), path)).concat();
        assert_eq!(errors(&mut rig, conn, &requests), [existing, missing, NO_AUTH], "{op}");
        assert_eq!(errors(&mut rig, stranger, &requests), [NO_AUTH; 3], "{op}");
    }
    assert!(rig.mail().iter().all(|it| !matches!(it, ToReplica::Submit(_))));
}

#[test]
fn a_candidate_changes_no_answer_and_records_each_request_once() {
    let closed = || Some(Arc::new(AccessRules::new(Some([].into()), [("/".to_owned(), Vec::new())].into())));
    for (code, has_rules) in codes().flat_map(|code| [(code, false), (code, true)]) {
        let [tried, plain] = [closed(), None].map(|candidate| {
            let (mut rig, conn) = rig(AccessMode::Enforce);
            let present =
                rig.shard.enforcer().unwrap().present.as_ref().map(|it| it.rules.clone()).filter(|_| has_rules);
            rig.shard.load_access_rules([present, candidate], AccessMode::Enforce, rig.now);
            rig.send(conn, &[single(code, CLOSED), single(code, "/apps/own")].concat());
            let recorded = rig.shard.enforcer().and_then(|it| Some(it.candidate.as_ref()?.table().rows));
            (rig.output(conn), rig.mail().len(), recorded)
        });
        assert_eq!((&tried.0, tried.1), (&plain.0, plain.1), "{code}");
        let rows = tried.2.unwrap();
        let count = |path: &str| {
            rows.iter().flat_map(|it| it.paths.as_slice()).filter(|it| it.path == path).map(|it| it.count).sum::<u64>()
        };
        let (path, wanted) = if code == OpCode::Reconfig.code() { ("/zookeeper/config", 2) } else { ("/apps/own", 1) };
        assert_eq!(count(path), wanted, "{code} {rows:?}");
    }
}

#[test]
fn a_resumed_sessions_login_counts_for_the_requests_that_it_follows() {
    let read = |xid| get_data(xid, "/apps/own", false);
    let failed = ErrorCode::AuthFailed.code();
    for (login, later_ms, wanted) in [
        ("app:right", None, &[0, 0, 0][..]),
        ("app:right", Some(100), &[0, 0, 0]),
        ("app:right", Some(300), &[NO_AUTH, NO_AUTH, 0]),
        ("app:wrong", Some(100), &[NO_AUTH, NO_AUTH, failed]),
        ("other:right", None, &[NO_AUTH, NO_AUTH, 0]),
    ] {
        let (mut rig, _) = rig(AccessMode::Enforce);
        rig.shard.settings.accepts_late_logins = true;
        let conn = rig.accept_with(&renewal(ringkeeper_wire::base::SessionId(77)));
        rig.grant(conn);
        rig.output(conn);
        let (mut requests, mut found) = ([read(1), read(2)].concat(), Vec::new());
        if let Some(ms) = later_ms {
            assert_eq!(errors(&mut rig, conn, &std::mem::take(&mut requests)), [0; 0]);
            rig.pass_ms(ms);
            rig.tick();
            found.extend(heads(&rig.output(conn)).iter().map(|(_, error)| *error));
        }
        found.extend(errors(&mut rig, conn, &[requests, auth("digest", login)].concat()));
        assert_eq!(found, wanted, "{login} {later_ms:?}");
    }
}
