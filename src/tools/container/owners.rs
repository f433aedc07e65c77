//! With `ZOO_ENABLE_AUTH`, restricts the root ACL of a new tree to `ZOO_SERVER_USERS`, as Bitnami's image does.
//! Nothing else keeps anonymous clients out.
//!
//! A background thread connects as a client and sets the ACLs as soon as the server is serving. A flag file exists
//! until then, so that the work continues after a restart.

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::thread;
use std::time::Duration;

use crate::error::{CommandError, Outcome};
use ringkeeper_auth::sasl::User;
use ringkeeper_client::{Client, Error, Login, Options};
use ringkeeper_config::Config;
use ringkeeper_state::access::{AccessMode, Action, Requester};
use ringkeeper_wire::base::{Acl, ErrorCode, Id, Perms};

use super::write;
use crate::health::local_address;

const RESTRICTED_PATHS: [&str; 3] = ["/", "/zookeeper", "/zookeeper/quota"];

/// Starts the thread if the volume has no data yet (`is_new`), or if the flag file is left from an earlier start.
/// In an ensemble, only the member with the lowest id does this. It is not needed if all clients must log in anyway.
pub(super) fn spawn_if_needed(config: &Config, users: &[String], is_new: bool) -> Outcome {
    let has_lowest_id = config.ensemble.as_ref().is_none_or(|it| it.members.keys().next() == Some(&it.my_id));
    let flag_file = config.journal.data_dir.join("conf/root-is-open");
    let must_log_in = !config.auth.enforce_auth_schemes.is_empty();
    if users.is_empty() || must_log_in || !has_lowest_id || !(is_new || flag_file.exists()) {
        return Ok(());
    }
    let refusal = |why: String| {
        CommandError::new("RK1504", why).about("cannot restrict the root ACL to the users").with_exit_code(2)
    };
    let port = config.client.client_addr.ok_or_else(|| {
        refusal("there is no plain port; keep others out with ZOO_CFG_sessionRequireClientSASLAuth=true".to_owned())
    })?;
    let mut options = Options::new(&local_address(port).to_string()).map_err(refusal)?;
    if rules_forbid_anonymous_set_acl(config, local_address(port).ip()) {
        let password =
            super::environment().take("RINGKEEPER_SUPER_PASSWORD")?.filter(|_| config.auth.rules.digest_enabled);
        options.login = password.map(|password| Login::Digest(User::new("super", &password)));
        if options.login.is_none() && config.access.mode == AccessMode::Enforce {
            tracing::warn!(
                code = "RK1504",
                "the access rules forbid restricting the ACLs of / or /zookeeper to the users, so only the rules protect \
                 those znodes; set the ACLs as the super user"
            );
        }
    }
    let acl: Vec<Acl> = users.iter().map(|user| Acl { perms: Perms::ALL, id: Id::new("sasl", user) }).collect();
    write(&flag_file, b"", 0o644)?;
    let flag_metadata = flag_file.metadata().map_err(|error| refusal(error.to_string()))?;
    let flag_created_ms = flag_metadata.mtime() * 1000;
    let work = move || {
        while let Err(error) = restrict_acls(&options, &acl, flag_created_ms) {
            // Do not warn while the server is unreachable, because no other client can get in either.
            if !matches!(error, Error::Unreachable(_)) {
                tracing::warn!(code = "RK1504", %error, "the root ACL is still open to everybody; trying again");
            }
            thread::sleep(Duration::from_secs(1));
        }
        // If the file stays, the next start finds the work done.
        let _ = std::fs::remove_file(flag_file);
    };
    ringkeeper_server::spawn_without_signals("owners", work).map_err(|error| refusal(error.to_string()))
}

/// Whether the rules of `ringkeeper.accessFile`, which apply in addition to ACLs, keep an anonymous client from setting
/// one of the ACLs. The thread must then log in as the super user.
fn rules_forbid_anonymous_set_acl(config: &Config, address: IpAddr) -> bool {
    let Some(rules) = &config.access.rules else { return false };
    let anonymous = Requester { ids: &[], address };
    RESTRICTED_PATHS.iter().any(|path| rules.decide(&anonymous, Action::SetAcl, path.as_bytes()).is_err())
}

/// Sets `acl` on each of [`RESTRICTED_PATHS`] whose ACL has never been changed. `flag_created_ms` is when the flag
/// file was created.
fn restrict_acls(options: &Options, acl: &[Acl], flag_created_ms: i64) -> Result<(), Error> {
    let client = Client::connect_in_order(options)?;
    match client.children("/", false).wait() {
        // This member has joined an existing ensemble with a new volume. Leave the ACL open, because anonymous clients
        // may depend on it.
        Ok((names, root)) if root.aversion == 0 && has_older_znode(&client, &names, flag_created_ms) => {
            tracing::warn!(code = "RK1504", "the root ACL stays open to everybody, because the tree is in use");
            return Ok(());
        }
        Ok(_) | Err(Error::Refused(ErrorCode::NoAuth)) => {}
        Err(error) => return Err(error),
    }
    for path in RESTRICTED_PATHS {
        match client.set_acl(path, acl, 0).wait() {
            Ok(_) => tracing::info!("{path} now belongs to the users of ZOO_SERVER_USERS"),
            // Somebody has set an ACL before.
            Err(Error::Refused(ErrorCode::NoAuth | ErrorCode::BadVersion)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether a top-level znode was created before `flag_created_ms`. Ignores `/zookeeper`, whose ctime is 0.
fn has_older_znode(client: &Client, names: &[String], flag_created_ms: i64) -> bool {
    let mut stats = names.iter().filter_map(|name| client.stat(&format!("/{name}"), false).wait().ok());
    stats.any(|stat| (1..flag_created_ms).contains(&stat.ctime.0))
}
