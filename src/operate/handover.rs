//! `ringkeeper handover`: asks a server to give its leadership to another one.

use clap::Args;

use crate::base::PeerAddress;
use crate::client::{ConnectArgs, http};

#[derive(Clone, Debug, Args)]
pub struct HandoverArgs {
    /// The server's admin port [default: 8080 on the first host of --server].
    #[arg(long, env = "RINGKEEPER_ADMIN", value_name = "HOST:PORT")]
    admin: Option<String>,

    /// The next leader [default: the follower that is furthest].
    #[arg(long, value_name = "ID")]
    to: Option<u64>,

    #[command(flatten)]
    connect: ConnectArgs,
}

/// Errors: leadership has not moved, and why.
pub fn handover(args: &HandoverArgs) -> Result<(), String> {
    let answer = ask(args).map_err(|why| format!("{why} [RK7002]"))?;
    match answer["ms"].as_u64() {
        Some(ms) => println!("Server {} leads now; the hand-over took {ms} ms.", answer["leader"]),
        None => println!("Server {} leads: nothing to do.", answer["leader"]),
    }
    Ok(())
}

fn ask(args: &HandoverArgs) -> Result<serde_json::Value, String> {
    let options = args.connect.options()?;
    let usual = || PeerAddress { port: http::ADMIN_PORT, ..options.servers[0].clone() }.to_string();
    let target = args.to.map_or("/handover".to_owned(), |to| format!("/handover?to={to}"));
    http::request(&options, &args.admin.clone().unwrap_or_else(usual), "POST", &target)
        .map_err(|error| error.to_string())
}
