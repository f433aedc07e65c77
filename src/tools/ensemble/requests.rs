//! Sends an operator's request to the admin ports of some or all members, with the user's login.

use ringkeeper_client::{Error, at_once};
use ringkeeper_remote::codes::Coded;
use ringkeeper_remote::http;
use ringkeeper_sys::errln;
use serde::de::DeserializeOwned;

use super::{AdminAddress, Ensemble, EnsembleArgs};
use crate::operate::{comma_separated, with_progress};

const NOT_FOUND: &str =
    "its admin port does not answer from here. Add that port to --admin, or run this command on its host";

/// Each member's id, and its answer or the reason why it could not be asked. A standalone server has no id.
pub(crate) type Answers<T> = Vec<(Option<String>, Result<T, Coded<String>>)>;

// For the commands that are about one server, and so guess only the port of the first.
#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("admin", |arg| arg.help(
    "The server's admin address, or several members' admin addresses separated by commas [default: found from the first \
     --server, usually port 8080]"
)))]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    pub ensemble: EnsembleArgs,
}

impl Ensemble {
    /// The port for a request that any member can handle: that of the first `--server`, or the best in `--admin`.
    pub(crate) fn any(&self) -> Result<AdminAddress, String> {
        if !self.is_guess() {
            return self.choose();
        }
        let first = Ensemble::new(self.options.at(&self.options.servers[0]), None)?;
        first.choose().map_err(|why| format!("{why}. {}", crate::OPEN_ADMIN_PORT))
    }

    /// The ports of a list in `--admin` that identify themselves. The others are reported. Fails if none is left.
    fn answering(&self) -> Result<Vec<AdminAddress>, String> {
        let answers =
            |it: &&AdminAddress| self.identify(it).inspect_err(|why| errln!("Skipping a member: {why}")).is_ok();
        let found = Vec::from_iter(self.named.iter().filter(answers).cloned());
        if found.is_empty() { Err(format!("none of {} answers", comma_separated(&self.named))) } else { Ok(found) }
    }

    /// Asks one more port each time the iterator advances: those in `--admin`, or else that of the first `--server`.
    /// With `then_others`, the other members follow.
    pub(crate) fn ask_in_turn<T: DeserializeOwned>(
        &self,
        (method, target): (&str, &str),
        then_others: bool,
    ) -> Result<impl Iterator<Item = Result<T, Coded<String>>>, String> {
        let ports = if self.named.len() > 1 { self.answering()? } else { vec![self.any()?] };
        let first = then_others.then_some(self).into_iter().filter_map(|it| it.choose().ok());
        let others = first.flat_map(move |first| self.others(&first, None)).map(|(admin, _)| admin);
        Ok(ports.into_iter().chain(others).map(move |admin| {
            let answer = with_progress(&format!("asking {admin}"), || self.request(&admin, method, target));
            answer.map_err(|refusal| {
                refusal.map(|error| match error {
                    Error::Unreachable(_) => format!("{error}. {}", crate::OPEN_ADMIN_PORT),
                    _ => error.to_string(),
                })
            })
        }))
    }

    /// Finds one admin port, learns the other members from it, and asks all at once.
    pub(crate) fn ask_all<T: DeserializeOwned + Send>(&self, route: &str) -> Answers<T> {
        let (first, identity) = match self.identify_best() {
            Ok(found) => found,
            Err(why) => return vec![(None, Err(format!("{why}. {}", crate::OPEN_ADMIN_PORT).into()))],
        };
        // A standalone server has no member list, and its id is `None`.
        let mut ids = Vec::from_iter(identity.list.iter().flat_map(|list| list.members.keys().copied().map(Some)));
        if !ids.contains(&identity.id) {
            ids.push(identity.id);
        }
        let mut found = self.others(&first, Some(identity.clone()));
        found.push((first, identity));
        at_once(&ids, |id| {
            let answer = match found.iter().find(|(_, identity)| identity.id == *id) {
                Some((admin, _)) => self.request(admin, "GET", route).map_err(|it| it.map(|error| error.to_string())),
                None => Err(NOT_FOUND.to_owned().into()),
            };
            (id.map(|id| id.to_string()), answer)
        })
    }

    fn request<T: DeserializeOwned>(
        &self,
        admin: &AdminAddress,
        method: &str,
        target: &str,
    ) -> Result<T, Coded<Error>> {
        let admin = admin.to_string();
        Ok(http::parse(&admin, http::request_with_code(&self.options, &admin, method, target)?)?)
    }
}
