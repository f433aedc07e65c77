//! Real servers whose memory runs out: the tree ends in a refusal, and callers of words stay within the budget for clients.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use ringkeeper_wire::base::{Acl, ErrorCode, Id, Perms, open_acl};
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{multi_end, multi_header};
use rustix::process::Signal;

use crate::support::{Server, TIMEOUT, figure, skip, until};
use crate::wire::{Raw, read, request};

const BINARY: &str = env!("CARGO_BIN_EXE_ringkeeper");
const SETTINGS: &str = "4lw.commands.whitelist=*\nmaxClientCnxns=0\nringkeeper.shards=2\nringkeeper.pin=false";
const FULL: i32 = ErrorCode::BadArguments as i32;

fn number_at(reply: &[u8], at: usize) -> i32 {
    i32::from_be_bytes(reply[at..at + 4].try_into().unwrap())
}

/// Returns the reply's error; of a multi, that of the operation which has failed.
fn ask(client: &mut Raw, op: OpCode, body: impl FnOnce(&mut Writer<'_>)) -> i32 {
    client.send(&request(1, op, body));
    let reply = client.reply();
    if op == OpCode::Multi && number_at(&reply, 16) == -1 {
        return reply[16..].chunks_exact(13).map(|slot| number_at(slot, 9)).find(|code| *code != 0).unwrap();
    }
    number_at(&reply, 12)
}

fn put_create(w: &mut Writer<'_>, path: &str, bytes: usize) {
    w.string(path);
    w.buffer(Some(&vec![7; bytes]));
    w.acl(&open_acl());
    w.i32(0);
}

fn create(client: &mut Raw, path: &str, bytes: usize) -> i32 {
    ask(client, OpCode::Create, |w| put_create(w, path, bytes))
}

fn create_all(client: &mut Raw, paths: impl Iterator<Item = String>) -> i32 {
    ask(client, OpCode::Multi, |w| {
        for path in paths {
            multi_header(w, OpCode::Create.code(), 0);
            put_create(w, &path, 0);
        }
        multi_end(w);
    })
}

fn set(client: &mut Raw, path: &str, bytes: usize) -> i32 {
    ask(client, OpCode::SetData, |w| {
        w.string(path);
        w.buffer(Some(&vec![8; bytes]));
        w.i32(-1);
    })
}

fn delete(client: &mut Raw, path: &str) -> i32 {
    ask(client, OpCode::Delete, |w| {
        w.string(path);
        w.i32(-1);
    })
}

fn metric(server: &Server, name: &str) -> u64 {
    let text = server.word("mntr");
    text.lines().find_map(|line| line.strip_prefix(&format!("zk_{name}\t"))).expect(name).parse().unwrap()
}

/// A control group without a limit, below one that has it.
struct Group(PathBuf);

impl Group {
    fn new(mib: u64) -> std::io::Result<Group> {
        let (top, file) = match Path::new("/sys/fs/cgroup/memory").is_dir() {
            true => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            false => ("/sys/fs/cgroup", "memory.max"),
        };
        let group = Group(Path::new(top).join(format!("ringkeeper-test-{}", std::process::id())));
        fs::create_dir(&group.0)?;
        fs::File::options().write(true).open(group.0.join(file))?.write_all((mib << 20).to_string().as_bytes())?;
        fs::create_dir(group.0.join("server"))?;
        Ok(group)
    }

    /// Runs its arguments in this group.
    fn command(&self) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0/server/cgroup.procs" && exec "$@""#]).arg(&self.0);
        command
    }

    /// Kills the server, and starts it in this group.
    fn restart(&self, server: &mut Server) -> Raw {
        server.kill();
        server.launch_behind(self.command());
        session(server)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::remove_dir(self.0.join("server"));
        let _ = fs::remove_dir(&self.0);
    }
}

fn session(server: &mut Server) -> Raw {
    server.wait_until_listening();
    Raw::connect(server.address())
}

fn grow_values(client: &mut Raw, step: usize) -> i32 {
    let path = format!("/{}", step % 100);
    if step < 100 { create(client, &path, 0) } else { set(client, &path, step / 100 * 80_000) }
}

fn grow_acls(client: &mut Raw, step: usize) -> i32 {
    let path = format!("/{}", step / 2);
    if step.is_multiple_of(2) {
        return create(client, &path, 0);
    }
    let entry = |at| Acl { perms: Perms::ALL, id: Id::new("digest", &format!("{step}:{at:0100}")) };
    ask(client, OpCode::SetAcl, |w| {
        w.string(&path);
        w.acl(&(0..1000).map(entry).collect::<Vec<_>>());
        w.i32(-1);
    })
}

