//! Measures throughput, handshakes and memory per session with TLS clients.
//!
//! All servers use the same certificate, protocol and cipher suite, and require client certificates. For comparison, an
//! additional ringkeeper server has plaintext clients.

use crate::generator::{self, Round};
use crate::load::{self, Figures, Rounds, number};
use crate::options::{Kind, Load, Options};
use crate::party::Party;
use crate::server::Manner;
use crate::single::Single;

const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates");
pub(crate) const TERMS: &str =
    "TLS 1.3 with X25519 and AES-256-GCM; server and clients show certificates with P-256 keys.";
/// The workloads, each with the number of outstanding requests on each of 128 connections.
const LOADS: [(&str, usize); 3] = [("read", 1), ("read", 16), ("mixed", 1)];
/// The generator's measurements of handshakes, with the titles of their rows.
const HANDSHAKES: [(&str, &str); 2] = [("handshakes", "full handshakes"), ("resumed-handshakes", "resumed handshakes")];
/// Limits the idle sessions, because a newly started JVM takes too long to open more.
const SESSIONS_MAX: u64 = 1_000;

/// Medians of one row for one party.
pub(crate) struct Rate {
    pub kind: Kind,
    pub per_s: f64,
    /// CPU time of the server for one operation or handshake.
    pub cpu_us: f64,
    pub generator: f64,
    pub disturbed: bool,
    /// The share of handshakes that were resumed, if the clients tried to resume.
    pub resumed: Option<f64>,
}

pub(crate) struct TlsRow {
    pub title: String,
    pub secure: Vec<Rate>,
    pub plain: Option<Rate>,
}

/// The lines of zoo.cfg for a server whose only port speaks TLS.
pub(crate) fn settings(listen: &str, port: u16) -> String {
    format!(
        "secureClientPort={port}\nsecureClientPortAddress={listen}\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
         ssl.keyStore.location={CERTIFICATES}/server.p12\nssl.keyStore.password=secret\n\
         ssl.trustStore.location={CERTIFICATES}/authority.pem\n\
         ssl.protocol=TLSv1.3\nssl.enabledProtocols=TLSv1.3\nssl.ciphersuites=TLS_AES_256_GCM_SHA384\n\
         4lw.commands.whitelist=ruok"
    )
}

/// The generator's options for such a server.
pub(crate) fn stores() -> Vec<String> {
    vec![format!("--trust-store={CERTIFICATES}/authority.pem"), format!("--key-store={CERTIFICATES}/client.pem")]
}

pub(crate) fn measure(options: &Options, kinds: &[Kind]) -> Result<(Vec<TlsRow>, Single), String> {
    let (mut parties, memory) = start(options, kinds)?;
    parties.extend(load::warm_parties(options, &[Kind::Ringkeeper], &Manner::plain("plain", &options.jvm))?);
    let mut rows = Vec::new();
    for (workload, outstanding) in LOADS {
        let load = Load { workload, connections: 128, outstanding, at_follower: false, spin: false };
        let mut secure: Vec<Rate> = load::measure_row(options, &mut parties, &load)?.iter().map(load_rate).collect();
        let plain = secure.pop();
        rows.push(TlsRow { title: load.title(), secure, plain });
    }
    parties.truncate(kinds.len());
    for (measure, title) in HANDSHAKES {
        for party in parties.iter_mut().filter(|party| party.kind == Kind::Apache) {
            let time = (options.warm_up(party.kind) / 4).max(options.duration());
            party.alone(|party| generator::handshakes(options, party, measure, time))?;
        }
        let rounds = load::alternate(options, &mut parties, title, "handshakes_per_s", |party| {
            generator::handshakes(options, party, measure, options.duration())
        })?;
        let rates = kinds.iter().zip(&rounds).map(|(kind, rounds)| handshake_rate(options, *kind, measure, rounds));
        let secure = rates.collect::<Result<_, _>>()?;
        rows.push(TlsRow { title: title.into(), secure, plain: None });
    }
    Ok((rows, memory))
}

/// Starts the servers and warms them up. Memory per session is measured first, before a server has freed memory that it
/// could reuse.
fn start(options: &Options, kinds: &[Kind]) -> Result<(Vec<Party>, Single), String> {
    let count = options.sessions.min(SESSIONS_MAX).to_string();
    let (mut parties, mut bytes) = (Vec::new(), Vec::new());
    for kind in kinds {
        let party = Party::start(options, *kind, &Manner { tls: true, ..Manner::plain("tls", &options.jvm) })?;
        eprintln!("versus: {party}: {count} idle sessions, then the warm-up");
        let report = generator::one_shot(options, &party, "idle-sessions", &["--connections", &count])?;
        bytes.push(vec![number(&report, "bytes_per_session")?]);
        generator::warm_up(options, &party)?;
        party.rest()?;
        parties.push(party);
    }
    let memory = Single::new(format!("{count} idle TLS sessions, each (one round)"), "bytes", kinds, &mut bytes);
    Ok((parties, memory))
}

fn load_rate(figures: &Figures) -> Rate {
    let Figures { kind, ops_per_s, cpu_s_per_million, generator, disturbed, .. } = *figures;
    Rate { kind, per_s: ops_per_s, cpu_us: cpu_s_per_million, generator, disturbed, resumed: None }
}

fn handshake_rate(options: &Options, kind: Kind, measure: &str, rounds: &[Round]) -> Result<Rate, String> {
    let rounds = Rounds::quiet(options, rounds);
    let resumed = rounds.median(|report| Ok(number(report, "resumed")? / number(report, "handshakes")?))?;
    Ok(Rate {
        kind,
        per_s: rounds.median(|report| number(report, "handshakes_per_s"))?,
        cpu_us: rounds.median(|report| number(report, "server_cpu_us_each"))?,
        generator: rounds.median(|report| number(report, "generator_cpu"))?,
        disturbed: rounds.disturbed,
        resumed: (measure == "resumed-handshakes").then_some(resumed),
    })
}
