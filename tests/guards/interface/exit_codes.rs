//! Exit codes: each is brought about, and must be the one of 0.1.0.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;

use rustix::process::Signal;

use super::served::ready;
use super::support::{Server, free_port, scratch};
use super::{TIMEOUT, assert_kept, outcome, ringkeeper};

/// In this order, in a server's folder, with RINGKEEPER_SERVER and RINGKEEPER_ADMIN set to it. SILENT is a port that never answers.
/// What follows ` < ` is standard input, for the commands that only the prompt and `txn` have.
const COMMANDS: &[(i32, &str)] = &[
    (0, "ringkeeper --version"),
    (2, "ringkeeper"),
    (2, "ringkeeper nonsense"),
    (2, "ringkeeper --log-level a=b=c help"),
    (0, "ringkeeper help"),
    (1, "ringkeeper help nonsense"),
    (0, "ringkeeper explain RK1001"),
    (1, "ringkeeper explain 1"),
    (0, "ringkeeper completions bash"),
    (0, "ringkeeper check-config zoo.cfg"),
    (2, "ringkeeper check-config none"),
    (2, "ringkeeper serve none"),
    (0, "ringkeeper health zoo.cfg"),
    (1, "ringkeeper health none"),
    (1, "ringkeeper adopt none"),
    (0, "ringkeeper cert keys localhost"),
    (1, "ringkeeper cert zoo.cfg/keys localhost"),
    (3, "ringkeeper import none --data-dir imported"),
    (3, "ringkeeper export --data-dir none exported"),
    (0, "ringkeeper inspect data"),
    (1, "ringkeeper inspect none"),
    (1, "ringkeeper recover none"),
    (1, "ringkeeper member list --server SILENT --connect-timeout 1"),
    (1, "ringkeeper ok-to-stop --server SILENT --connect-timeout 1"),
    (1, "ringkeeper handover"),
    (1, "ringkeeper bench --server SILENT --keeper-bench none"),
    (0, "ringkeeper shell create -p /a/b value"),
    (1, "ringkeeper shell grep absent /a"),
    (2, "ringkeeper shell nonsense"),
    (3, "ringkeeper shell cat /none"),
    (4, "ringkeeper shell create /a"),
    (4, "ringkeeper shell rm /a"),
    (5, "ringkeeper shell set /a new --if-version 7"),
    (0, "ringkeeper shell --yes acl /a/b world:anyone:a"),
    (6, "ringkeeper shell cat /a/b"),
    (7, "ringkeeper shell --server SILENT --connect-timeout 1 ls /"),
    (8, "ringkeeper shell lock /lock -- BINARY shell lock --wait 0 /lock -- true"),
    (9, "ringkeeper shell set /a --file none"),
    (42, "ringkeeper shell lock /lock -- sh -c 'exit 42'"),
    (126, "ringkeeper shell lock /lock -- ./zoo.cfg"),
    (127, "ringkeeper shell lock /lock -- ./none"),
    (137, "ringkeeper shell lock /lock -- sh -c 'kill -9 $$'"),
    (0, "ringkeeper shell txn < create /t\ncreate /u\nset /t x\ncheck /t 1\nrm -v 1 /t\ndelete --if-version 0 /u"),
    (0, "ringkeeper shell < cd /a\npwd\nconnect SERVER\nexit"),
    (0, "ringkeeper shell < login --sasl --help\nquit"),
    (2, "ringkeeper shell < nonsense"),
    (0, "zkCli.sh --config . -server SERVER ls /"),
    (1, "zkCli.sh --config . -server SERVER get /none"),
    (127, "zkCli.sh --config . -server SERVER nonsense"),
    (0, "zkServer.sh --config . status"),
    (1, "zkServer.sh --config . status none"),
    (2, "zkServer.sh --config . nonsense"),
];

#[test]
#[ignore = "exhaustive"]
fn commands_end_with_their_codes() {
    let server = ready(Server::start("interface-codes", "maxSessionTimeout=120000"));
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let input = server.directory.join("input");
    let mut broken = Vec::new();
    for (wanted, line) in COMMANDS {
        let full = line.replace("SILENT", &silent.local_addr().unwrap().to_string());
        let full = full.replace("SERVER", &server.address());
        let (words, typed) = full.split_once(" < ").unwrap_or((&full, ""));
        let mut words = shlex::split(words).unwrap().into_iter();
        fs::write(&input, typed).unwrap();
        let mut command = ringkeeper();
        command.arg0(words.next().unwrap()).current_dir(&server.directory).stdin(File::open(&input).unwrap());
        command.args(words.map(|word| word.replace("BINARY", env!("CARGO_BIN_EXE_ringkeeper"))));
        command.env("RINGKEEPER_SERVER", server.address());
        let (code, said) = outcome(command.env("RINGKEEPER_ADMIN", format!("127.0.0.1:{}", server.admin_port)));
        if code != Some(*wanted) {
            broken.push(format!("{line}: {wanted}, and now {code:?}: {said}"));
        }
    }
    assert_kept(&broken);
}

#[test]
fn a_server_ends_with_its_codes() {
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = holder.local_addr().unwrap().port();
    let mut running = ready(Server::start("interface-running", ""));
    let data = scratch("interface-ends");
    fs::write(data.join("myid"), "1").unwrap();
    let member =
        format!("initLimit=10\nsyncLimit=5\nstandaloneEnabled=false\nserver.1=127.0.0.1:{}:{taken}", free_port());
    let mut broken = Vec::new();
    for (wanted, data, settings) in [
        (1, &data, format!("clientPort={taken}")),
        (2, &data, "tickTime=nonsense".to_owned()),
        (3, &running.data, String::new()),
        (4, &data, format!("admin.serverPort={taken}")),
        (14, &data, member),
    ] {
        let mut server = Server::launch_on(data, "interface-ending", &settings);
        let code = server.wait_for_end(TIMEOUT).code();
        if code != Some(wanted) {
            broken.push(format!("serve with {settings:?}: {wanted}, and now {code:?}: {}", server.log()));
        }
    }
    fs::remove_dir_all(data).unwrap();
    assert_kept(&broken);
    running.signal(Signal::TERM);
    assert_eq!(running.wait_for_end(TIMEOUT).code(), Some(0));
}
