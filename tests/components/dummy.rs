//! The dummy of `benches/versus`, on both engines: it answers in order, whatever waits for the disk, and a client that
//! does not read for a while misses nothing. Three dummies answer a write only when two of them have it.

#[path = "../../benches/dummy/mod.rs"]
mod dummy_server;
#[path = "../blackbox/support/mod.rs"]
mod support;

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Parser;
use ringkeeper_bench::wire::{self, op};

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    dummy: dummy_server::DummyArgs,
}

/// Requests of one client; their replies are more than two sockets hold.
const REQUESTS: i32 = 60_000;
/// Every so manyth of them is a write.
const WRITES: i32 = 7;
/// How long a write without a quorum is watched for an answer.
const SILENCE: Duration = Duration::from_millis(300);

/// Starts a dummy on a thread that ends with the test, and returns its port. `name` distinguishes its file.
fn start(name: &str, flags: &[&str]) -> u16 {
    let port = support::free_port();
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("dummy-{name}"));
    let words = ["dummy", "--port", &port.to_string(), "--file", file.to_str().unwrap()];
    let args = Cli::parse_from(words.iter().chain(flags)).dummy;
    std::thread::spawn(move || panic!("the dummy ended: {:?}", dummy_server::run(&args)));
    port
}

fn dial(port: u16) -> TcpStream {
    // A dummy writes its file before it listens.
    for _ in 0..support::TIMEOUT.as_millis() / 50 {
        if let Ok(stream) = TcpStream::connect(("127.0.0.1", port)) {
            return stream;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("the dummy does not listen");
}

fn read_frame(stream: &mut impl Read) -> Vec<u8> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut frame = vec![0; i32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).unwrap();
    frame
}

/// Opens a session.
fn connect(port: u16) -> TcpStream {
    let mut stream = dial(port);
    stream.set_read_timeout(Some(support::TIMEOUT)).unwrap();
    let mut greeting = Vec::new();
    wire::connect_request(&mut greeting, 30_000);
    stream.write_all(&greeting).unwrap();
    assert!(wire::int_at(&read_frame(&mut stream), 4) > 0, "a session's timeout");
    stream
}

fn answers_in_order(port: u16) {
    let mut stream = connect(port);
    let mut requests = Vec::new();
    for xid in 1..=REQUESTS {
        match xid % WRITES {
            0 => wire::set_data(&mut requests, xid, "/a", &[b'x'; 100]),
            _ => wire::read(&mut requests, xid, op::GET_DATA, "/a", false),
        }
    }
    // The dummy must not stop reading because nobody reads what it says.
    stream.write_all(&requests).unwrap();
    let mut replies = std::io::BufReader::new(stream);
    for xid in 1..=REQUESTS {
        let reply = read_frame(&mut replies);
        assert_eq!((wire::int_at(&reply, 0), wire::int_at(&reply, 12)), (xid, 0));
        let body = if xid % WRITES == 0 { 68 } else { 4 + 100 + 68 };
        assert_eq!(reply.len(), wire::HEADER_BYTES + body, "request {xid}");
    }
}

#[test]
fn epoll_answers_in_order() {
    answers_in_order(start("epoll", &["--engine", "epoll"]));
}

/// Multishot receive came with Linux 6.0; the server itself needs none of it.
#[test]
fn io_uring_answers_in_order() {
    let system = rustix::system::uname();
    let release = system.release().to_string_lossy();
    let major: u32 = release.split('.').next().and_then(|number| number.parse().ok()).expect("a kernel's release");
    if major < 6 {
        return support::skip(&format!("the ring's dummy needs Linux 6.0, this is {release}"));
    }
    if let Err(error) = io_uring::IoUring::new(2) {
        return support::skip(&format!("io_uring is refused: {error}"));
    }
    answers_in_order(start("uring", &["--engine", "uring"]));
}

/// While it is locked, nothing that the leader sends reaches one follower.
type Gate = Arc<Mutex<()>>;

/// Relays a follower's connection to the leader's quorum port. Returns the port for the follower.
fn relay(quorum_port: u16, gate: Gate) -> u16 {
    let port = support::free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    std::thread::spawn(move || {
        let (follower, leader) = (listener.accept().unwrap().0, dial(quorum_port));
        std::thread::scope(|scope| {
            scope.spawn(|| std::io::copy(&mut &follower, &mut &leader));
            let mut bytes = vec![0; 64 << 10];
            while let Ok(count @ 1..) = (&leader).read(&mut bytes) {
                drop(gate.lock());
                (&follower).write_all(&bytes[..count]).unwrap();
            }
        });
    });
    port
}

/// Starts three dummies. Returns their ports, with the leader's first, and the gates of the followers.
fn start_three(name: &str) -> ([u16; 3], [Gate; 2]) {
    let member = |number: usize, role: &str, quorum_port: u16| {
        let flags = ["--engine", "epoll", "--role", role, "--quorum-port", &quorum_port.to_string()];
        start(&format!("{name}-{number}"), &flags)
    };
    let (quorum_port, gates) = (support::free_port(), <[Gate; 2]>::default());
    let [first, second] = [0, 1].map(|at| member(at + 1, "follower", relay(quorum_port, gates[at].clone())));
    ([member(0, "leader", quorum_port), first, second], gates)
}

fn send_write(stream: &mut TcpStream, xid: i32) {
    let mut request = Vec::new();
    wire::set_data(&mut request, xid, "/a", b"x");
    stream.write_all(&request).unwrap();
}

fn send_read(stream: &mut TcpStream, xid: i32) {
    let mut request = Vec::new();
    wire::read(&mut request, xid, op::GET_DATA, "/a", false);
    stream.write_all(&request).unwrap();
}

#[track_caller]
fn assert_answered(stream: &mut TcpStream, xid: i32) {
    assert_eq!(wire::int_at(&read_frame(stream), 0), xid);
}

#[track_caller]
fn assert_silent(stream: &TcpStream) {
    stream.set_read_timeout(Some(SILENCE)).unwrap();
    assert_eq!(stream.peek(&mut [0]).map_err(|e| e.kind()), Err(ErrorKind::WouldBlock));
    stream.set_read_timeout(Some(support::TIMEOUT)).unwrap();
}

#[test]
fn three_members_answer_in_order() {
    let (ports, _) = start_three("order");
    std::thread::scope(|scope| {
        for port in ports {
            scope.spawn(move || answers_in_order(port));
        }
    });
}

#[test]
fn the_leader_answers_a_write_when_either_follower_has_it() {
    let (ports, gates) = start_three("quorum");
    let (mut writer, mut reader) = (connect(ports[0]), connect(ports[0]));
    for (opened, closed) in [(0, 1), (1, 0)] {
        let (opened, _closed) = (gates[opened].lock(), gates[closed].lock());
        // The pauses put the writes into separate batches.
        for xid in [1, 2] {
            send_write(&mut writer, xid);
            assert_silent(&writer);
        }
        send_read(&mut writer, 3);
        send_read(&mut reader, 1);
        assert_answered(&mut reader, 1);
        assert_silent(&writer);
        drop(opened);
        for xid in 1..=3 {
            assert_answered(&mut writer, xid);
        }
    }
}

#[test]
fn a_follower_answers_a_write_when_the_commit_arrives() {
    let (ports, gates) = start_three("commit");
    let (mut writer, mut reader) = (connect(ports[1]), connect(ports[1]));
    // The leader and the other follower commit the write, but this follower does not hear of it.
    let closed = gates[0].lock();
    send_write(&mut writer, 1);
    send_read(&mut reader, 1);
    assert_answered(&mut reader, 1);
    assert_silent(&writer);
    drop(closed);
    assert_answered(&mut writer, 1);

    let _closed = gates[1].lock();
    send_write(&mut writer, 2);
    assert_answered(&mut writer, 2);
}
