//! Real disks that misbehave: one that fills up, one that knows no direct I/O, one that hangs. Each is a file system
//! mounted for the test, which takes the right to mount; where that is missing the test counts as skipped, and says so.
//! That is why this file has a harness of its own: the usual one knows only passed and failed.

mod support;
#[path = "support/wire.rs"]
mod wire;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringkeeper_wire::base::ErrorCode;
use ringkeeper_wire::codec::opcode::OpCode;
use rustix::process::Signal;
use support::{OPEN, Server, TIMEOUT, scratch};
use wire::{Raw, create, error_of};

/// Why a test was not run.
struct NotRun(String);

type Test = fn() -> Result<(), NotRun>;

const TESTS: &[(&str, Test)] = &[
    ("a_full_disk_holds_writes_back_and_loses_nothing", a_full_disk_holds_writes_back_and_loses_nothing),
    ("a_disk_too_small_for_the_journal_is_not_served_from", a_disk_too_small_for_the_journal_is_not_served_from),
    ("a_file_system_without_direct_io_is_used_all_the_same", a_file_system_without_direct_io_is_used_all_the_same),
    ("a_disk_that_hangs_delays_only_writes_and_not_the_end", a_disk_that_hangs_delays_only_writes_and_not_the_end),
    (
        "a_killed_server_keeps_its_directory_until_its_write_is_over",
        a_killed_server_keeps_its_directory_until_its_write_is_over,
    ),
];

fn main() {
    let (mut passed, mut failed, mut not_run) = (0, 0, 0);
    println!("\nrunning {} tests", TESTS.len());
    for (name, test) in TESTS {
        match catch_unwind(AssertUnwindSafe(test)) {
            Ok(Ok(())) => {
                passed += 1;
                println!("test {name} ... ok");
            }
            Ok(Err(NotRun(why))) => {
                not_run += 1;
                println!("test {name} ... ignored");
                println!("SKIPPED: {name}: {}", why.replace('\n', " "));
            }
            Err(_) => {
                failed += 1;
                println!("test {name} ... FAILED");
            }
        }
    }
    let verdict = if failed == 0 { "ok" } else { "FAILED" };
    println!("\ntest result: {verdict}. {passed} passed; {failed} failed; {not_run} ignored");
    std::process::exit(i32::from(failed > 0));
}

/// A file system of this test alone; unmounted when dropped.
struct Mount(PathBuf);

impl Mount {
    fn new(name: &str, kind: &str, options: &str) -> Result<Mount, NotRun> {
        let place = scratch(name);
        let mounted = run("mount", &["-t", kind, "-o", options, kind, path(&place)]);
        mounted.map(|()| Mount(place)).map_err(|why| NotRun(format!("a {kind} cannot be mounted here: {why}")))
    }
}

/// A disk in a file, which says that it has no cache.
struct Disk {
    device: String,
    file: PathBuf,
}

impl Disk {
    fn new(name: &str) -> Result<Disk, NotRun> {
        let file = scratch(name).join("disk");
        let made = || -> Result<String, String> {
            run("truncate", &["-s", "256M", path(&file)])?;
            run("mkfs.ext4", &["-q", path(&file)])?;
            let output =
                Command::new("losetup").args(["-f", "--show", path(&file)]).output().map_err(|e| e.to_string())?;
            let device = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            let cache = format!("/sys/block/{}/queue/write_cache", device.trim_start_matches("/dev/"));
            std::fs::write(cache, "write through").map_err(|e| e.to_string())?;
            Ok(device)
        };
        match made() {
            Ok(device) => Ok(Disk { device, file }),
            Err(why) => Err(NotRun(format!("a disk cannot be made here: {why}"))),
        }
    }

    fn mount(&self, name: &str) -> Result<Mount, NotRun> {
        let place = scratch(name);
        run("mount", &[&self.device, path(&place)]).map_err(|why| NotRun(format!("it cannot be mounted: {why}")))?;
        Ok(Mount(place))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = run("losetup", &["-d", &self.device]);
        let _ = std::fs::remove_file(&self.file);
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Lazily: a server that was just killed may not have let go of it yet.
        let _ = run("umount", &["-l", path(&self.0)]);
        let _ = std::fs::remove_dir(&self.0);
    }
}

fn path(path: &Path) -> &str {
    path.to_str().expect("a scratch path is text")
}

fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(arguments).output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()) }
}

fn on_tokio<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("the test has a runtime").block_on(future)
}

