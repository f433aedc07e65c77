//! Tests which runs are candidates, and that only a single candidate becomes the accident.

use super::*;
use crate::answers::LastAccident;

fn built() -> Story {
    let mut s = story(1);
    ["/app", "/app/a", "/app/b"].iter().for_each(|it| s.create(OWNER, it, (b"good".to_vec(), OPEN), false));
    s.server.time += 11_000;
    s
}

fn ask(s: &Story) -> LastAccident {
    s.server.source().last_accident(&at("/app"), None).unwrap()
}

#[test]
fn a_repair_or_a_second_mistake_is_a_second_candidate() {
    type Write = fn(&mut Story, SessionId);
    let writes: [Write; 3] = [
        |s, session| s.set(session, "/app/a", s.fresh_value()),
        |s, session| s.set_acl(session, "/app/a", list(s.server.zxid as usize % 2)),
        |s, session| {
            s.ensure(session, "/app/a");
            s.delete(session, "/app/a");
        },
    ];
    for write in writes {
        for (second, idle_ms) in [(OWNER, 0), (CULPRIT, 0), (OWNER, 3000), (CULPRIT, 5 * 3_600_000)] {
            let mut s = built();
            write(&mut s, CULPRIT);
            assert_eq!(meant(&s, None), Ok(CULPRIT));
            s.server.time += idle_ms;
            write(&mut s, second);
            assert_eq!(meant(&s, None), Err(vec![second, CULPRIT]));
        }
    }
}

#[test]
fn locks_earlier_creations_and_writes_to_deleted_znodes_are_no_candidates() {
    let mut s = built();
    (100..150).for_each(|id| s.create(SessionId(id), &format!("/app/n{id}"), (Vec::new(), OPEN), false));
    assert_eq!(meant(&s, None), Err(vec![]));
    s.set(APPLICATION, "/app/a", s.fresh_value());
    s.set_acl(APPLICATION, "/app/a", list(0));
    s.delete(CULPRIT, "/app/a");
    s.lock(APPLICATION, "/app");
    assert_eq!(meant(&s, None), Ok(CULPRIT));
    assert_eq!(meant(&s, Some(Op::SetData)), Ok(APPLICATION));
    s.ensure(OWNER, "/app/a");
    assert_eq!(meant(&s, None), Err(vec![OWNER, CULPRIT]), "a newer creation may be the repair");
    assert_eq!(meant(&s, Some(Op::Delete)), Ok(CULPRIT));
}

#[test]
fn a_busy_client_hides_no_other_run_and_a_short_list_says_so() {
    let mut s = built();
    s.set(CULPRIT, "/app/a", s.fresh_value());
    (0..100).for_each(|_| s.set(APPLICATION, "/app/b", s.fresh_value()));
    let found = ask(&s);
    assert_eq!((found.is_partial, found.choices.last().unwrap().last.session), (true, CULPRIT));
    assert!(found.choices.len() < 10);
}

#[test]
fn a_candidate_that_an_acl_hides_still_counts() {
    let mut s = built();
    s.create(OWNER, "/app/private", (Vec::new(), 0), false);
    s.set(CULPRIT, "/app/private", s.fresh_value());
    s.set(OWNER, "/app/a", s.fresh_value());
    let found = s.server.source().last_accident(&at("/app"), Some(&s.server)).unwrap();
    assert_eq!((found.accident, found.choices.len(), found.is_partial), (None, 1, true));
}

#[test]
fn the_runs_that_another_list_lacks_are_candidates() {
    let mut s = built();
    s.set(CULPRIT, "/app/a", b"bad".to_vec());
    let one = ask(&s);
    assert_eq!(one.clone().merge(one.clone(), &at("/app")), one);
    s.set(OWNER, "/app/a", b"repaired".to_vec());
    let newest = s.server.source().last_accident(&AccidentQuery { session: Some(OWNER), ..at("/app") }, None).unwrap();
    for other in [ask(&s), newest.into_partial()] {
        let is_partial = other.is_partial;
        let merged = one.clone().merge(other, &at("/app"));
        assert_eq!(Vec::from_iter(merged.choices.iter().map(|it| it.last.session)), [OWNER, CULPRIT]);
        assert_eq!(merged.is_partial, is_partial);
    }
}

#[test]
fn a_transaction_selects_its_own_run() {
    let mut s = built();
    let mut zxids = Vec::new();
    for path in ["/app/a", "/app/b", "/app/a", "/app/b"] {
        s.set(CULPRIT, path, s.fresh_value());
        zxids.push(Zxid(s.server.zxid));
        s.set(APPLICATION, "/app", s.fresh_value());
    }
    for (index, zxid) in zxids.iter().enumerate() {
        let query = AccidentQuery { session: Some(CULPRIT), op: Some(Op::SetData), around: Some(*zxid), ..at("/app") };
        let run = s.server.source().last_accident(&query, None).unwrap().accident.unwrap();
        assert_eq!([run.first, run.last.zxid], zxids[index / 2 * 2..][..2]);
    }
}
