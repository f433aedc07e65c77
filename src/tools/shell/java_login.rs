//! Derives a SASL login from Java system properties and a JAAS file, as ZooKeeper's Java client does. `zkCli.sh` uses
//! it.

use std::path::Path;
use std::sync::OnceLock;
use std::{env, fs};

use ringkeeper_auth::sasl::jaas::{self, Module};
use ringkeeper_auth::sasl::{Account, Keytab};
use ringkeeper_client::Login;
use ringkeeper_sys::gssapi;
use ringkeeper_wire::base::saved;

use super::installation::{Properties, is};

/// The first call must happen before any thread starts, because it sets environment variables.
/// As in Java, a missing ticket is not an error: `without_ticket` gets the reason, and there is no login.
pub(super) fn read(properties: &Properties, without_ticket: impl FnOnce(&str)) -> Result<Option<Login>, String> {
    static ENVIRONMENT: OnceLock<Result<(), String>> = OnceLock::new();
    let get = |key: &str| properties.get(key).map(String::as_str);
    let file = get("java.security.auth.login.config").filter(|_| !is(properties, "zookeeper.sasl.client", "false"));
    let name = get("zookeeper.sasl.clientconfig").unwrap_or("Client");
    let mut section = file.map(|file| read_section(file, name, properties)).transpose()?.flatten();
    section.iter_mut().flatten().for_each(|module| module.override_principal(get("sun.security.krb5.principal")));
    let kerberos = section.iter().flatten().find(|module| module.is_kerberos());
    if let Err(why) = ENVIRONMENT.get_or_init(|| set_environment(properties, kerberos)) {
        without_ticket(why);
        return Ok(None);
    }
    let Some((file, modules)) = file.zip(section.as_ref()) else { return Ok(None) };

    let with_cache = kerberos.filter(|module| is(&module.options, "useTicketCache", "true"));
    // `Account::of` finds a password or a keytab in the section. Kerberos can do without both if it may use the ticket
    // cache.
    let keytab = match Account::of(modules) {
        Ok(Account::DigestMd5(user)) => return Ok(Some(Login::Sasl(user))),
        Ok(Account::Kerberos(keytab)) => Some(keytab),
        Err(_) if with_cache.is_some() => None,
        Err(_) if kerberos.is_some() => {
            without_ticket(&format!(
                "the section {name} of {file} needs useTicketCache=true, or useKeyTab=true with a principal"
            ));
            return Ok(None);
        }
        Err(why) => return Err(format!("{file}: the section {name} {why}")),
    };
    let source = ticket_source(with_cache, keytab).map_err(|why| without_ticket(&why));
    Ok(source.ok().map(|keytab| Login::Kerberos { keytab, service: service(properties) }))
}

fn read_section(file: &str, name: &str, properties: &Properties) -> Result<Option<Vec<Module>>, String> {
    let bytes = fs::read(jaas::path_of(file)).map_err(|error| format!("cannot read {file}: {error}"))?;
    let property = |name: &str| properties.get(name).cloned().or_else(|| jaas::of_java(name, |it| env::var(it).ok()));
    let sections = jaas::parse_sections(&saved::text(&bytes), &[name], &property);
    Ok(sections.map_err(|wrong| format!("{file}:{}: {}", wrong.line, wrong.problem))?.remove(name))
}

/// Passes Java's Kerberos settings to the system's Kerberos library, which reads them from the environment.
fn set_environment(properties: &Properties, kerberos: Option<&Module>) -> Result<(), String> {
    if let Some(file) = properties.get("java.security.krb5.conf") {
        gssapi::use_kerberos_config(Path::new(file));
    }
    if let Some(cache) = kerberos.and_then(|module| module.options.get("ticketCache")) {
        gssapi::use_ticket_cache(cache);
    }
    let get = |key: &str| properties.get(key).map(String::as_str);
    let realm = get("java.security.krb5.realm").zip(get("java.security.krb5.kdc"));
    kerberos.map_or(Ok(()), |_| gssapi::copy_config(realm))
}

/// The keytab to use, or `None` for the ticket cache, which Java tries first. Errors: why neither gives a ticket.
fn ticket_source(with_cache: Option<&Module>, keytab: Option<Keytab>) -> Result<Option<Keytab>, String> {
    match (with_cache.map(check_cache), keytab) {
        (Some(Ok(())), _) => Ok(None),
        (Some(Err(why)), None) => Err(why),
        (_, keytab) => gssapi::logged_in_principal(keytab.as_ref()).map(|_| keytab),
    }
}

fn check_cache(module: &Module) -> Result<(), String> {
    let owner = gssapi::logged_in_principal(None)?;
    module.options.get("principal").map_or(Ok(()), |wanted| gssapi::check_cache_owner(&owner, wanted))
}

/// The server's Kerberos principal, or its service name. `_HOST` stands for the server's canonical host name.
fn service(properties: &Properties) -> String {
    let name = properties.get("zookeeper.sasl.client.username").map_or("zookeeper", String::as_str);
    match properties.get("zookeeper.server.principal") {
        Some(principal) => principal.clone(),
        None if name.contains('/') || is(properties, "zookeeper.sasl.client.canonicalize.hostname", "false") => {
            name.to_owned()
        }
        None => format!("{name}/_HOST"),
    }
}
