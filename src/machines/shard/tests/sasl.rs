//! Clients that log in by SASL, or fail to.

use ringkeeper_auth::sasl::{Nonces, Principals, Response, Service, Ticket, TicketOrder, Users};
use ringkeeper_wire::base::{ConnId, ErrorCode};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;

use super::rig::*;
use crate::shard::{Authenticator, Login, Settings};

const NULL: [u8; 4] = [0xff; 4];

fn rig(change: impl FnOnce(&mut Settings)) -> Rig {
    Rig::with(|settings| {
        let users = Users::from_iter([("me", "secret"), ("root", "hidden")]);
        let judge = Authenticator::DigestMd5 { users, nonces: Nonces::new([7; 32]) };
        settings.login = Some(Login { judge, keeps_failed: false });
        settings.auth.sasl_supers = vec!["root".to_owned()];
        change(settings);
    })
}

/// Sends a token, and returns the reply's error code and body.
fn send(rig: &mut Rig, conn: ConnId, token: &[u8]) -> (i32, Vec<u8>) {
    let output = rig.exchange(conn, &request(9, OpCode::Sasl, |w| w.buffer(Some(token))));
    let [frame] = &frames(&output)[..] else { panic!("one answer") };
    assert_eq!((frame.xid, frame.zxid), (9, 0));
    (frame.error, frame.body.clone())
}

/// Runs a DIGEST-MD5 login. Returns the last reply's error code and body, and the client's response.
fn log_in(rig: &mut Rig, conn: ConnId, user: (&str, &str)) -> ((i32, Vec<u8>), Response) {
    let (error, challenge) = send(rig, conn, b"");
    assert_eq!(error, 0);
    let challenge = Reader::new(&challenge).buffer().unwrap().unwrap().to_vec();
    let response = Response::new(Service::CLIENTS, user, "by chance", &challenge).unwrap();
    (send(rig, conn, &response.token), response)
}

pub(super) fn identities(rig: &mut Rig, conn: ConnId) -> Vec<String> {
    let output = rig.exchange(conn, &request(4, OpCode::WhoAmI, |_| {}));
    let body = &frames(&output)[0].body;
    let mut reader = Reader::new(body);
    let count = reader.i32().unwrap();
    (0..count).map(|_| format!("{}={}", reader.string().unwrap(), reader.string().unwrap())).collect()
}

#[test]
fn the_right_password_gives_the_users_identity() {
    let mut rig = rig(|settings| settings.enforced_schemes = vec!["sasl".to_owned()]);
    for (user, password, more) in [("me", "secret", None), ("root", "hidden", Some("super="))] {
        let conn = rig.connect();
        let ((error, token), response) = log_in(&mut rig, conn, (user, password));
        let token = Reader::new(&token).buffer().unwrap().unwrap().to_vec();
        assert!(error == 0 && response.is_answered_by(&token));
        let expected = ["ip=127.0.0.1".to_owned(), format!("sasl={user}")];
        assert_eq!(identities(&mut rig, conn), expected.into_iter().chain(more.map(str::to_owned)).collect::<Vec<_>>());
        assert_eq!(send(&mut rig, conn, &response.token).0, ErrorCode::SessionClosedRequireAuth.code(), "said again");
        assert!(rig.is_closed(conn));
    }
}

#[test]
fn a_response_cannot_be_replayed_by_another_client() {
    let mut rig = rig(|_| {});
    let conn = rig.connect();
    let (_, response) = log_in(&mut rig, conn, ("me", "secret"));
    let other = rig.connect();
    assert_eq!(send(&mut rig, other, b"").0, 0);
    assert_eq!(send(&mut rig, other, &response.token), (ErrorCode::AuthFailed.code(), NULL.to_vec()));
    assert!(rig.is_closed(other) && !rig.is_closed(conn));
}

#[test]
fn a_failed_login_is_closed_with_the_error_that_clients_know() {
    for (enforced, error) in [("digest", ErrorCode::AuthFailed), ("sasl", ErrorCode::SessionClosedRequireAuth)] {
        let mut rig = rig(|settings| settings.enforced_schemes = vec![enforced.to_owned()]);
        let conn = rig.connect();
        assert_eq!(log_in(&mut rig, conn, ("me", "wrong")).0, (error.code(), NULL.to_vec()));
        assert!(rig.is_closed(conn));
    }
}

#[test]
fn a_failed_login_may_stay_without_rights() {
    let mut rig = rig(|settings| settings.login.as_mut().unwrap().keeps_failed = true);
    let conn = rig.connect();
    assert_eq!(log_in(&mut rig, conn, ("me", "wrong")).0, (0, NULL.to_vec()));
    assert_eq!(send(&mut rig, conn, b""), (0, NULL.to_vec()), "there is no second try");
    assert_eq!(identities(&mut rig, conn), ["ip=127.0.0.1"]);
}

/// Returns a rig that uses Kerberos, a connection, and a function that delivers the library's result for its token.
fn kerberos() -> (Rig, ConnId, impl Fn(&mut Rig, Result<Ticket, String>)) {
    let mut rig = rig(|settings| {
        let principals = Principals { default_realm: "R".to_owned(), drop_host: false, drop_realm: true };
        settings.login.as_mut().unwrap().judge = Authenticator::Kerberos(principals);
    });
    let conn = rig.connect();
    let deliver_verdict = move |rig: &mut Rig, verdict| {
        let now = rig.now;
        rig.shard.on_login(conn, verdict, now, &mut rig.out);
        rig.end_turn();
    };
    (rig, conn, deliver_verdict)
}

#[test]
fn requests_behind_a_kerberos_token_wait_for_its_answer() {
    let (mut rig, conn, deliver_verdict) = kerberos();
    let token = request(9, OpCode::Sasl, |w| w.buffer(Some(b"ticket")));
    rig.send(conn, &[token, request(10, OpCode::WhoAmI, |_| {})].concat());
    assert_eq!(rig.out.logins, [(conn, TicketOrder::Judge { token: b"ticket"[..].into() })]);
    assert!(rig.output(conn).is_empty());
    deliver_verdict(&mut rig, Ok(Ticket { token: None, client: Some(("me@R".into(), "root@R".into())) }));
    assert_eq!(heads(&rig.output(conn)), [(9, 0), (10, 0)]);
    assert_eq!(identities(&mut rig, conn), ["ip=127.0.0.1", "sasl=me"]);
    assert_eq!(send(&mut rig, conn, b"more").0, ErrorCode::AuthFailed.code());
}

#[test]
fn a_client_that_kerberos_rejects_is_closed_and_one_that_leaves_is_forgotten() {
    let (mut rig, conn, deliver_verdict) = kerberos();
    rig.send(conn, &request(9, OpCode::Sasl, |w| w.buffer(Some(b"ticket"))));
    deliver_verdict(&mut rig, Err("no such key".to_owned()));
    assert_eq!(heads(&rig.output(conn)), [(9, ErrorCode::AuthFailed.code())]);
    assert!(rig.is_closed(conn));
    let (mut rig, conn, deliver_verdict) = kerberos();
    rig.send(conn, &request(9, OpCode::Sasl, |w| w.buffer(Some(b"ticket"))));
    rig.shard.on_hangup(conn, &mut rig.out);
    assert_eq!(rig.out.logins.last(), Some(&(conn, TicketOrder::Forget)));
    deliver_verdict(&mut rig, Ok(Ticket { token: None, client: None }));
}
