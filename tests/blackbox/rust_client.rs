//! `ringkeeper::client` against a real server: listeners, chroots, the choice of a server, and the example of a lock.

#[allow(unreachable_pub, reason = "users copy the example into their own crates")]
#[path = "../../deploy/examples/lock.rs"]
mod lock;

use std::collections::BTreeSet;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use ringkeeper::client::{
    ANY_VERSION, Change, Client, Details, Error, Event, Lifetime, NewNode, Options, Refusal, State,
};
use ringkeeper::testing::TestServer;
use ringkeeper_wire::base::ErrorCode;

const PATIENCE: Duration = Duration::from_secs(60);

fn start() -> (TestServer, Options) {
    let server = TestServer::start().unwrap();
    let options = Options::new(&server.connect_string()).unwrap();
    (server, options)
}

#[test]
#[ignore = "long"]
fn a_blocked_listener_loses_no_ephemeral() {
    let (_server, options) = start();
    let client = Client::connect(&Options { session_timeout: Duration::from_secs(4), ..options }).unwrap();
    let (_release, blocked) = channel::<()>();
    client.listen(move |_| assert!(blocked.recv().is_err()));
    client.add_watch("/lock", false).wait().unwrap();
    let node = NewNode { lifetime: Lifetime::Ephemeral, ..NewNode::new("/lock", b"") };
    client.create(node).wait_for(PATIENCE).unwrap().unwrap();
    thread::sleep(client.status().timeout * 2);
    assert!(client.stat("/lock", false).wait().is_ok());
    assert_eq!(client.status().state, State::Connected);
}

#[test]
fn a_listener_may_call_the_client_and_gets_events_in_order() {
    let (_server, options) = start();
    let client = Arc::new(Client::connect(&options).unwrap());
    let weak = Arc::downgrade(&client);
    let (sender, values) = channel();
    client.listen(move |event| {
        if let Event::Node { path, .. } = event {
            sender.send(weak.upgrade().unwrap().get(&path, false).wait().unwrap().data).unwrap();
        }
    });
    client.add_watch("/", true).wait().unwrap();
    let creations: Vec<_> = (0..100).map(|n| client.create(NewNode::new(&format!("/{n}"), &[n]))).collect();
    for (n, creation) in (0..).zip(creations) {
        assert_eq!(values.recv_timeout(PATIENCE), Ok(Some(vec![n])));
        creation.wait().unwrap();
    }
}

#[test]
fn a_listener_may_replace_itself_and_panic() {
    let (_server, options) = start();
    let client = Arc::new(Client::connect(&options).unwrap());
    let weak = Arc::downgrade(&client);
    let (sender, heard) = channel();
    client.listen(move |_| {
        let for_second = sender.clone();
        weak.upgrade().unwrap().listen(move |_| for_second.send("second").unwrap());
        sender.send("first").unwrap();
        panic!("a bug in a listener");
    });
    client.add_watch("/", true).wait().unwrap();
    for name in ["first", "second"] {
        client.create(NewNode::new(&format!("/{name}"), b"")).wait().unwrap();
        assert_eq!(heard.recv_timeout(PATIENCE), Ok(name));
    }
}

#[test]
fn queued_events_outlive_the_client() {
    let (_server, options) = start();
    let client = Client::connect(&options).unwrap();
    let (sender, events) = std::sync::mpsc::sync_channel(0);
    client.listen(move |event| sender.send(event).unwrap());
    client.add_watch("/", false).wait().unwrap();
    for _ in 0..5 {
        client.set("/", None, ANY_VERSION).wait().unwrap();
    }
    drop(client);
    assert_eq!(events.iter().count(), 5);
}

