//! The options of a command that speaks to one server's admin port.

use clap::Args;
use ringkeeper_client::{ConnectArgs, Options, http};
use serde_json::Value;

use super::with_progress;
use crate::admin::{AdminPorts, guess};

#[derive(Clone, Debug, Args)]
pub struct AdminPort {
    /// The server's admin address [default: found from the first --server, usually port 8080].
    #[arg(long, env = "RINGKEEPER_ADMIN", value_name = "HOST:PORT")]
    admin: Option<String>,

    #[command(flatten)]
    connect: ConnectArgs,
}

impl AdminPort {
    pub fn ask(&self, method: &str, target: &str) -> Result<Value, String> {
        let options = self.connect.options()?;
        let usual = || guess(&options, &options.servers[0]).to_string();
        request(&options, &self.admin.clone().unwrap_or_else(usual), method, target)
    }

    /// For what every member can do: `--admin` may be a list.
    pub(crate) fn ask_any(&self, method: &str, target: &str) -> Result<Value, String> {
        let Some(list) = &self.admin else { return self.ask(method, target) };
        let options = self.connect.options()?;
        request(&options, &AdminPorts::new(&options, Some(list))?.choose(&options)?.to_string(), method, target)
    }
}

fn request(options: &Options, server: &str, method: &str, target: &str) -> Result<Value, String> {
    with_progress(&format!("asking {server}"), || http::request(options, server, method, target))
        .map_err(|error| error.to_string())
}
