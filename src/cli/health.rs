//! `health`: whether the server of a configuration serves. For containers, which have no other tool to ask with.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use ringkeeper_client::Options;
use ringkeeper_config::{Config, ConfigError, Request};

#[derive(Clone, Debug, Args)]
pub struct HealthArgs {
    /// The server's zoo.cfg. Without it: the one of this container, or else the defaults of `serve`.
    pub zoo_cfg: Option<PathBuf>,

    /// Ask again for so long, until the server serves.
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    pub wait: u64,
}

/// Errors: why the server does not serve.
pub fn run(args: &HealthArgs) -> Result<(), String> {
    let (began, mut said_at) = (Instant::now(), 0);
    loop {
        let (answer, waited) = (ask(args), began.elapsed().as_secs());
        match answer {
            Ok(state) => {
                println!("{state}");
                return Ok(());
            }
            Err(why) if waited >= args.wait => return Err(format!("{why} [RK1505]")),
            Err(why) if waited >= said_at + 2 => {
                eprintln!("waiting, {waited} s: {why}");
                said_at = waited;
            }
            Err(_) => std::thread::sleep(Duration::from_millis(100)),
        }
    }
}

/// A port for TLS may want a client's certificate, so only plain ports are asked.
fn ask(args: &HealthArgs) -> Result<String, String> {
    let config = config_of(args).map_err(|error| error.to_string())?;
    let http = config.http.admin.iter().chain(&config.http.metrics).find(|port| port.speaks_plain);
    let port = config.client.client_addr.or(http.map(|port| port.address));
    let server = from_here(port.ok_or("the server has no plain port for clients or for HTTP")?).to_string();
    let options = Options { connect_timeout: Duration::from_secs(5), ..Options::new(&server)? };
    if config.client.client_addr.is_none() {
        ringkeeper_client::http::request(&options, &server, "GET", "/readyz").map_err(|error| error.to_string())?;
        return Ok("serving".to_owned());
    }
    let answer = ringkeeper_client::ask(&options, &options.servers[0], "srvr").map_err(|error| error.to_string())?;
    match ringkeeper_client::field(&answer, "Mode") {
        None | Some("read-only") => Err(format!("{server} has no leader")),
        Some(mode) if config.ensemble.is_some_and(|it| !it.members.contains_key(&it.my_id)) => {
            Ok(format!("serving as {mode}, but not a member"))
        }
        Some(mode) => Ok(format!("serving as {mode}")),
    }
}

fn config_of(args: &HealthArgs) -> Result<Config, ConfigError> {
    let request = match &args.zoo_cfg {
        Some(file) => Request::file(file),
        None => super::container::request()?.unwrap_or_else(Request::without_file),
    };
    Config::inspect(&request)
}

/// Where a program on the same host reaches a listener.
pub fn from_here(listener: SocketAddr) -> SocketAddr {
    if listener.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, listener.port()).into() } else { listener }
}