#[test]
#[ignore = "long"]
fn however_a_tree_grows_in_a_control_group_it_ends_in_a_refusal_and_starts_again() {
    type Grow = fn(&mut Raw, usize) -> i32;
    let ways: [(&str, Grow); 5] = [
        ("tiny znodes", |client, step| create_all(client, (0..2000).map(|at| format!("/{step}-{at}")))),
        ("parents", |client, step| {
            create_all(client, (0..2000).map(|at| format!("/{step}-{}{}", at / 2, ["", "/c"][at % 2])))
        }),
        ("huge znodes", |client, step| create(client, &format!("/{step}"), 1_000_000)),
        ("growing values", grow_values),
        ("ACL lists", grow_acls),
    ];
    let group = match Group::new(128) {
        Ok(group) => group,
        Err(error) => return skip(&format!("no control group for memory can be made here: {error}")),
    };
    // Not in /tmp, which may be memory of the same group.
    let data = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("memory-{}", std::process::id()));
    for (way, grow) in ways {
        let mut server = Server::start_on(&data, "memory-group", &format!("{SETTINGS}\nsnapCount=100"));
        let shown = group.command().args([BINARY, "check-config"]).arg(server.directory.join("zoo.cfg")).output();
        let shown = String::from_utf8(shown.unwrap().stdout).unwrap();
        assert!(shown.contains("\nringkeeper.treeMemoryMb=32 ") && shown.contains("\nringkeeper.clientMemoryMb=32 "));
        let mut client = group.restart(&mut server);
        assert_eq!(create(&mut client, "/first", 1000), 0);
        let refusal = (0..10_000).map(|step| grow(&mut client, step)).find(|code| *code != 0);
        assert_eq!(refusal, Some(FULL), "{way}");
        let weight = metric(&server, "tree_memory");
        assert!((30 << 20..=32 << 20).contains(&weight), "{way}: {weight}");
        let mut client = group.restart(&mut server);
        assert_eq!(metric(&server, "tree_memory"), weight, "{way}");
        assert_eq!([set(&mut client, "/first", 1000), delete(&mut client, "/first")], [0, 0], "{way}");
        server.kill();
        fs::remove_dir_all(&data).unwrap();
    }
}

#[test]
fn a_tree_above_its_limit_is_loaded_and_served_and_the_limit_is_reloaded() {
    let mut server = Server::start("memory-over", &format!("{SETTINGS}\nringkeeper.treeMemoryMb=4"));
    let file = server.directory.join("zoo.cfg");
    let configure = |old, new| fs::write(&file, fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
    let mut client = session(&mut server);
    let codes = [0, 1, 2, 3, 4].map(|number| create(&mut client, &format!("/{number}"), 1_000_000));
    assert_eq!((codes, metric(&server, "tree_writes_refused")), ([0, 0, 0, 0, FULL], 1));
    until("the log warns", || server.log().contains("RK2401") && server.log().contains("RK2402"));
    assert!(!server.log().contains("RK2403"));

    server.kill();
    configure("treeMemoryMb=4", "treeMemoryMb=1\nringkeeper.treeFullError=QuotaExceeded");
    server.launch();
    let mut client = session(&mut server);
    client.send(&read(1, OpCode::GetData, "/3"));
    assert!(client.reply().len() > 1_000_000);
    assert_eq!(create(&mut client, "/small", 0), ErrorCode::QuotaExceeded.code());
    assert_eq!([set(&mut client, "/0", 1_000_000), set(&mut client, "/1", 9), delete(&mut client, "/2")], [0, 0, 0]);
    until("the log tells", || server.log().contains("RK2403"));

    configure("treeMemoryMb=1", "treeMemoryMb=0");
    server.signal(Signal::HUP);
    until("there is no limit", || metric(&server, "tree_memory_limit") == 0);
    assert_eq!(create(&mut client, "/small", 0), 0);
}

/// Sets 10,000 watches with paths of 30 bytes.
fn watch(client: &mut Raw, first: usize) {
    let code = ask(client, OpCode::SetWatches, |w| {
        w.i64(0);
        w.i32(0);
        w.i32(10_000);
        (first..first + 10_000).for_each(|number| w.string(&format!("/{number:029}")));
        w.i32(0);
    });
    assert_eq!(code, 0);
}

fn peak_bytes(server: &Server) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.child.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
}

#[test]
#[ignore = "long"]
fn callers_who_never_read_a_long_answer_stay_within_the_budget_and_hold_nobody_up() {
    let mut server = Server::start("memory-words", &format!("{SETTINGS}\nringkeeper.clientMemoryMb=128"));
    let mut client = session(&mut server);
    watch(&mut client, 0);
    watch(&mut client, 10_000);
    let whole = server.word("wchp");
    assert!(whole.len() > 1_000_000 && whole.lines().count() == 40_001);
    let before = peak_bytes(&server);
    let callers: Vec<TcpStream> = (0..800).map(|_| server.call("wchp")).collect();
    let mut longest = Duration::ZERO;
    until("all callers are reset", || {
        let began = Instant::now();
        client.send(&read(1, OpCode::Exists, "/"));
        client.reply();
        longest = longest.max(began.elapsed());
        metric(&server, "num_alive_connections") <= 2
    });
    assert!(longest < figure(Duration::from_millis(100), TIMEOUT), "{longest:?}");
    assert!(peak_bytes(&server) - before < 64 << 20, "from {before} to {} bytes", peak_bytes(&server));
    assert_eq!(server.word("wchp"), whole);
    drop(callers);
}

#[test]
#[ignore = "long"]
fn one_client_may_have_more_watches_than_its_shards_share_and_a_list_that_does_not_fit_is_refused() {
    let settings = SETTINGS.replace("shards=2", "shards=4");
    let mut server = Server::start("memory-watches", &format!("{settings}\nringkeeper.clientMemoryMb=64"));
    let mut client = session(&mut server);
    for first in (0..200_000).step_by(10_000) {
        // A shard borrows at its ticks. After the sleep a tick is due, and the survey waits for shard and replica.
        std::thread::sleep(Duration::from_millis(100));
        assert_eq!(metric(&server, "watch_count"), first as u64);
        watch(&mut client, first);
    }
    assert_eq!((metric(&server, "watch_count"), metric(&server, "limit_client_memory")), (200_000, 0));
    assert!(server.word("wchp").starts_with("wchp is not executed because its list does not fit"));
}
