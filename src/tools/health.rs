//! `health`: checks whether the local server is serving. Made for container probes, since the image has no other tools.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::error::{CommandError, Outcome};
use clap::Args;
use ringkeeper_auth::tls::{Client, Settings};
use ringkeeper_client::Options;
use ringkeeper_config::{Config, ConfigError, HttpPort, Request};
use ringkeeper_remote::answers::MemberReport;
use ringkeeper_sys::{errln, outln};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Args)]
pub struct HealthArgs {
    /// The server's zoo.cfg [default: this container's configuration, or the defaults of `serve`].
    pub zoo_cfg: Option<PathBuf>,

    /// Wait up to this long for the server to serve, like 30s or 5m.
    #[arg(long, default_value = "0s", value_parser = ringkeeper_remote::time_flags::seconds::<u64>, value_name = "TIME")]
    pub wait: u64,

    /// Print JSON: ok, and either state or error and code.
    #[arg(long)]
    pub json: bool,
}

/// Prints the server's state. The error says why the server is not serving.
pub fn run(args: &HealthArgs) -> Outcome {
    let state = wait(args)?;
    outln!("{}", if args.json { json!({ "ok": true, "state": state }).to_string() } else { state });
    Ok(())
}

fn wait(args: &HealthArgs) -> Outcome<String> {
    let (started_at, mut last_report_s) = (Instant::now(), 0);
    loop {
        let (answer, waited_s) = (ask(args), started_at.elapsed().as_secs());
        match answer {
            Ok(state) => return Ok(state),
            Err(why) if waited_s >= args.wait => return Err(CommandError::new("RK1505", why)),
            Err(why) if waited_s >= last_report_s + 2 => {
                errln!("waiting, {waited_s} s: {why}");
                last_report_s = waited_s;
            }
            Err(_) => std::thread::sleep(Duration::from_millis(100)),
        }
    }
}

/// Asks once, with `srvr` on the plain client port, or else with `/readyz` on an HTTP port, preferably one without TLS.
fn ask(args: &HealthArgs) -> Result<String, String> {
    let config = config_of(args).map_err(|error| error.to_string())?;
    let Some(port) = config.client.client_addr else {
        let ports = config.http.admin.iter().chain(&config.http.metrics);
        let port = ports.min_by_key(|port| !port.speaks_plain);
        let answer = get(port.ok_or("the server has neither a plain client port nor an HTTP port")?, "/readyz");
        return answer.map(|_| "serving".to_owned()).map_err(|why| no_quorum_reason(&config).unwrap_or(why));
    };
    let server = local_address(port).to_string();
    let options = Options { connect_timeout: TIMEOUT, ..Options::new(&server)? };
    let answer = ringkeeper_client::ask(&options, &options.servers[0], "srvr").map_err(|error| error.to_string())?;
    match ringkeeper_client::field(&answer, "Mode") {
        None | Some("read-only") => Err(no_quorum_reason(&config).unwrap_or_else(|| format!("{server} has no leader"))),
        Some(mode) if config.ensemble.is_some_and(|it| !it.members.contains_key(&it.my_id)) => {
            Ok(format!("serving as {mode}, but not a member"))
        }
        Some(mode) => Ok(format!("serving as {mode}")),
    }
}

/// Asks the member's admin port why it has no leader.
fn no_quorum_reason(config: &Config) -> Option<String> {
    let id = config.ensemble.as_ref()?.my_id.to_string();
    let report = MemberReport::of(get(config.http.admin.as_ref()?, "/member").ok()?);
    // Another member on this host may have taken the port.
    let reason = report.no_quorum_reason.filter(|_| report.id.as_ref() == Some(&id))?;
    let reasons = [vec![reason], report.certificate_problems].concat();
    Some(format!("server {id} has no leader: {}", reasons.join("; ").replace(char::is_control, "?")))
}

/// A TLS client that uses the server's own stores to reach a local port. The certificate need not name the
/// loopback address, and its revocation is not checked.
pub(crate) fn client_with_server_stores(settings: &Settings) -> Result<Client, String> {
    let settings = Settings { dialled_are_named: false, revoked: None, ..settings.clone() };
    Client::for_own_port(&settings, &|path| std::fs::read(path))
}

fn get(port: &HttpPort, target: &str) -> Result<Value, String> {
    let tls = port.tls.as_ref().filter(|_| !port.speaks_plain).map(client_with_server_stores).transpose()?;
    let server = local_address(port.address).to_string();
    let options = Options { tls, connect_timeout: TIMEOUT, ..Options::new(&server)? };
    ringkeeper_remote::http::request(&options, &server, "GET", target).map_err(|error| error.to_string())
}

fn config_of(args: &HealthArgs) -> Result<Config, ConfigError> {
    let request = match &args.zoo_cfg {
        Some(file) => Request::file(file),
        None => super::container::request()?.unwrap_or_else(Request::without_file),
    };
    Config::inspect(&request)
}

/// The address at which a program on the same host reaches a listener.
pub(crate) fn local_address(listener: SocketAddr) -> SocketAddr {
    if listener.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, listener.port()).into() } else { listener }
}