/// Values by which a node is known again: `/full-<n>` holds these.
fn value(number: u32) -> Vec<u8> {
    let mut bytes = number.to_be_bytes().repeat(VALUE_BYTES / 4);
    bytes[VALUE_BYTES - 1] = !bytes[VALUE_BYTES - 1];
    bytes
}

const VALUE_BYTES: usize = 64 * 1024;
const WRITERS: u32 = 8;

fn wait_until_full(server: &mut Server) {
    let deadline = Instant::now() + TIMEOUT;
    while !server.log().contains("RK2112") {
        let runs = server.child.try_wait().expect("a child can be asked").is_none();
        assert!(runs && Instant::now() < deadline, "{}", server.log());
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Creates nodes of [`VALUE_BYTES`] until the server waits for room, and returns the numbers it acknowledged.
async fn fill(server: &mut Server, next: &Arc<AtomicU32>) -> Vec<u32> {
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let over = Arc::new(AtomicBool::new(false));
    let (mut clients, mut writers) = (Vec::new(), Vec::new());
    for _ in 0..WRITERS {
        clients.push(server.client().await);
    }
    for client in clients {
        let (acknowledged, over, next) = (acknowledged.clone(), over.clone(), next.clone());
        writers.push(tokio::spawn(async move {
            while !over.load(SeqCst) {
                let number = next.fetch_add(1, SeqCst);
                match client.create(&format!("/full-{number}"), &value(number), OPEN).await {
                    Ok(_) => acknowledged.lock().unwrap().push(number),
                    Err(_) => return,
                }
            }
        }));
    }
    wait_until_full(server);
    over.store(true, SeqCst);
    for writer in writers {
        writer.abort();
        let _ = writer.await;
    }
    acknowledged.lock().unwrap().clone()
}

async fn all_there(server: &Server, acknowledged: &[u32]) {
    let client = server.client().await;
    for number in acknowledged {
        let found = client.get_data(&format!("/full-{number}")).await;
        let (data, _) = found.unwrap_or_else(|error| panic!("/full-{number} was acknowledged: {error}"));
        assert!(data == value(*number), "/full-{number} has another value than the acknowledged one");
    }
}

fn a_full_disk_holds_writes_back_and_loses_nothing() -> Result<(), NotRun> {
    let disk = Mount::new("full-disk", "tmpfs", "size=40m")?;
    // The smallest segments there are, so that the disk is filled by several.
    let mut server = Server::start_on(&disk.0, "full", "preAllocSize=8192");
    on_tokio(async {
        let next = Arc::new(AtomicU32::new(0));
        let acknowledged = fill(&mut server, &next).await;
        let log = server.log();
        assert!(acknowledged.len() > 100, "only {} writes fitted: {log}", acknowledged.len());
        let told = log.lines().find(|line| line.contains("RK2112")).expect("it was waited for");
        assert!(told.contains("free some space") && told.contains("dataLogDir"), "what to do, and where: {log}");

        // The tree has filled the disk, so a start finds nothing to delete.
        server.kill();
        server.launch();
        run("mount", &["-o", "remount,size=160m", path(&disk.0)]).expect("a mount of ours can grow");
        server.wait_until_listening();
        all_there(&server, &acknowledged).await;
        let client = server.client().await;
        client.create("/room-again", b"", OPEN).await.expect("there is room again");
    });
    Ok(())
}

fn a_disk_too_small_for_the_journal_is_not_served_from() -> Result<(), NotRun> {
    let disk = Mount::new("small-disk", "tmpfs", "size=32k")?;
    let mut server = Server::launch_on(&disk.0, "small", "preAllocSize=8192");
    wait_until_full(&mut server);
    // The kernel takes the connection; nobody must answer on it.
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    stream.write_all(b"srvr").unwrap();
    assert!(stream.read(&mut [0]).is_err() && !server.log().contains("serving clients"), "{}", server.log());
    run("mount", &["-o", "remount,size=4m", path(&disk.0)]).expect("a mount of ours can grow");
    assert!(server.word("srvr").contains("Mode: standalone"));
    Ok(())
}

fn a_file_system_without_direct_io_is_used_all_the_same() -> Result<(), NotRun> {
    // The kernel's ramfs refuses O_DIRECT in every version; tmpfs takes it since 6.6.
    let disk = Mount::new("no-direct-io", "ramfs", "mode=700")?;
    let mut server = Server::start_on(&disk.0, "no-direct-io", "preAllocSize=8192");
    let said = |log: &str| log.matches("refuses direct writes (O_DIRECT)").count();
    on_tokio(async {
        let client = server.client().await;
        for number in 0..200 {
            client.create(&format!("/full-{number}"), &value(number), OPEN).await.expect("a write is taken");
        }
        assert_eq!(said(&server.log()), 1, "once, not for every segment: {}", server.log());
        server.kill();
        server.start_again();
        all_there(&server, &(0..200).collect::<Vec<_>>()).await;
    });
    assert_eq!(said(&server.log()), 2, "{}", server.log());
    Ok(())
}

/// Every write to the file system waits, until this is dropped.
struct Frozen<'a>(&'a Mount);

impl Frozen<'_> {
    fn new(mount: &Mount) -> Result<Frozen<'_>, NotRun> {
        run("fsfreeze", &["-f", path(&mount.0)]).map_err(|why| NotRun(format!("it cannot be frozen: {why}")))?;
        Ok(Frozen(mount))
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = run("fsfreeze", &["-u", path(&self.0.0)]);
    }
}

