//! Black box: the real binary and clients that speak TLS to it, with the keys of `tests/certificates`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringkeeper_wire::codec::opcode::OpCode;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, StreamOwned};

use crate::support::{self, Server, free_port};
use crate::wire::{self, error_of, reply};

fn certificates() -> String {
    format!("{}/tests/certificates", env!("CARGO_MANIFEST_DIR"))
}

/// Lines of zoo.cfg with a port for TLS.
fn secure(port: u16) -> String {
    let folder = certificates();
    format!(
        "secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\nssl.keyStore.location={folder}/server.p12\n\
         ssl.keyStore.password=secret\nssl.trustStore.location={folder}/trust.jks\nssl.trustStore.password=secret\n\
         4lw.commands.whitelist=*\n"
    )
}

type Link = StreamOwned<ClientConnection, TcpStream>;

/// A client with the key and certificate in a file. Its handshake may still fail.
fn connect(port: u16, name: &str) -> Link {
    connect_with(port, Path::new(&certificates()), name)
}

fn connect_with(port: u16, folder: &Path, name: &str) -> Link {
    connect_offering(port, folder, name, vec![X25519, SECP256R1, SECP384R1])
}

fn connect_offering(port: u16, folder: &Path, name: &str, kx_groups: Vec<&'static dyn SupportedKxGroup>) -> Link {
    #[expect(deprecated, reason = "it is the server's")]
    let provider = Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() });
    let mut roots = RootCertStore::empty();
    let read = |name: &str| std::fs::read(folder.join(name)).unwrap();
    roots.add(CertificateDer::from_pem_slice(&read("authority.pem")).unwrap()).unwrap();
    let chain = CertificateDer::pem_slice_iter(&read(name)).collect::<Result<_, _>>().unwrap();
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(&read(name)).unwrap())
        .unwrap();
    let tls = ClientConnection::new(Arc::new(config), ServerName::try_from("localhost").unwrap()).unwrap();
    let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(support::TIMEOUT)).unwrap();
    socket.set_nodelay(true).unwrap();
    StreamOwned::new(tls, socket)
}

fn ask(link: &mut (impl Read + Write), request: &[u8]) -> Vec<u8> {
    link.write_all(request).unwrap();
    reply(link)
}

/// All that a word is answered, over a connection of its own.
fn word(mut link: impl Read + Write, word: &str) -> String {
    link.write_all(word.as_bytes()).unwrap();
    let mut text = String::new();
    link.read_to_string(&mut text).unwrap_or_else(|error| panic!("{word}: {error} after {text:?}"));
    text
}

fn create(path: &str, data: &[u8], scheme: &str, id: &str) -> Vec<u8> {
    wire::request(1, OpCode::Create, |w| {
        w.string(path);
        w.buffer(Some(data));
        w.i32(1);
        w.i32(31);
        w.string(scheme);
        w.string(id);
        w.i32(0);
    })
}

#[test]
fn a_certificate_opens_what_its_owner_has_closed() {
    let port = free_port();
    let server = Server::start("secure-acl", &secure(port));
    let mut owner = connect(port, "client.pem");
    ask(&mut owner, &wire::handshake());
    let data = vec![7; 300_000];
    assert_eq!(error_of(&ask(&mut owner, &create("/mine", &data, "auth", ""))), 0);
    let found = ask(&mut owner, &wire::read(2, OpCode::GetData, "/mine"));
    assert_eq!(found[20..20 + data.len()], data[..]);
    let mut other = connect(port, "rsa.pem");
    ask(&mut other, &wire::handshake());
    assert_eq!(error_of(&ask(&mut other, &wire::read(2, OpCode::GetData, "/mine"))), -102);
    let by_name = create("/theirs", b"", "x509", "CN=rsa,O=Tests");
    assert_eq!(error_of(&ask(&mut owner, &by_name)), 0);
    assert_eq!(error_of(&ask(&mut other, &wire::read(3, OpCode::GetData, "/theirs"))), 0);
    assert_eq!(error_of(&ask(&mut owner, &wire::read(3, OpCode::GetData, "/theirs"))), -102);
    let mut plain = wire::Raw::connect(("127.0.0.1", server.port));
    plain.send(&wire::read(2, OpCode::GetData, "/mine"));
    assert_eq!(error_of(&plain.reply()), -102);
}

