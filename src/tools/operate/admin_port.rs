//! The options of a command that speaks to one server's admin port.

use clap::Args;
use ringkeeper_client::{ConnectArgs, Options, http};
use ringkeeper_wire::base::PeerAddress;
use serde_json::Value;

use super::with_progress;
use crate::admin_list;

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
        request(&self.connect.options()?, self.admin.as_deref(), method, target)
    }

    /// For what every member can do: `--admin` may be a list.
    pub(crate) fn ask_any(&self, method: &str, target: &str) -> Result<Value, String> {
        let options = self.connect.options()?;
        request(&options, self.admin.as_deref().map(|list| admin_list::choose(list, &options)), method, target)
    }
}

fn request(options: &Options, admin: Option<&str>, method: &str, target: &str) -> Result<Value, String> {
    let usual = || PeerAddress { port: http::ADMIN_PORT, ..options.servers[0].clone() }.to_string();
    let server = admin.map_or_else(usual, str::to_owned);
    with_progress(&format!("asking {server}"), || http::request(options, &server, method, target))
        .map_err(|error| error.to_string())
}
