//! Black box: the server starts and serves whatever the machine allows it of io_uring, says in its banner what it uses, and clients
//! notice nothing.

#![allow(unsafe_code)]

use std::io;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, sock_filter, sock_fprog};
use ringkeeper_wire::codec::opcode::OpCode;
use rustix::process::Signal;
use zookeeper_client as zk;

use crate::support::{Limit, OPEN, Server, TIMEOUT, binary, figure};
use crate::wire::{self, Raw};

/// What a client does in its life; enough at once that the ring would be used.
async fn is_served(server: &Server) {
    let client = server.client().await;
    client.create("/a", b"0", OPEN).await.unwrap();
    let mut watcher = client.watch("/a", zk::AddWatchMode::Persistent).await.unwrap();
    let other = server.client().await;
    for round in 1..=100 {
        let value = round.to_string().into_bytes();
        let stat = other.set_data("/a", &value, None).await.unwrap();
        assert_eq!(watcher.changed().await.event_type, zk::EventType::NodeDataChanged);
        assert_eq!(client.get_data("/a").await.unwrap(), (value, stat));
    }
    let ephemeral = zk::CreateMode::Ephemeral.with_acls(zk::Acls::anyone_all());
    other.create("/mine", &[7; 300_000], &ephemeral).await.unwrap();
    assert_eq!(client.get_data("/mine").await.unwrap().0.len(), 300_000);
    drop(other);
    tokio::time::timeout(figure(Duration::from_secs(10), TIMEOUT / 2), async {
        while client.check_stat("/mine").await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
    .expect("the ephemeral goes with its session");
}

fn is_told(server: &Server, words: &[&str]) {
    let log = server.log();
    assert!(words.iter().all(|word| log.contains(word)), "{words:?} in {log}");
    // A busy machine makes requests slow.
    let is_complaint = |line: &str| {
        line.contains("ERROR") || (line.contains("WARN") && figure(true, !line.contains("a slow request")))
    };
    assert!(!log.lines().any(is_complaint), "{log}");
}

#[tokio::test]
async fn epoll_makes_no_call_of_io_uring() {
    let kill_for_io_uring: Limit = || filter_io_uring(libc::SECCOMP_RET_KILL_PROCESS);
    let mut server = Server::start_within("epoll", "ringkeeper.engine=epoll\nsnapCount=20", kill_for_io_uring);
    is_served(&server).await;
    is_told(&server, &["engine=\"epoll\"", "host=\"thread\""]);
    server.signal(Signal::TERM);
    assert_eq!(server.wait_for_end(TIMEOUT).code(), Some(0));
    for command in ["check-config", "tune"] {
        let mut process = binary();
        // SAFETY: the filter takes a few system calls, which a child may make before it becomes another program.
        unsafe { process.pre_exec(kill_for_io_uring) };
        let done = process.arg(command).arg(server.directory.join("zoo.cfg")).output().unwrap();
        assert!(done.status.success(), "{command}: {done:?}");
    }
}

/// A server that did not run for longer than its sessions may be silent hears what came meanwhile before it judges them.
#[test]
#[ignore = "long"]
fn a_pause_of_the_server_ends_no_session() {
    let ping = wire::request(-2, OpCode::Ping, |_| ());
    // The clients must come within one timeout, so they do not wait for the disk.
    let timeout_s = figure(1, 5);
    let pause = |engine: &str| {
        let settings = format!("ringkeeper.engine={engine}\nmaxSessionTimeout={timeout_s}000\nforceSync=no");
        let server = Server::start(&format!("paused-{engine}"), &settings);
        let mut clients: Vec<Raw> = (0..40).map(|_| Raw::connect(server.address())).collect();
        // Half of them have just been busy.
        for client in &mut clients[..20] {
            for _ in 0..20 {
                client.send(&wire::read(1, OpCode::Exists, "/"));
                client.reply();
            }
        }
        let pings = |clients: &mut [Raw], seconds: u32| {
            for _ in 0..seconds * 4 {
                clients.iter_mut().for_each(|client| client.send(&ping));
                std::thread::sleep(Duration::from_millis(250));
            }
        };
        server.signal(Signal::STOP);
        pings(&mut clients, timeout_s + 2);
        server.signal(Signal::CONT);
        pings(&mut clients, 2);
        for client in &mut clients {
            // A session that had ended would have closed the connection.
            (0..(timeout_s + 4) * 4).for_each(|_| drop(client.reply()));
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| pause("auto"));
        pause("epoll");
    });
}

fn refuse_io_uring(errno: i32) -> io::Result<()> {
    filter_io_uring(libc::SECCOMP_RET_ERRNO | errno as u32)
}

fn refuse(call: libc::c_long, errno: i32) -> io::Result<()> {
    filter(call, libc::SECCOMP_RET_ERRNO | errno as u32)
}

fn filter_io_uring(action: u32) -> io::Result<()> {
    let calls = [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];
    calls.into_iter().try_for_each(|call| filter(call, action))
}

/// Answers `call` with the seccomp `action`, for this process and what it starts.
fn filter(call: libc::c_long, action: u32) -> io::Result<()> {
    let statement = |code: u32, k: u32| sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let mut filter = [
        statement(BPF_LD | BPF_W | BPF_ABS, 0),
        sock_filter { jt: 1, ..statement(BPF_JMP | BPF_JEQ | BPF_K, call as u32) },
        statement(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW),
        statement(BPF_RET | BPF_K, action),
    ];
    let program = sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: prctl(2) reads the program and its statements, which live across the calls.
    let refused = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0
            || libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program) != 0
    };
    if refused { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[tokio::test]
async fn a_container_that_forbids_io_uring_is_no_obstacle() {
    let refusals: [(Limit, &str); 5] = [
        (|| refuse_io_uring(libc::EPERM), "forbids io_uring"),
        (|| refuse_io_uring(libc::ENOSYS), "has no io_uring"),
        (|| refuse(libc::SYS_io_uring_enter, libc::EPERM), "forbids io_uring"),
        (|| refuse(libc::SYS_io_uring_enter, libc::ENOSYS), "has no io_uring"),
        (|| refuse(libc::SYS_io_uring_register, libc::EPERM), "forbids io_uring"),
    ];
    for (limit, why) in refusals {
        let server = Server::start_within("refused", "ringkeeper.engine=auto", limit);
        is_served(&server).await;
        is_told(&server, &["engine=\"epoll\"", "host=\"thread\"", why]);
    }
}

#[tokio::test]
async fn a_process_that_may_lock_no_memory_serves() {
    let server = Server::start_within("unlocked", "", || {
        let none = rustix::process::Rlimit { current: Some(0), maximum: Some(0) };
        Ok(rustix::process::setrlimit(rustix::process::Resource::Memlock, none)?)
    });
    is_served(&server).await;
    is_told(&server, &["host=\"thread\""]);
}

#[test]
fn a_ring_that_was_asked_for_and_is_refused_ends_the_start() {
    let mut server = Server::launch_within("no-ring", "ringkeeper.engine=ring", || refuse_io_uring(libc::EPERM));
    assert_eq!(server.wait_for_end(TIMEOUT).code(), Some(1));
    assert!(
        server.log().contains("ringkeeper.engine=ring, but a seccomp profile forbids io_uring"),
        "{}",
        server.log()
    );
}
