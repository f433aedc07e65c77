//! The `--admin` option of operator commands, and helpers that send a request to one or several admin ports.

use clap::Args;
use ringkeeper_client::Options;
use ringkeeper_remote::codes::Coded;
use ringkeeper_remote::{ConnectArgs, http};
use ringkeeper_sys::errln;
use serde_json::Value;

use crate::ensemble::AdminPorts;
use crate::operate::with_progress;

#[derive(Clone, Debug, Args)]
pub(crate) struct AdminPort {
    /// The server's admin address, or several members' admin addresses separated by commas [default: found from the
    /// first --server, usually port 8080].
    #[arg(long, env = "RINGKEEPER_ADMIN", value_name = "HOST:PORT")]
    admin: Option<String>,

    #[command(flatten)]
    connect: ConnectArgs,
}

impl AdminPort {
    /// Learns the other members' admin ports from one member. Sends the request to the next of them each time the
    /// iterator advances.
    pub(crate) fn ask_others(
        &self,
        method: &str,
        target: &str,
    ) -> Result<impl Iterator<Item = Result<Value, Coded<String>>>, String> {
        let options = self.connect.options()?;
        let ports = AdminPorts::new(&options, self.admin.as_deref())?;
        let others = ports.others(&options, &ports.choose(&options)?);
        Ok(others.into_iter().map(move |server| request(&options, &server.to_string(), method, target)))
    }

    /// Asks the ports of a list in `--admin` one by one, as the iterator advances. Ports that do not identify themselves are
    /// reported and skipped. Errors: no port answers.
    pub(crate) fn ask_each(
        &self,
        method: &str,
        target: &str,
    ) -> Result<impl Iterator<Item = Result<Value, Coded<String>>>, String> {
        let options = self.connect.options()?;
        let servers = match &self.admin {
            Some(list) if list.contains(',') => answering(&options, list)?,
            Some(one) => vec![one.clone()],
            None => vec![guess_first(&options)?],
        };
        Ok(servers.into_iter().map(move |server| request(&options, &server, method, target)))
    }

    pub(crate) fn options(&self) -> Result<Options, String> {
        self.connect.options()
    }

    /// The port for a request that any member can handle. If `--admin` is a list, a ready member is preferred.
    pub(crate) fn any(&self, options: &Options) -> Result<String, String> {
        match &self.admin {
            Some(list) => Ok(AdminPorts::new(options, Some(list))?.choose(options)?.to_string()),
            None => guess_first(options),
        }
    }
}

/// The admin port of the first `--server`.
fn guess_first(options: &Options) -> Result<String, String> {
    let options = &options.at(&options.servers[0]);
    let port = AdminPorts::new(options, None)?.choose(options);
    Ok(port.map_err(|why| format!("{why}. {}", crate::OPEN_ADMIN_PORT))?.to_string())
}

fn answering(options: &Options, list: &str) -> Result<Vec<String>, String> {
    let (ports, mut found) = (AdminPorts::new(options, Some(list))?, Vec::new());
    for address in &ports.addresses {
        match ports.identify(options, address) {
            Ok(_) => found.push(address.to_string()),
            Err(why) => errln!("Skipping a member: {why}"),
        }
    }
    if found.is_empty() { Err(format!("none of {list} answers")) } else { Ok(found) }
}

fn request(options: &Options, server: &str, method: &str, target: &str) -> Result<Value, Coded<String>> {
    let answer =
        with_progress(&format!("asking {server}"), || http::request_with_code(options, server, method, target));
    answer.map_err(|Coded { code, error }| match error {
        ringkeeper_client::Error::Unreachable(_) => format!("{error}. {}", crate::OPEN_ADMIN_PORT).into(),
        _ => Coded { code, error: error.to_string() },
    })
}
