//! The options of a command that speaks to one server's admin port.

use clap::Args;
use ringkeeper_client::{ConnectArgs, http};
use ringkeeper_wire::base::PeerAddress;
use serde_json::Value;

use super::with_progress;

#[derive(Clone, Debug, Args)]
pub struct AdminPort {
    /// The server's admin port [default: 8080 on the first host of --server].
    #[arg(long, env = "RINGKEEPER_ADMIN", value_name = "HOST:PORT")]
    admin: Option<String>,

    #[command(flatten)]
    connect: ConnectArgs,
}

impl AdminPort {
    pub fn ask(&self, method: &str, target: &str) -> Result<Value, String> {
        let options = self.connect.options()?;
        let usual = || PeerAddress { port: http::ADMIN_PORT, ..options.servers[0].clone() }.to_string();
        let server = self.admin.clone().unwrap_or_else(usual);
        with_progress(&format!("asking {server}"), || http::request(&options, &server, method, target))
            .map_err(|error| error.to_string())
    }
}
