//! Measures a server during a connection storm. Clients arrive at 1, 3 and 10 times the rate that the server can
//! handle, and retry after a timeout.
//!
//!     cargo bench --bench storm -- [--key rsa:4096] [--slow N] [LOAD ...]
//!
//! The server runs on CPU 0, and the clients on CPU 1. The benchmark needs openssl and taskset.

mod fleet;
#[path = "../../tests/blackbox/support/wire.rs"]
mod wire;

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use clap::{Parser, ValueEnum};
use fleet::{Arrivals, Errand};
use ringkeeper_sys::affinity;
use ringkeeper_wire::codec::opcode::OpCode;

#[derive(Parser)]
struct Options {
    #[arg(value_enum, default_value = "handshakes")]
    loads: Vec<Load>,
    /// The server's key: rsa:BITS, or a curve such as P-256
    #[arg(long, default_value = "rsa:4096")]
    key: String,
    /// Number of busy threads that slow the server down, so that one client CPU can overload it even with cheap
    /// requests
    #[arg(long, default_value_t = 0)]
    slow: usize,
    /// Arrival rates, as multiples of the server's capacity
    #[arg(long, value_delimiter = ',', default_value = "1,3,10")]
    times: Vec<f64>,
    /// The server's binary
    #[arg(long, env = "RINGKEEPER_BIN", default_value = env!("CARGO_BIN_EXE_ringkeeper"))]
    bin: String,
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, PartialEq, Debug, ValueEnum)]
enum Load {
    /// A session with TLS
    Handshakes,
    /// A plain session
    Sessions,
    /// A plain session and a DIGEST-MD5 challenge
    Sasl,
    /// A plain session and a setWatches of 2,000 paths
    Watches,
    /// A plain session and four reads of 1 MB
    Reads,
    /// /commands/monitor on the admin port
    Admin,
}

/// How long new clients keep arriving.
const SECONDS: f64 = 2.0;
/// Limits the number of clients, because each needs a file descriptor.
const FLEET_MAX: usize = 15_000;

struct Server {
    process: Child,
    /// The addresses of the plaintext, TLS and admin ports.
    ports: [SocketAddr; 3],
}

impl Server {
    fn start(options: &Options, folder: &Path) -> Server {
        let ports = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap()).map(|it| it.local_addr().unwrap());
        let ([plain, tls, admin], at) = (ports.map(|it| it.port()), folder.display());
        let users = "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_a=\"b\"; };";
        let settings = format!(
            "dataDir={at}/{plain}\nclientPort={plain}\nsecureClientPort={tls}\nadmin.serverPort={admin}\nmaxClientCnxns=0\n\
             clientPortAddress=127.0.0.1\nsecureClientPortAddress=127.0.0.1\nadmin.serverAddress=127.0.0.1\nssl.clientAuth=none\n\
             ssl.keyStore.location={at}/tls.crt\njava.security.auth.login.config={at}/users\n"
        );
        std::fs::write(folder.join("users"), users)
            .and_then(|()| std::fs::write(folder.join("zoo.cfg"), settings))
            .unwrap();
        let mut command = Command::new("taskset");
        command.args(["-c", "0", &options.bin, "--log-level=error", "serve"]).arg(folder.join("zoo.cfg"));
        let mut server = Server { process: command.spawn().expect("taskset"), ports };
        while TcpStream::connect(ports[2]).is_err() {
            assert!(server.process.try_wait().unwrap().is_none(), "the server has ended");
            std::thread::sleep(Duration::from_millis(50));
        }
        let mut client = wire::Raw::connect(ports[0]);
        client.send(&wire::request(1, OpCode::SetData, |w| {
            w.string("/");
            w.buffer(Some(&vec![0; 1_000_000]));
            w.i32(-1);
        }));
        client.reply();
        server
    }

    fn errand(&self, load: Load, folder: &Path) -> Errand {
        let requests = match load {
            Load::Handshakes | Load::Sessions | Load::Admin => Vec::new(),
            Load::Sasl => vec![wire::request(1, OpCode::Sasl, |w| w.buffer(Some(b"")))],
            Load::Reads => vec![wire::read(1, OpCode::GetData, "/"); 4],
            Load::Watches => vec![wire::request(1, OpCode::SetWatches, |w| {
                w.i64(0);
                [0, 2_000].into_iter().for_each(|count| w.i32(count));
                (0..2_000).for_each(|number| w.string(&format!("/w{number}")));
                w.i32(0);
            })],
        };
        let trusted = ringkeeper_client::open_store(&folder.join("ca.crt"), "").unwrap();
        let tls = (load == Load::Handshakes).then(|| ringkeeper_auth::tls::Client::new(trusted, None, None).unwrap());
        let is_http = load == Load::Admin;
        Errand { server: self.ports[if is_http { 2 } else { usize::from(tls.is_some()) }], tls, is_http, requests }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn make_keys(key: &str, folder: &Path) {
    let key = if key.starts_with("rsa") { key.to_owned() } else { format!("ec -pkeyopt ec_paramgen_curve:{key}") };
    for words in [
        "rsa:2048 -subj /CN=ca -keyout ca.key -out ca.crt".to_owned(),
        format!(
            "{key} -subj /CN=storm -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false"
        ),
    ] {
        let mut command = Command::new("openssl");
        command
            .args(["req", "-x509", "-nodes", "-newkey"])
            .args(words.split(' '))
            .current_dir(folder)
            .stderr(Stdio::null());
        assert!(command.status().expect("openssl").success(), "openssl makes no key {key}");
    }
}

fn main() -> ExitCode {
    let (options, folder) = (Options::parse(), tempfile::tempdir().unwrap());
    ringkeeper_server::make_room();
    make_keys(&options.key, folder.path());
    affinity::bind(None, &[0]).unwrap();
    for _ in 0..options.slow {
        std::thread::spawn(|| {
            loop {
                std::hint::black_box(())
            }
        });
    }
    affinity::bind(None, &[1]).unwrap();
    println!(
        "| load | capacity | offered | clients | got in | seconds | rate | to the capacity | attempts |\n|---|{}",
        "--:|".repeat(8)
    );
    let mut all_got_in = true;
    for load in &options.loads {
        let run = |arrivals| fleet::run(&Server::start(&options, folder.path()).errand(*load, folder.path()), arrivals);
        let capacity = run(Arrivals::Closed { at_once: 32, seconds: SECONDS }).rate;
        for times in &options.times {
            let clients = FLEET_MAX.min((capacity * times * SECONDS) as usize);
            let fleet::Outcome { done, seconds, rate, attempts } =
                run(Arrivals::Open { clients, per_second: capacity * times });
            let share = rate / capacity;
            println!(
                "| {load:?} | {capacity:.0} /s | x {times} | {clients} | {done} | {seconds:.1} | {rate:.0} /s | {share:.2} | {attempts} |"
            );
            all_got_in &= done == clients;
        }
    }
    ExitCode::from(u8::from(!all_got_in))
}
