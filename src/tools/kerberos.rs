//! Applies the Kerberos settings to this process, and checks them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::mpsc;
use std::time::Duration;

use ringkeeper_auth::sasl::Principals;
use ringkeeper_config::Config;
use ringkeeper_sys::gssapi::{self, ServiceTicket};
use ringkeeper_sys::outln;

/// Long enough for the library to time out on several unresponsive KDCs, and try the next.
const KDC_TIMEOUT: Duration = Duration::from_secs(15);

/// If the server uses Kerberos, does as [`copy_config`].
pub(crate) fn apply(config: &Config) -> Result<(), String> {
    if config.keytabs().is_empty() { Ok(()) } else { copy_config(config) }
}

/// Passes the configured krb5.conf, realm and KDCs to the system's Kerberos library. Call it before any thread starts.
pub(crate) fn copy_config(config: &Config) -> Result<(), String> {
    if let Some(file) = &config.auth.kerberos_config {
        gssapi::use_kerberos_config(file);
    }
    gssapi::copy_config(config.auth.kerberos_realm.as_ref().map(|(realm, kdcs)| (&**realm, &**kdcs)))?;
    gssapi::check_config().map(drop)
}

/// The reasons why the server's keytabs could accept no ticket. They do not keep the server from starting.
pub(crate) fn unusable_keys(config: &Config) -> BTreeSet<String> {
    config.accepting_keytabs().into_iter().filter_map(|it| gssapi::check_keys_are_permitted(it).err()).collect()
}

/// Warns if the settings ask for short names, but the server's own principal gets none. Clients are normally in the
/// server's realm, so they would get none either.
pub(crate) fn missing_short_name(config: &Config, default_realm: &str) -> Option<String> {
    let Principals { drop_host, drop_realm, .. } = config.auth.principals;
    let principal = config.auth.login.as_ref()?.mechanism.keytab()?.principal.as_ref().filter(|it| it.contains('@'))?;
    let shortest = Principals { default_realm: default_realm.to_owned(), drop_host: true, drop_realm: true };
    let name = shortest.name_by(config.auth.name_rules.as_ref().ok()?, principal, principal);
    ((drop_host || drop_realm) && name.as_ref() == Some(principal)).then(|| {
        format!(
            "no rule gives the server's own principal {principal} a short name, because the default realm is \
             {default_realm:?}. Clients of the server's realm would keep their host and realm, and ACLs may not name \
             them. Check default_realm in krb5.conf, and security.auth_to_local [RK1204]"
        )
    })
}

/// Logs in at the KDC, and fetches a ticket for another member. Returns that member's principal, or `None` if no ticket
/// is needed. One ticket is enough, because the principal of a retired member may have been deleted.
pub(crate) fn fetch_ticket(config: &Config) -> Result<Option<String>, String> {
    let (Some(keytab), Some(guard), Some(ensemble)) = (config.calling_keytab(), &config.quorum.guard, &config.ensemble)
    else {
        return Ok(None);
    };
    let others = ensemble.members.values().filter(|it| it.id != ensemble.own.id).flat_map(|it| &it.addresses);
    let hosts = others.map(|at| &at.host).filter(|host| !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()));
    let services = BTreeSet::from_iter(hosts.map(|host| guard.service_at(host, keytab)));
    let (keytab, (sender, receiver)) = (keytab.clone(), mpsc::channel());
    // The library's call cannot be cancelled, so it runs on a thread that is abandoned after `KDC_TIMEOUT`.
    std::thread::spawn(move || {
        let mut outcome = Ok(None);
        for service in services {
            outcome = match ServiceTicket::fetch(&keytab, &service) {
                Ok(_) => return sender.send(Ok(Some(service))),
                Err(why) => Err(format!("there is no ticket for {service}: {why}")),
            };
        }
        sender.send(outcome)
    });
    let silence = || Err(format!("the KDC has not answered within {} s", KDC_TIMEOUT.as_secs()));
    let outcome = receiver.recv_timeout(KDC_TIMEOUT).unwrap_or_else(|_| silence());
    outcome.map_err(|why| {
        format!("this member could not log in to the others: {why}. Check the KDC settings and the keytab [RK3011]")
    })
}

/// `check-config --principal`. A principal without a realm is in the default realm, as for `kinit`.
pub(crate) fn print_names(config: &Config, requested: &[String]) -> Result<(), String> {
    let rules =
        config.auth.name_rules.as_ref().map_err(|why| format!("security.auth_to_local cannot be honoured: {why}"))?;
    let principals = Principals { default_realm: gssapi::default_realm()?, ..config.auth.principals.clone() };
    for principal in requested.iter().map(|it| it.trim()) {
        if !principal.contains('@') && principals.default_realm.is_empty() {
            return Err(format!("krb5.conf has no default realm; write {principal}@REALM"));
        }
        let with_realm = if principal.contains('@') {
            principal.to_owned()
        } else {
            format!("{principal}@{}", principals.default_realm)
        };
        let result = principals
            .name_by(rules, &with_realm, &with_realm)
            .map_or("cannot log in".to_owned(), |name| format!("-> {name}"));
        outln!("{principal} {result}");
    }
    Ok(())
}