#[test]
fn words_are_answered_at_both_ports_and_tell_of_their_own_clients() {
    let port = free_port();
    let server = Server::start("secure-words", &secure(port));
    let mut client = connect(port, "client.pem");
    ask(&mut client, &wire::handshake());
    let plain = || TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    let sessions = |text: &str| text.matches("sid=0x").count();
    assert_eq!(sessions(&word(connect(port, "client.pem"), "cons")), 1);
    assert_eq!(sessions(&word(plain(), "cons")), 0);
    assert!(word(plain(), "conf").contains(&format!("\nsecureClientPort={port}\n")));
    word_fails(connect(port, "stranger.pem"));
    let deadline = Instant::now() + support::TIMEOUT;
    for line in ["zk_auth_failed_count\t1", "zk_unsuccessful_handshake\t1", "zk_outstanding_tls_handshake\t0"] {
        // The client may hear of its refusal before that is counted.
        loop {
            let numbers = word(plain(), "mntr");
            if numbers.contains(line) {
                break;
            }
            assert!(Instant::now() < deadline, "{line} is not in {numbers}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    server.wait_for_log("not signed by a trusted CA");
}

/// This client is not let in.
fn word_fails(mut link: Link) {
    let mut text = String::new();
    let answer = link.write_all(b"srvr").and_then(|()| link.read_to_string(&mut text));
    assert!(answer.is_err(), "let in: {text}");
}

#[test]
fn whoever_speaks_otherwise_is_told_apart() {
    let port = free_port();
    let server = Server::start("secure-plain", &secure(port));
    let mut plain = TcpStream::connect(("127.0.0.1", port)).unwrap();
    plain.write_all(&wire::handshake()).unwrap();
    assert_eq!(plain.read(&mut [0; 10]).unwrap_or(0), 0);
    server.wait_for_log("it does not speak TLS");
    word_fails(connect(server.port, "client.pem"));
    server.wait_for_log("the client uses TLS on the plaintext port");
    drop(server);

    let unified = Server::start("secure-both", &format!("{}client.portUnification=true\n", secure(port)));
    assert!(word(connect(unified.port, "client.pem"), "srvr").contains("Mode: standalone"));
    assert!(word(TcpStream::connect(("127.0.0.1", unified.port)).unwrap(), "srvr").contains("Mode: standalone"));
    wire::Raw::connect(("127.0.0.1", unified.port));
}

#[test]
#[ignore = "long"]
fn new_certificates_are_served_without_a_restart_and_bad_ones_are_not() {
    let port = free_port();
    let folder = support::scratch("secure-files");
    let (key, trust) = (folder.join("key.pem"), folder.join("trust.pem"));
    let copy = |name: &str, to: &Path| std::fs::copy(Path::new(&certificates()).join(name), to).unwrap();
    copy("server.pem", &key);
    copy("authority.pem", &trust);
    let settings = format!(
        "secureClientPort={port}\nssl.keyStore.location={}\nssl.trustStore.location={}\n4lw.commands.whitelist=*\n",
        key.display(),
        trust.display()
    );
    let server = Server::start("secure-reload", &settings);
    let mut client = connect(port, "client.pem");
    ask(&mut client, &wire::handshake());
    word_fails(connect(port, "stranger.pem"));
    std::fs::write(&key, "nothing").unwrap();
    server.wait_for_log("the old ones stay");
    assert!(word(connect(port, "client.pem"), "srvr").contains("Mode"));
    copy("sealed.pem", &key);
    copy("server.pem", &key);
    copy("stranger.pem", &trust);
    server.wait_for_log("the trust store has: CN=client,O=Tests");
    assert!(word(connect(port, "stranger.pem"), "srvr").contains("Mode"));
    word_fails(connect(port, "client.pem"));
    assert_eq!(error_of(&ask(&mut client, &wire::read(2, OpCode::Exists, "/"))), 0, "who is there stays");
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn a_server_does_not_start_without_its_keys() {
    let mut server = Server::launch_on(&support::scratch("secure-none"), "secure-keys", "secureClientPort=0\n");
    assert_eq!(server.wait_for_end(support::TIMEOUT).code(), Some(2));
    assert!(server.log().contains("ssl.keyStore.location is not set"), "{}", server.log());
}

#[test]
fn the_stores_of_clients_and_members_are_looked_at_before_a_start() {
    let (folder, stores) = (support::scratch("secure-check"), certificates());
    std::fs::write(folder.join("myid"), "1").unwrap();
    let check = |more: &str| {
        let text = format!(
            "{}dataDir={}\ninitLimit=5\nsyncLimit=2\nserver.1=127.0.0.1:1:2\nserver.2=127.0.0.1:3:4\nsslQuorum=true\n\
             ssl.quorum.keyStore.location={stores}/server.jks\nssl.quorum.keyStore.password=secret\n\
             ssl.quorum.trustStore.location={stores}/authority.pem\n{more}\n",
            secure(0),
            folder.display()
        );
        std::fs::write(folder.join("zoo.cfg"), text).unwrap();
        let mut command = support::binary();
        let done = command.arg("check-config").arg(folder.join("zoo.cfg")).output().unwrap();
        (done.status.success(), String::from_utf8(done.stdout).unwrap())
    };
    let (starts, text) = check("");
    assert!(starts, "{text}");
    for line in [
        "# TLS serves the certificate of CN=server,O=Tests for localhost, 127.0.0.1, ::1, valid until",
        "# TLS between members shows the certificate of CN=server,O=Tests for localhost, 127.0.0.1, ::1, valid until",
        "# TLS: members must show a certificate that is trusted; the trust store has: CN=Test Authority,O=Tests",
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
    let (starts, text) = check("ssl.quorum.keyStore.password=other");
    assert!(
        !starts && text.contains("server.jks does not open with this password, or is damaged (ssl.quorum.keyStore.*)"),
        "{text}"
    );
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn many_clients_at_once_each_get_their_own() {
    let port = free_port();
    let _server = Server::start("secure-many", &secure(port));
    let mut links: Vec<Link> = (0..40).map(|_| connect(port, "client.pem")).collect();
    for link in &mut links {
        link.write_all(&wire::handshake()).unwrap();
    }
    for link in &mut links {
        reply(link);
    }
    for (number, link) in links.iter_mut().enumerate() {
        let requests: Vec<u8> =
            (0..50).flat_map(|xid| wire::read(number as i32 * 100 + xid, OpCode::Exists, "/")).collect();
        link.write_all(&requests).unwrap();
    }
    for (number, link) in links.iter_mut().enumerate() {
        for xid in 0..50 {
            let expected = number as i32 * 100 + xid;
            assert_eq!(reply(link)[..4], expected.to_be_bytes());
        }
    }
}

#[test]
fn a_new_ensemble_gets_its_keys_with_one_command() {
    let scratch = support::scratch("cert-keys");
    let folder = scratch.join("keys");
    let cert = |arguments: &[&str]| {
        let made = support::binary().arg("cert").arg(&folder).args(arguments).output().unwrap();
        (made.status.success(), String::from_utf8(made.stdout).unwrap() + &String::from_utf8(made.stderr).unwrap())
    };
    let (is_made, lines) = cert(&["localhost,127.0.0.1", "--client", "ann"]);
    assert!(is_made, "{lines}");
    for entry in folder.read_dir().unwrap() {
        let entry = entry.unwrap();
        let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode == 0o600, entry.file_name() != "authority.pem", "{entry:?} {mode:o}");
    }
    // What it printed is a zoo.cfg; only the port is taken on a machine with other tests.
    let port = free_port();
    let settings: String = lines.lines().take_while(|line| !line.is_empty()).map(|line| format!("{line}\n")).collect();
    let settings = settings.replace("=2281", &format!("={port}"));
    let server = Server::start("cert", &format!("{settings}4lw.commands.whitelist=*\n"));
    let mut ann = connect_with(port, &folder, "ann.pem");
    ask(&mut ann, &wire::handshake());
    assert_eq!(error_of(&ask(&mut ann, &create("/hers", b"", "x509", "CN=ann"))), 0);
    assert_eq!(error_of(&ask(&mut ann, &wire::read(2, OpCode::GetData, "/hers"))), 0);
    word_fails(connect_with(port, Path::new(&certificates()), "client.pem"));

    let (is_made, refusal) = cert(&["localhost"]);
    assert!(!is_made && refusal.contains("localhost.pem already exists and is not overwritten"), "{refusal}");
    let (is_made, lines) = cert(&["--client", "bob"]);
    assert!(is_made && lines.contains("x509:CN=bob"), "{lines}");
    assert!(word(connect_with(port, &folder, "bob.pem"), "srvr").contains("Mode"), "the authority is the same");
    let left = word(TcpStream::connect(("127.0.0.1", server.port)).unwrap(), "mntr");
    let left = left.lines().find_map(|line| line.strip_prefix("zk_certificate_expires_in_s\t")).expect(&left);
    let days = left.parse::<i64>().unwrap() / 86_400;
    assert!((728..=730).contains(&days), "{days}");
    std::fs::remove_dir_all(scratch).unwrap();
}

#[test]
#[ignore = "long"]
fn the_load_generator_speaks_tls() {
    let port = free_port();
    let _server = Server::start("secure-bench", &secure(port));
    let bench = |more: &str| {
        let duration = support::figure("500ms", "1500ms");
        let line =
            format!("bench --server 127.0.0.1:{port} --json -c 2 --keys 4 --warmup 100ms --duration {duration} {more}");
        support::binary().current_dir(certificates()).args(line.split(' ')).output().unwrap()
    };
    let report = |more: &str| {
        let done = bench(&format!("--trust-store authority.pem --key-store client.pem {more}"));
        assert!(done.status.success(), "{more}: {}", String::from_utf8_lossy(&done.stderr));
        serde_json::from_slice::<serde_json::Value>(&done.stdout).unwrap()
    };
    assert!(report("--workload read -k 16")["ops"].as_u64() > Some(0));
    // Requests and replies of this size fill the sockets.
    report("--read-ratio 1 -k 16 --value-bytes 900000");
    report("--measure watchers --rounds 2");
    assert_eq!(report("--measure handshakes")["resumed"], 0);
    let again = report("--measure resumed-handshakes");
    let full = again["handshakes"].as_u64().unwrap() - again["resumed"].as_u64().unwrap();
    assert!(full <= 2, "only the first handshake of each client is a full one: {again}");
    for (stores, reason) in [
        ("--trust-store alone.pem --key-store client.pem", "not signed by a trusted CA"),
        ("--trust-store authority.pem --measure handshakes", "TLS with"),
    ] {
        let refusal = String::from_utf8(bench(stores).stderr).unwrap();
        assert!(refusal.contains(reason), "{stores}: {refusal}");
    }
}

#[test]
fn a_client_gets_its_favourite_key_exchange_without_a_second_hello() {
    let port = free_port();
    let _server = Server::start("secure-groups", &secure(port));
    for groups in
        [vec![X25519, SECP384R1], vec![SECP256R1, SECP384R1, X25519], vec![SECP384R1, X25519], vec![SECP384R1]]
    {
        let favourite = groups[0].name();
        let mut link = connect_offering(port, Path::new(&certificates()), "client.pem", groups);
        assert_eq!(word(&mut link, "ruok"), "imok");
        assert_eq!(link.conn.negotiated_key_exchange_group().unwrap().name(), favourite);
        assert_eq!(link.conn.handshake_kind(), Some(HandshakeKind::Full));
    }
}