fn patient(server: &Server) -> Raw {
    let raw = Raw::connect(server.address());
    raw.0.set_read_timeout(Some(TIMEOUT)).unwrap();
    raw
}

/// One executor for everything, and a single writer in a quiet moment.
fn a_disk_that_hangs_delays_only_writes_and_not_the_end() -> Result<(), NotRun> {
    let disk = Disk::new("hangs")?;
    let mount = disk.mount("hangs-mounted")?;
    let mut server = Server::start_on(&mount.0, "hangs-server", "ringkeeper.shards=1\n4lw.commands.whitelist=*");
    let (mut writer, mut reader) = (patient(&server), patient(&server));
    std::fs::remove_file(mount.0.join("ringkeeper/lock")).unwrap();
    for round in 0..2 {
        let (frozen, name) = (Frozen::new(&mount)?, format!("/n{round}"));
        writer.send(&create(round + 1, &name, 0));
        for xid in 1..20 {
            std::thread::sleep(Duration::from_millis(20));
            reader.send(&wire::read(xid, OpCode::Exists, &name));
            assert_eq!(error_of(&reader.reply()), ErrorCode::NoNode.code());
            reader.send(&wire::request(-2, OpCode::Ping, |_| ()));
            assert_eq!(error_of(&reader.reply()), 0);
        }
        assert!(server.word("srvr").contains("Mode: standalone") && server.word("mntr").contains("zk_uptime"));
        if round == 0 {
            drop(frozen);
            assert_eq!(error_of(&writer.reply()), 0);
            continue;
        }
        // The kernel keeps the process, with its sockets, while one of its threads waits for the disk.
        server.signal(Signal::TERM);
        assert_eq!(writer.0.read(&mut [0]).ok(), Some(0), "the connection is closed, the write is not answered");
        server.wait_for_log("RK1304");
        no_other_server_gets(&mount.0);
        drop(frozen);
        assert_eq!(server.wait_for_end(TIMEOUT).code(), Some(1));
    }
    Ok(())
}

/// Thaws the file system afterwards.
fn no_other_server_gets(data: &Path) {
    let mut second = Server::launch_on(data, "second", "");
    // One that got past the lock would hang in the disk, and could not be killed before the thaw.
    let deadline = Instant::now() + TIMEOUT;
    while second.child.try_wait().unwrap().is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(10));
    }
    let _ = run("fsfreeze", &["-u", path(data)]);
    assert_eq!(second.wait_for_end(Duration::ZERO).code(), Some(3), "{}", second.log());
    assert!(second.log().contains("another server") && second.log().contains("RK2001"), "{}", second.log());
}

fn a_killed_server_keeps_its_directory_until_its_write_is_over() -> Result<(), NotRun> {
    let disk = Disk::new("killed")?;
    let mount = disk.mount("killed-mounted")?;
    let mut server = Server::start_on(&mount.0, "killed-server", "preAllocSize=8192");
    let mut writer = patient(&server);
    std::fs::remove_file(mount.0.join("ringkeeper/lock")).unwrap();
    let frozen = Frozen::new(&mount)?;
    writer.send(&create(1, "/under-way", 0));
    let is_writing = || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", server.child.id())).unwrap().flatten();
        threads.flat_map(|it| std::fs::read_to_string(it.path().join("stat"))).any(|it| it.contains("(journal) D"))
    };
    let deadline = Instant::now() + TIMEOUT;
    while !is_writing() {
        assert!(Instant::now() < deadline, "{}", server.log());
        std::thread::sleep(Duration::from_millis(10));
    }
    server.signal(Signal::KILL);
    no_other_server_gets(&mount.0);
    drop(frozen);
    server.wait_for_end(TIMEOUT);
    server.start_again();
    Ok(())
}
