//! What running servers answer: HTTP routes, four-letter words and metrics.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use super::support::{Server, free_port, scratch};
use super::{TIMEOUT, assert_kept, assert_kept_soon, outcome, recorded, ringkeeper};

const SETTINGS: &str = "4lw.commands.whitelist=*";

/// All that a server says until it closes the connection.
fn ask(port: u16, request: &[u8]) -> String {
    let mut answer = Vec::new();
    let mut link = TcpStream::connect(("127.0.0.1", port)).unwrap();
    link.set_read_timeout(Some(TIMEOUT)).unwrap();
    link.write_all(request).unwrap();
    // A server that closes with bytes unread resets the connection, and what it has said counts all the same.
    let _ = link.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

/// With HTTP/1.0 no answer comes in chunks.
fn http(server: &Server, method: &str, path: &str) -> String {
    ask(server.admin_port, format!("{method} {path} HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n").as_bytes())
}

fn status(answer: &str) -> &str {
    answer.split(' ').nth(1).unwrap_or("no answer")
}

pub(super) fn ready(server: Server) -> Server {
    assert_kept_soon(|| Vec::from_iter(Some(http(&server, "GET", "/readyz")).filter(|answer| status(answer) != "200")));
    server
}

#[test]
fn every_route_answers() {
    let server = ready(Server::start("interface-routes", SETTINGS));
    // Apache's AdminServer says so with status 200.
    let is_unknown = |answer: &str| answer.contains("Unknown command");
    assert!(is_unknown(&http(&server, "GET", "/commands/nonsense")));
    assert_eq!(status(&http(&server, "GET", "/api/nonsense")), "404");
    assert_kept_soon(|| {
        let lacks = |[method, path, wanted]: [String; 3]| {
            let answer = http(&server, &method, &path);
            let found = if is_unknown(&answer) { "an unknown command" } else { status(&answer) };
            (found != wanted).then(|| format!("{method} {path}: {wanted}, and now {found}"))
        };
        recorded("routes").into_iter().filter_map(lacks).collect()
    });
}

#[test]
fn every_word_is_answered() {
    let server = ready(Server::start("interface-words", &format!("{SETTINGS},csnp,rqld,ydld")));
    // `hash` has nothing to say before the 128th transaction.
    let script = server.directory.join("script");
    fs::write(&script, "touch /a\n".repeat(130)).unwrap();
    let mut shell = ringkeeper();
    let (code, said) =
        outcome(shell.args(["shell", "--server", &server.address()]).stdin(fs::File::open(script).unwrap()));
    assert_eq!(code, Some(0), "{said}");
    let is_answered = |word: &str| {
        let mask: &[u8] = if word == "stmk" { &[0; 8] } else { &[] };
        let answer = ask(server.port, &[word.as_bytes(), mask].concat());
        !answer.is_empty() && !answer.contains("is not executed")
    };
    assert!(!is_answered("none"));
    let words = recorded("words").into_iter().map(|[word]| word);
    assert_kept(&words.filter(|word| !is_answered(word)).collect::<Vec<_>>());
}

/// The metrics of a role that this server does not tell, to Prometheus or by `mntr`.
fn untold(server: &Server) -> Vec<String> {
    let about = ask(server.port, b"srvr");
    let Some(role) = about.lines().find_map(|line| line.strip_prefix("Mode: ")) else { return vec![about] };
    let (page, monitor) = (http(server, "GET", "/metrics"), ask(server.port, b"mntr"));
    let told: BTreeSet<&str> = page.lines().chain(monitor.lines().filter_map(|line| line.split('\t').next())).collect();
    let families = recorded("metrics").into_iter().map(|[name, kind, roles]| [format!("# TYPE {name} {kind}"), roles]);
    let wanted = families.chain(recorded("mntr")).filter(|[_, roles]| roles.contains(role));
    wanted.filter(|[name, _]| !told.contains(name.as_str())).map(|[name, _]| format!("{role}: {name}")).collect()
}

#[test]
fn a_standalone_server_tells_every_metric() {
    let server = ready(Server::start("interface-metrics", SETTINGS));
    assert_kept_soon(|| untold(&server));
}

#[test]
fn a_leader_and_a_follower_tell_every_metric() {
    let folder = scratch("interface-members");
    let list = [1, 2].map(|id| format!("server.{id}=127.0.0.1:{}:{}\n", free_port(), free_port())).concat();
    let settings = format!("{list}initLimit=240\nsyncLimit=120\nringkeeper.console=off\n{SETTINGS}");
    let members = [1, 2].map(|id| {
        let data = folder.join(id.to_string());
        fs::create_dir(&data).unwrap();
        fs::write(data.join("myid"), id.to_string()).unwrap();
        Server::launch_on(&data, &format!("interface-member-{id}"), &settings)
    });
    let members = members.map(|member| ready(member.listening()));
    assert_kept_soon(|| members.iter().flat_map(untold).collect());
    drop(members);
    fs::remove_dir_all(folder).unwrap();
}

/// Also those that need TLS, a quota or a client. The code that writes the page makes the catalogue.
#[test]
fn the_catalogue_has_every_metric() {
    let catalogue = ringkeeper_machines::admin::catalogue();
    let has = |name: &str, kind: &str| catalogue.iter().any(|metric| metric.name == name && metric.kind == kind);
    let lacks = recorded("metrics").into_iter().filter(|[name, kind]| !has(name, kind));
    assert_kept(&lacks.map(|row| row.join(", a ")).collect::<Vec<_>>());
}
