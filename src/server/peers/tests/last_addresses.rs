//! Tests connections to cached addresses while DNS fails, hangs or returns a new address.

use std::io::Read;
use std::net::{IpAddr, TcpListener};
use std::sync::{Condvar, Mutex};

use super::*;

#[derive(Clone, Copy, PartialEq)]
enum Record {
    /// The last byte of a loopback address.
    At(u8),
    Fails,
    Hangs,
}

static RECORDS: Mutex<BTreeMap<&str, Record>> = Mutex::new(BTreeMap::new());
static CHANGED: Condvar = Condvar::new();

fn publish(name: &'static str, record: Record) {
    RECORDS.lock().unwrap().insert(name, record);
    CHANGED.notify_all();
}

fn names(name: &str) -> io::Result<Vec<IpAddr>> {
    match CHANGED.wait_while(RECORDS.lock().unwrap(), |all| all[name] == Record::Hangs).unwrap()[name] {
        Record::At(last) => Ok(vec![[127, 0, 0, last].into()]),
        _ => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// A member that has reached `name` once, and the listener there with its port.
fn after_one_dial(name: &'static str, networks: Option<Vec<ipnet::IpNet>>) -> (Member, TcpListener, u16) {
    publish(name, Record::At(21));
    let mut member = Member::with(Allowlist::new(Allowed { hosts: vec![name.into()], networks }));
    member.peers.resolver = resolve::start(Wake::new().unwrap(), names, Housekeeping::for_tests());
    let listener = TcpListener::bind("127.0.0.21:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    member.dial(2, &[(name, port)], TIMEOUT_MS);
    until(&mut [&mut member], |it| it[0].has(2, Event::Connected));
    listener.accept().unwrap();
    (member, listener, port)
}

#[test]
fn a_member_is_reached_and_found_dead_without_a_name_server() {
    for (name, record, networks) in [("fails", Record::Fails, None), ("hangs", Record::Hangs, Some(Vec::new()))] {
        let (mut member, listener, port) = after_one_dial(name, networks);
        publish(name, record);
        member.dial(4, &[(name, port)], TIMEOUT_MS);
        until(&mut [&mut member], |it| it[0].has(4, Event::Connected));
        drop(listener);
        member.dial(6, &[(name, port)], 2 * TIMEOUT_MS);
        until(&mut [&mut member], |it| it[0].has(6, Event::Closed));
    }
}

#[test]
fn nothing_is_sent_to_an_address_that_the_name_has_left() {
    let (mut member, old, port) = after_one_dial("moves", None);
    let new = TcpListener::bind(("127.0.0.22", port)).unwrap();
    publish("moves", Record::Hangs);
    // Dial with a time in the future, so that the wait for DNS cannot time out on a busy machine.
    let later = Now { mono: clock::now().mono.plus_ms(TIMEOUT_MS), ..clock::now() };
    member.peers.dial(LinkId(4), vec![PeerAddress { host: "moves".into(), port }], TIMEOUT_MS, &member.poller, later);
    member.wants(PeerEffect::Send { link: LinkId(4), bytes: Bytes::from_static(b"v") });
    let mut stranger = old.accept().unwrap().0;
    for_a_while(&mut [&mut member]);
    publish("moves", Record::At(22));
    until(&mut [&mut member], |it| it[0].has(4, Event::Connected));
    assert_eq!((stranger.read(&mut [0]).unwrap(), new.accept().unwrap().0.read(&mut [0]).unwrap()), (0, 1));
}

#[test]
fn a_late_answer_ends_the_link_to_a_stale_address() {
    let (mut member, _old, port) = after_one_dial("late", None);
    publish("late", Record::Hangs);
    member.dial(4, &[("late", port)], TIMEOUT_MS);
    until(&mut [&mut member], |it| it[0].has(4, Event::Connected));
    publish("late", Record::At(22));
    until(&mut [&mut member], |it| it[0].has(4, Event::Closed));
}