#[test]
fn no_path_leaves_the_chroot() {
    let (_server, options) = start();
    let root = Client::connect(&options).unwrap();
    for path in ["/app", "/apple"] {
        root.create(NewNode::new(path, b"")).wait().unwrap();
    }
    let client = Client::connect(&Options { chroot: "/app".to_owned(), ..options }).unwrap();
    let error = Error::Refused(ErrorCode::BadArguments);
    for path in ["le", "config", "", "//a", "/a/"] {
        for refusal in [
            client.create(NewNode::new(path, b"")).wait().err(),
            client.set(path, None, ANY_VERSION).wait().err(),
            client.delete(path, ANY_VERSION).wait().err(),
            client.get(path, false).wait().err(),
            client.stat(path, true).wait().err(),
            client.children(path, false).wait().err(),
            client.children_page(path, "", 1, Details::default()).wait().err(),
            client.acl(path).wait().err(),
            client.add_watch(path, true).wait().err(),
        ] {
            assert_eq!(refusal.as_ref(), Some(&error), "{path}");
        }
        let changes = ["/fine", path].map(|path| Change::Create(NewNode::new(path, b"")));
        assert_eq!(client.multi(&changes).wait(), Ok(Err(Refusal { index: 1, error: error.clone() })));
    }
    assert_eq!(client.create(NewNode::new("/../up", b"")).wait().ok(), None);
    let numbered = NewNode { is_sequential: true, ..NewNode::new("/", b"") };
    assert_eq!(client.create(numbered).wait().unwrap(), "/0000000000");
    let mut names = root.children("/", false).wait().unwrap().0;
    names.sort();
    assert_eq!(names, ["app", "apple", "zookeeper"]);
}

#[test]
fn clients_spread_over_the_servers_unless_they_ask_for_the_order() {
    let (_first, mut options) = start();
    let (_second, other) = start();
    options.servers.extend(other.servers);
    let chosen = |connect: fn(&Options) -> Result<Client, Error>| -> BTreeSet<u16> {
        (0..40).map(|_| connect(&options).unwrap().status().server.unwrap().port).collect()
    };
    assert_eq!(chosen(Client::connect).len(), 2);
    assert_eq!(chosen(Client::connect_in_order), BTreeSet::from([options.servers[0].port]));
}

#[test]
fn the_example_lock_has_one_holder_and_rising_tokens() {
    let (_server, options) = start();
    let tokens = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let lock = lock::acquire(&options, "/report").unwrap();
                let mut tokens = tokens.try_lock().expect("nobody else holds the lock");
                lock.client.set("/report", None, ANY_VERSION).wait().unwrap();
                tokens.push(lock.fencing_token);
            });
        }
    });
    let tokens = tokens.into_inner().unwrap();
    assert!(tokens.len() == 8 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
fn the_example_lock_refuses_an_overflowed_number() {
    assert_eq!(lock::own_place("/report/lock-2147483646"), Ok(2_147_483_646));
    for number in [i32::MAX, i32::MIN, -1] {
        let error = lock::own_place(&format!("/report/lock-{number:010}")).unwrap_err();
        assert!(error.to_string().contains("has overflowed"), "{error}");
    }
}

#[test]
fn the_example_lock_waits_only_for_contenders_with_a_lower_number() {
    let (_server, options) = start();
    let holder = lock::acquire(&options, "/report").unwrap();
    let other = Client::connect(&options).unwrap();
    other.create(NewNode::new("/report/config", b"")).wait().unwrap();
    let (sender, tokens) = channel();
    thread::spawn(move || sender.send(lock::acquire(&options, "/report").unwrap().fencing_token));
    while other.children("/report", false).wait().unwrap().0.len() < 3 {
        assert_eq!(tokens.recv_timeout(Duration::from_millis(5)), Err(RecvTimeoutError::Timeout));
    }
    other.create(NewNode { is_sequential: true, ..NewNode::new("/report/_c_1-lock-", b"") }).wait().unwrap();
    let first_token = holder.fencing_token;
    drop(holder);
    assert!(tokens.recv_timeout(PATIENCE).unwrap() > first_token);
}
