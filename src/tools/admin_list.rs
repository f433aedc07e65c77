//! `--admin` as a list of ports, and whether they belong to the servers of `--server`. Each of the two may come from a
//! flag, a variable or a profile, so they can name different ensembles.

use std::time::{Duration, Instant};

use ringkeeper_client::{Client, Options, http};

/// How long a port may take to answer a probe, and a member to learn of a new session.
const PATIENCE: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);

fn ports(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|port| !port.is_empty())
}

/// Errors: the list is empty.
pub fn parse(list: &str) -> Result<Vec<&str>, String> {
    let ports: Vec<_> = ports(list).collect();
    if ports.is_empty() { Err("--admin names no admin port".to_owned()) } else { Ok(ports) }
}

/// For asking who somebody is: without the password, and without a long wait.
pub fn probing(options: &Options) -> Options {
    Options { login: None, connect_timeout: options.connect_timeout.min(PATIENCE), ..options.clone() }
}

/// The first port of a member of ours that answers, or else the first of all.
pub fn choose<'a>(list: &'a str, options: &Options) -> &'a str {
    let answers = |port: &&str| http::request(&probing(options), port, "GET", "/member").is_ok();
    let found = ports(list).filter(|_| list.contains(',')).find(answers);
    found.or_else(|| ports(list).next()).unwrap_or(list)
}

/// Errors: the ensemble of `admin` does not have the client's session. A port that cannot tell is no error.
pub fn check_same_ensemble(client: &Client, admin: &str) -> Result<(), String> {
    let (status, began) = (client.status(), Instant::now());
    let target = format!("/member?session={}", status.session);
    while http::request(&probing(client.options()), admin, "GET", &target).is_ok_and(|it| it["has_session"] == false) {
        if began.elapsed() > PATIENCE {
            let server = status.server.as_ref().unwrap_or(&client.options().servers[0]);
            return Err(format!(
                "the admin port {admin} is of another ensemble than the server {server}, or lags far behind; correct --admin or --server"
            ));
        }
        std::thread::sleep(RETRY);
    }
    Ok(())
}
