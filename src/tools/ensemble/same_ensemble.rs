//! Checks that `--admin` and `--server` refer to the same ensemble.
//!
//! They can disagree by mistake, because each may come from a flag, an environment variable or a profile.

use std::time::{Duration, Instant};

use ringkeeper_client::{Client, Options};
use ringkeeper_remote::answers::MemberReport;
use ringkeeper_remote::http;
use ringkeeper_state::snapshot::Provenance;
use ringkeeper_wire::base::PeerAddress;

use super::ask::is_same;
use super::roll::read_member_list;
use super::{AdminAddress, IDENTIFY_TIMEOUT, Identity, anonymous_options};
use crate::operate::comma_separated;

const RETRY: Duration = Duration::from_millis(50);

/// Checks that the member at `admin` knows the client's session, and returns the ensemble's identity.
/// Such a member also has every transaction that was committed before the session was created.
pub(crate) fn check_same_ensemble(client: &Client, admin: &AdminAddress) -> Result<Provenance, String> {
    let (status, options) = (client.status(), &anonymous_options(client.options()));
    let (identity, began) = (Identity::ask(options, admin).map_err(|error| error.to_string())?, Instant::now());
    let server = status.server.as_ref().unwrap_or(&options.servers[0]);
    let ask = || http::request(options, &admin.to_string(), "GET", &format!("/member?session={}", status.session));
    // The member may not have received the new session yet, so retry after `false`. The loop also ends if the member
    // gives neither `true` nor `false`.
    while let Some(has_session) = ask().ok().and_then(|it| MemberReport::of(it).has_session) {
        if has_session {
            return Ok(identity.ensemble);
        }
        if began.elapsed() > IDENTIFY_TIMEOUT {
            return Err(format!(
                "the admin port {admin} ({}) belongs to another ensemble than the server {server}, or lags far behind it; correct \
                 --admin or --server",
                identity.ensemble
            ));
        }
        std::thread::sleep(RETRY);
    }
    if let Some(why) = &identity.not_ready_reason {
        return Err(format!("the member at {admin} may lack changes: {why}"));
    }
    // The member could not say whether the session exists: it runs Apache ZooKeeper, for example, or local sessions are
    // enabled. Compare the two member lists instead. One common member is enough.
    let is_listed = read_member_list(client).ok().flatten().zip(identity.list.as_ref()).is_some_and(|(theirs, own)| {
        own.members.values().any(|it| theirs.members.get(&it.id).is_some_and(|other| other.addresses == it.addresses))
    });
    if is_listed {
        Ok(identity.ensemble)
    } else {
        check_address(options, admin, identity, "it does not know the session")
    }
}

/// The same check for a command that has no session. Opens a temporary session if possible.
pub(crate) fn check_without_session(options: &Options, admin: &AdminAddress) -> Result<Provenance, String> {
    let options = &Options { chroot: String::new(), ..anonymous_options(options) };
    match Client::connect_in_order(options) {
        Ok(client) => check_same_ensemble(&client, admin),
        Err(why) => check_address(
            options,
            admin,
            Identity::ask(options, admin).map_err(|error| error.to_string())?,
            &why.to_string(),
        ),
    }
}

/// The last resort: checks that `--server` names the server that owns this admin port.
/// `why` explains why the check by session was not possible.
fn check_address(options: &Options, admin: &AdminAddress, identity: Identity, why: &str) -> Result<Provenance, String> {
    let mut own = identity.client_ports.iter().map(|port| PeerAddress { port: *port, ..admin.at.clone() });
    match own.any(|own| options.servers.iter().any(|server| is_same(options, &own, server))) {
        true => Ok(identity.ensemble),
        false => Err(format!(
            "the admin port {admin} ({}) may belong to another ensemble than the server {} ({why}); correct --admin or --server",
            identity.ensemble,
            comma_separated(&options.servers)
        )),
    }
}
