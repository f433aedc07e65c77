//! Default options for commands that run inside a server's container, so that they reach that server without flags.

use std::env;
use std::path::{Path, PathBuf};

use ringkeeper_auth::tls::{Client, Context, Settings, Side, StoreFile};
use ringkeeper_config::Config;
use ringkeeper_remote::http::ADMIN_TLS;

use super::layout::Layout;
use crate::health::local_address;

/// This container's zoo.cfg. `None` outside a container, because a host may use the same paths for another purpose.
pub fn own_zoo_cfg() -> Option<PathBuf> {
    let is_container = env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        || ["/.dockerenv", "/run/.containerenv"].iter().any(|it| Path::new(it).exists());
    let layout = is_container.then(|| Layout::find(&mut super::environment()))?.ok()?.ok()?;
    Some(layout.zoo_cfg()).filter(|it| it.exists())
}

/// The options for connecting to this container's server. Each key is the name of a flag, such as `server`.
/// Also sets [`ADMIN_TLS`], if the admin port needs it.
pub fn connection() -> Vec<(&'static str, String)> {
    let config = own_zoo_cfg().and_then(|_| Config::inspect(&super::request().ok()??).ok());
    config.map_or_else(Vec::new, |config| [ports(&config), login(&config)].concat())
}

/// A client with the port's own stores. `None` if the port would reject it, as with a certificate that lacks clientAuth.
fn accepted_client(settings: &Settings) -> Option<Client> {
    let settings = Settings { dialled_are_named: false, ..settings.clone() };
    let read = |path: &Path| std::fs::read(path);
    Client::for_own_port(&settings, &read).ok().filter(|_| Context::accepts_own_stores(&settings, &read))
}

/// Each port is used with TLS if it has TLS, and if the server's own stores allow that.
fn ports(config: &Config) -> Vec<(&'static str, String)> {
    let (plain, secure) = (config.client.client_addr, &config.client.secure);
    let (trust_store, key_store) = (secure.tls.trust_store_of(Side::Client).0, secure.tls.key_store_of(Side::Client).0);
    // A flag can name a password's file, but not the password.
    let fits_flags = |store: &StoreFile| store.password_path.is_some() || store.password.0.is_empty();
    let is_usable = || [trust_store, key_store].into_iter().all(fits_flags) && accepted_client(&secure.tls).is_some();
    let server = secure.addr.filter(|_| plain.is_none() || is_usable());
    let uses_stores = server.is_some() && trust_store.location.is_some();
    let mut keys = Vec::from_iter(server.or(plain).map(|it| ("server", local_address(it).to_string())));
    keys.retain(|(_, server)| server != ringkeeper_remote::ConnectArgs::DEFAULT_SERVER);
    if let Some(admin) = &config.http.admin {
        let has_other_stores = |it: &&Settings| {
            !uses_stores
                || (it.trust_store_of(Side::Client).0, it.key_store_of(Side::Client).0) != (trust_store, key_store)
        };
        if let Some(client) = admin.tls.as_ref().filter(has_other_stores).and_then(accepted_client) {
            let _ = ADMIN_TLS.set(client);
        }
        // `http://` lets the password go to the other members unencrypted, so it is only for a port without TLS.
        let scheme = if admin.tls.is_some() { "" } else { "http://" };
        keys.push(("admin", format!("{scheme}{}", local_address(admin.address))));
    }
    if uses_stores {
        let files = [
            ("trust-store", &trust_store.location),
            ("trust-store-password-file", &trust_store.password_path),
            ("key-store", &key_store.location),
            ("key-store-password-file", &key_store.password_path),
        ];
        keys.extend(files.into_iter().filter_map(|(key, file)| Some((key, file.as_ref()?.display().to_string()))));
        // The certificate need not name the loopback address.
        keys.push(("any-host-name", "true".to_owned()));
    }
    keys
}

/// Logs in as the super user if its password is set and digest logins are accepted. Otherwise uses the SASL user of
/// Bitnami's variables, if there is one.
fn login(config: &Config) -> Vec<(&'static str, String)> {
    let is_set =
        |name: &str| [name, &format!("{name}_FILE")].iter().any(|it| env::var_os(it).is_some_and(|it| !it.is_empty()));
    let schemes = &config.auth.enforce_auth_schemes;
    let accepts_digest = schemes.is_empty() || schemes.iter().any(|it| it == "digest");
    match env::var("ZOO_CLIENT_USER") {
        _ if is_set("RINGKEEPER_SUPER_PASSWORD") && accepts_digest => vec![("user", "super".to_owned())],
        Ok(user) if is_set("ZOO_CLIENT_PASSWORD") && config.auth.login.is_some() => {
            vec![("user", user), ("login", "sasl".to_owned())]
        }
        _ => Vec::new(),
    }
}
