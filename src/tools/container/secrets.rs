//! `container secrets`: generates the passwords and certificates in the Helm chart's Secrets, through the Kubernetes
//! API.
//!
//! The chart cannot generate them, because each rendering would produce new values. Instead,
//! `deploy/chart/templates/_secrets.tpl` renders a *recipe* for each Secret: JSON that lists the entries it needs.

use std::collections::BTreeMap;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use ringkeeper_auth::tls::{self, Authority, Holder};
use ringkeeper_client::{Options, open_store, read_password};
use ringkeeper_remote::http::Transfer;
use ringkeeper_sys::outln;
use serde_json::Value;

use crate::{new_secret, seconds_now};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const CERTIFICATE_DAYS: u32 = 3650;

type Data = BTreeMap<String, String>;

pub(super) fn fill(recipes: &str) -> Result<(), String> {
    let recipes: BTreeMap<String, Value> =
        serde_json::from_str(recipes).map_err(|why| format!("cannot parse the argument RECIPES: {why}"))?;
    let variable =
        |name| std::env::var(name).map_err(|_| format!("{name} is not set: this command must run in a Kubernetes pod"));
    let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let server = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let account = Path::new(ACCOUNT);
    let tls = tls::Client::new(open_store(&account.join("ca.crt"), "")?, None, Some("KUBERNETES_SERVICE_HOST"))?;
    let options = Options { tls: Some(tls), ..Options::new(&server)? };
    let (token, namespace) = (read_password(&account.join("token"))?, read_password(&account.join("namespace"))?);
    for (name, recipe) in recipes {
        let (login, target) = (format!("Bearer {token}"), format!("/api/v1/namespaces/{namespace}/secrets/{name}"));
        let ask = |method, body: &Value| match Transfer::exchange_json(&login, &options, (method, &target), body) {
            Ok((200, answer)) if answer.is_object() => Ok(answer),
            Ok((status, answer)) => Err(format!("Secret {name}: status {status}, {}", answer["reason"])),
            Err(error) => Err(format!("Secret {name}: {error}")),
        };
        let mut secret = ask("GET", &Value::Null)?;
        let text = |value: &Value| String::from_utf8(BASE64_STANDARD.decode(value.as_str()?).ok()?).ok();
        let known = secret["data"]
            .as_object()
            .into_iter()
            .flatten()
            .filter_map(|(key, value)| Some((key.clone(), text(value)?)));
        for (key, value) in apply_recipe(&recipe, known.collect())? {
            secret["data"][key] = BASE64_STANDARD.encode(value).into();
        }
        // The object keeps its resourceVersion, so one of two concurrent Jobs fails.
        ask("PUT", &secret)?;
        outln!("Secret {name} is complete.");
    }
    Ok(())
}

/// Adds the missing entries to a Secret's data. A recipe may have these fields:
///
/// - `random`: the name of an entry that gets a random secret.
/// - `users`, `listKey`: user names, and the entry that lists their passwords in the same order. Existing users keep
///   their passwords.
/// - `user`, `ownKey`: one of those users, and an entry that holds only that user's password.
/// - `given`: not empty if the chart's values set `ownKey`. That password then replaces the one in the list.
/// - `hosts`: the names for a certificate, which a new CA signs.
fn apply_recipe(recipe: &Value, mut data: Data) -> Result<Data, String> {
    let text = |name: &str| recipe[name].as_str().unwrap_or_default().to_owned();
    let list = |name: &str| serde_json::from_value::<Vec<String>>(recipe[name].clone()).unwrap_or_default();
    if recipe["random"].is_string() {
        data.entry(text("random")).or_insert_with(new_secret);
    }
    let (users, mut hosts) = (list("users"), list("hosts"));
    if !users.is_empty() {
        let items = |key: &str| {
            data.get(key).map(|it| {
                Vec::from_iter(it.split([',', ';', ' ', '\n']).filter(|it| !it.is_empty()).map(str::to_owned))
            })
        };
        // The existing password of each user. The Secret's entry `users` holds the names from the last invocation, in
        // the order of the stored passwords.
        let mut known: Data = items("users")
            .unwrap_or(users.clone())
            .into_iter()
            .zip(items(&text("listKey")).unwrap_or_default())
            .collect();
        known.extend(
            data.get(&text("ownKey")).filter(|_| !text("given").is_empty()).map(|own| (text("user"), own.clone())),
        );
        let passwords =
            Vec::from_iter(users.iter().map(|user| known.entry(user.clone()).or_insert_with(new_secret).clone()));
        data.extend(known.remove(&text("user")).map(|own| (text("ownKey"), own)));
        data.extend([(text("listKey"), passwords.join(",")), ("users".to_owned(), users.join(","))]);
    }
    if !hosts.is_empty() && !data.contains_key("tls.crt") {
        hosts.push("127.0.0.1".to_owned());
        let authority = Authority::new(seconds_now()).map_err(|why| why.to_string())?;
        let pair =
            authority.issue(Holder::Server(&hosts), seconds_now(), CERTIFICATE_DAYS).map_err(|why| why.to_string())?;
        let (key, certificate) = pair.split_at(pair.find("-----BEGIN CERTIFICATE").expect("it follows the key"));
        let files = [("tls.key", key), ("tls.crt", certificate), ("ca.crt", &authority.certificate)];
        data.extend(files.map(|(name, content)| (name.to_owned(), content.to_owned())));
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_second_run_changes_nothing_and_users_keep_their_passwords() {
        let recipe = |users| json!({"random": "own", "users": users, "listKey": "all", "user": "b", "ownKey": "own", "hosts": ["zk", "*.zk"]});
        let first = apply_recipe(&recipe(["a", "b"]), Data::new()).unwrap();
        assert_eq!(apply_recipe(&recipe(["a", "b"]), first.clone()).unwrap(), first);
        let second = apply_recipe(&recipe(["b", "c"]), first.clone()).unwrap();
        let ((a, b), (kept, c)) = (first["all"].split_once(',').unwrap(), second["all"].split_once(',').unwrap());
        assert_eq!((kept, &*second["own"]), (b, b));
        assert!(c != a && c != b);
    }
}
