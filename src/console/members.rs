//! Queries the consoles of the other members, because each member knows only its own clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use ringkeeper_auth::tls;
use ringkeeper_client::Options;
use ringkeeper_client::at_once;
use ringkeeper_http::admin_ports;
use ringkeeper_remote::answers::MemberReport;
use ringkeeper_remote::codes::Coded;
use ringkeeper_remote::console::Missing;
use ringkeeper_remote::http;
use ringkeeper_remote::http::Sender;
use ringkeeper_state::mail::SurveyKind;
use ringkeeper_wire::base::{PeerAddress, ServerId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::user::User;
use super::{Answer, Console, aside, bad_request};
use ringkeeper_http::Failure;

/// The timeouts for another member's answer: to a short status request, and to a scan of its clients or watches.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const SCAN_TIMEOUT: Duration = Duration::from_secs(8);

/// Certificates change while a server runs, so the stores are opened again after this long.
const STORES_MAX_AGE: Duration = Duration::from_secs(5);

/// The client options for other members' ports, assumed to be configured like this member's own.
pub(super) struct PeerOptions {
    opened: Instant,
    pub client: Options,
    pub admin: Options,
    /// A port needs TLS, and the stores for calling it cannot be opened.
    pub lacks_stores: bool,
}

/// The rows of all members that have answered.
pub(super) struct Gathered<T> {
    pub rows: Vec<T>,
    pub missing: Vec<Missing>,
}

impl Console {
    /// This server's id; `None` if it is standalone.
    pub(super) fn member(&self) -> Option<String> {
        let config = &self.control.config;
        config.ensemble.as_ref().and(config.server_id).map(|id| id.to_string())
    }

    /// The admin ports of all current members, including this one.
    pub(super) async fn admin_ports(&self) -> Result<Vec<(ServerId, PeerAddress)>, Failure> {
        let (config, report) = (&self.control.config, self.control.machines.survey(SurveyKind::Host).await?);
        Ok(admin_ports(config, &report.replica))
    }

    pub(super) async fn peer_options(&self) -> Result<Arc<PeerOptions>, Failure> {
        let (config, has_plain_port) = (self.control.config.clone(), self.control.has_plain_port().await?);
        let open = aside(move || {
            let open = |it: &tls::Settings| tls::Client::for_own_port(it, &|path| std::fs::read(path)).ok();
            // The client ports are only sent `srvr`, which has no secret, so the CAs of their callers may stand in.
            let mut clients = config.client.secure.tls.clone();
            if clients.trust_store.location.is_none() {
                clients.trust_store = clients.server_trust_store.clone();
            }
            let client = (!has_plain_port).then(|| open(&clients)).flatten();
            let port = config.http.admin.as_ref();
            let needs_tls = port.is_some_and(|it| !it.speaks_plain);
            // A port with both protocols is called in plaintext if the stores cannot verify the other members.
            let admin = port.and_then(|it| it.tls.as_ref());
            let admin = admin.filter(|it| needs_tls || it.trust_store.location.is_some()).and_then(open);
            let lacks_stores = !has_plain_port && client.is_none() || needs_tls && admin.is_none();
            let options = |tls| {
                Options::new("localhost")
                    .map(|plain| Options { tls, connect_timeout: STATUS_TIMEOUT, ..plain })
                    .map_err(bad_request)
            };
            Ok(PeerOptions { opened: Instant::now(), client: options(client)?, admin: options(admin)?, lacks_stores })
        });
        self.state.peer_options.get_or_revalidate((), |it| it.opened.elapsed() < STORES_MAX_AGE, open).await
    }

    /// Asks all other members at once for `/api/own/TARGET`, with a user's `credentials` if there are any.
    pub(super) async fn ask_others<T: DeserializeOwned + Send + 'static>(
        &self,
        target: &str,
        options: Options,
        credentials: Option<String>,
    ) -> Result<Vec<(ServerId, Result<T, Coded<String>>)>, Failure> {
        let (mut ports, target) = (self.admin_ports().await?, format!("/api/own/{target}"));
        ports.retain(|(id, _)| Some(id.0) != self.control.config.server_id);
        Ok(aside(move || at_once(&ports, |(id, at)| (*id, ask(*id, at, &target, &options, credentials.as_deref()))))
            .await)
    }

    /// Wraps an answer to [`Console::ask_others`] with this member's id, so that the caller can verify who answered.
    pub(super) fn answer_with_member_id(&self, answer: impl Serialize) -> Answer {
        Ok(Json(json!({ "member": self.member(), "answer": answer })))
    }
}

fn ask<T: DeserializeOwned>(
    id: ServerId,
    at: &PeerAddress,
    target: &str,
    options: &Options,
    credentials: Option<&str>,
) -> Result<T, Coded<String>> {
    let get = |sender, target| {
        let response = http::request_as(sender, options, &at.to_string(), "GET", target);
        response.map_err(|it| it.map(|error| error.to_string()))
    };
    let check_id = |reported: Option<&str>| match reported == Some(&id.to_string()) {
        true => Ok(()),
        false => {
            Err(format!("{at} is the admin port of another server: name the right one in ringkeeper.consoleMembers"))
        }
    };
    // The port may be a guess, so it gets a login only if it is that member's.
    if credentials.is_some() {
        check_id(MemberReport::of(get(Sender::Anonymous, "/member")?).id.as_deref())?;
    }
    let mut response = get(credentials.map_or(Sender::Anonymous, Sender::OnBehalfOf), target)?;
    check_id(response["member"].as_str())?;
    serde_json::from_value(response["answer"].take())
        .map_err(|error| format!("cannot parse the answer of {at}: {error}").into())
}

impl User {
    /// This member's rows, and those of the others.
    pub(crate) async fn gather<T: DeserializeOwned + Clone + Send + 'static>(
        &self,
        own: &[T],
        target: &str,
    ) -> Result<Gathered<T>, Failure> {
        let options = Options { connect_timeout: SCAN_TIMEOUT, ..self.console.peer_options().await?.admin.clone() };
        let mut all = Gathered { rows: own.to_vec(), missing: Vec::new() };
        for (id, answer) in self.console.ask_others::<Vec<T>>(target, options, self.credentials.clone()).await? {
            match answer {
                Ok(rows) => all.rows.extend(rows),
                Err(Coded { error: why, .. }) => all.missing.push(Missing { member: id.to_string(), why }),
            }
        }
        Ok(all)
    }
}
