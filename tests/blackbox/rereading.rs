//! Black box: a member that must read its disk again answers while that disk hangs, and follows afterwards.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;

use ringkeeper_server::DataDirs;
use ringkeeper_wire::base::Zxid;
use rustix::process::Signal;

use crate::support::{OPEN, Server, TIMEOUT, free_port, scratch, wait_for};

/// Whether the metrics at this port have the line. The replica's executor is asked for them.
fn shows(port: u16, line: &str) -> bool {
    let mut said = String::new();
    let asked = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        stream.read_to_string(&mut said)
    });
    asked.is_ok() && said.lines().any(|it| it == line)
}

/// Three members with their admin ports, the leader first.
fn ensemble() -> Vec<(Server, u16)> {
    let lines: String = (1..=3).map(|id| format!("server.{id}=127.0.0.1:{}:{}\n", free_port(), free_port())).collect();
    let launch = |id: u8| {
        let (data, admin) = (scratch(&format!("reread-data-{id}")), free_port());
        fs::write(data.join("myid"), id.to_string()).unwrap();
        let settings =
            format!("tickTime=16000\ninitLimit=10\nsyncLimit=5\npreAllocSize=8192\nadmin.serverPort={admin}\n");
        (Server::launch_on(&data, &format!("reread-{id}"), &(settings + &lines)), admin)
    };
    let mut members: Vec<_> = (1..=3).map(launch).collect();
    wait_for("all serve", || members.iter().all(|(_, admin)| shows(*admin, "ringkeeper_has_leader 1")).then_some(()));
    members.sort_by_cached_key(|(_, admin)| !shows(*admin, "ringkeeper_is_leader 1"));
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_answers_while_it_waits_for_the_state_before_a_truncation() {
    const LOST: &str = "/only-the-leader-has-it";
    let mut members = ensemble();
    let [(old, admin), others @ ..] = &mut members[..] else { unreachable!("there are three") };
    let (dirs, client) = (DataDirs::new(&old.data, &old.data), old.client().await);
    client.create("/before", b"", OPEN).await.unwrap();
    others.iter().for_each(|(other, _)| other.signal(Signal::STOP));
    let unanswered = client.create(LOST, b"", OPEN);
    wait_for("the leader logs it", || {
        let journal = dirs.segments().ok()?.into_iter().filter_map(|it| fs::read(dirs.segment_path(it)).ok());
        journal.into_iter().find(|bytes| bytes.windows(LOST.len()).any(|it| it == LOST.as_bytes()))
    });
    others.iter_mut().for_each(|(other, _)| other.kill());
    // Only after a restart can a member not undo a proposal in memory.
    old.kill();
    old.launch();
    wait_for("it has read its disk", || shows(*admin, "looking_count 1").then_some(()));
    old.signal(Signal::STOP);
    others.iter_mut().for_each(|(other, _)| other.launch());
    wait_for("the others serve", || others.iter().all(|it| shows(it.1, "ringkeeper_has_leader 1")).then_some(()));

    // Whoever reads this snapshot waits for its writer.
    let pipe = dirs.snapshot_path(Zxid(7));
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
    old.signal(Signal::CONT);
    let writer = wait_for("it reads", || File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&pipe).ok());
    wait_for("it answers", || shows(*admin, "ringkeeper_has_leader 0").then_some(()));
    fs::remove_file(pipe).unwrap();
    drop(writer);
    wait_for("it follows", || shows(*admin, "ringkeeper_has_leader 1").then_some(()));
    assert!(unanswered.await.is_err());
    assert_eq!(old.client().await.check_stat(LOST).await.unwrap(), None);
    for (mut server, _) in members {
        server.kill();
        fs::remove_dir_all(&server.data).unwrap();
    }
}
