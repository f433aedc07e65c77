//! `cert`: creates a CA, keys and certificates in one directory, and prints the settings that use them.

use std::fmt::Write as _;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::service::give_secrets;
use ringkeeper_auth::tls::{Authority, Holder};
use ringkeeper_sys::errln;
use ringkeeper_wire::base::saved;

#[derive(Clone, Debug, clap::Args)]
pub struct CertArgs {
    /// Output directory. An existing CA in it signs the new certificates; no file is overwritten.
    pub folder: PathBuf,

    /// One server: every host name and address that clients and members use for it, separated by commas.
    #[arg(value_name = "HOST[,HOST]")]
    pub hosts: Vec<String>,

    /// Create a client certificate with this name; may be repeated.
    #[arg(long, value_name = "NAME")]
    pub client: Vec<String>,

    /// Validity of the server and client certificates, in days or with a unit: 90, 90d, 52w.
    #[arg(long, default_value_t = 730, value_parser = ringkeeper_remote::time_flags::days)]
    pub days: u32,
}

/// The file with the secret from which session passwords are derived.
const SESSION_SECRET_FILE: &str = "session-secret";

/// A file to write: its path, its text, and its mode.
type OutputFile = (PathBuf, String, u32);

const PRIVATE_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;

/// Creates the missing files, and returns the settings for servers and clients.
pub fn make(args: &CertArgs) -> Result<String, String> {
    let now = super::seconds_now();
    let folder = std::path::absolute(&args.folder).unwrap_or_else(|_| args.folder.clone());
    let servers: Vec<Vec<String>> =
        args.hosts.iter().map(|names| names.split(',').map(|name| name.trim().to_owned()).collect()).collect();
    let mut new_files: Vec<OutputFile> = Vec::new();
    let authority = authority(&folder, now, &mut new_files)?;
    // Create the session secret only together with a new CA, that is, for a new ensemble. All members need the same
    // secret, and the members of an existing ensemble may have none.
    let (secret, is_new_ca) = (folder.join(SESSION_SECRET_FILE), !new_files.is_empty());
    if is_new_ca && !secret.exists() {
        new_files.push((secret.clone(), super::new_secret() + "\n", PRIVATE_MODE));
    }
    let holders =
        servers.iter().map(|names| Holder::Server(names)).chain(args.client.iter().map(|name| Holder::Client(name)));
    for holder in holders {
        let name: &str = match holder {
            Holder::Server(names) => &names[0],
            Holder::Client(name) => name,
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_:".contains(c);
        if name.is_empty() || name.starts_with('.') || !name.chars().all(is_plain) {
            return Err(format!(
                "{name:?} cannot be the name of a host or a client: use letters, digits, dots and hyphens"
            ));
        }
        let text = authority
            .issue(holder, now, args.days)
            .map_err(|error| format!("cannot create a certificate for {name}: {error}"))?;
        let path = folder.join(format!("{name}.pem"));
        if new_files.iter().any(|(known, ..)| *known == path) {
            return Err(format!("{name} is named twice, and each needs a file of its own: leave one out"));
        }
        new_files.push((path, text, PRIVATE_MODE));
    }
    let for_servers = needed_by_servers(&folder, &servers, &new_files);
    write_all(&folder, &new_files)?;
    // If run as root, give these files to the service's user, or print advice on how to make them readable.
    if let Some(advice) = give_secrets(&for_servers) {
        errln!("{advice}");
    }
    Ok(settings_text(&folder, &servers, &args.client, secret.exists().then_some(&secret)))
}

/// The new directories and files that a server reads, parents first. The keys of the CA and of clients are not among
/// them.
fn needed_by_servers(folder: &Path, servers: &[Vec<String>], new_files: &[OutputFile]) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(folder.ancestors().take_while(|it| !it.exists()).map(Path::to_owned));
    paths.reverse();
    let names = servers
        .iter()
        .map(|names| format!("{}.pem", names[0]))
        .chain(["authority.pem".into(), SESSION_SECRET_FILE.into()]);
    paths.extend(names.map(|name| folder.join(name)).filter(|path| new_files.iter().any(|(new, ..)| new == path)));
    paths
}

/// Opens the CA in `folder`, or creates a CA and adds its files to `new_files`.
fn authority(folder: &Path, now: i64, new_files: &mut Vec<OutputFile>) -> Result<Authority, String> {
    let (certificate, key) = (folder.join("authority.pem"), folder.join("authority.key"));
    let read = |file: &Path| fs::read(file).map(|bytes| saved::text(&bytes));
    match (read(&certificate), read(&key)) {
        (Ok(certificate_pem), Ok(key_pem)) => Authority::open(certificate_pem, key_pem).map_err(|error| {
            format!("{} and {} are not a valid CA certificate and key: {error}", certificate.display(), key.display())
        }),
        (Err(error), Err(other)) if is_missing(&error) && is_missing(&other) => {
            let authority = Authority::new(now).map_err(|error| format!("cannot create a CA: {error}"))?;
            new_files.push((key, authority.key.clone(), PRIVATE_MODE));
            new_files.push((certificate, authority.certificate.clone(), PUBLIC_MODE));
            Ok(authority)
        }
        (Err(error), _) => Err(format!(
            "{} cannot be read: {error}; restore the file, or choose a new directory",
            certificate.display()
        )),
        (_, Err(error)) => {
            Err(format!("{} cannot be read: {error}; restore the file, or choose a new directory", key.display()))
        }
    }
}

fn is_missing(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// Writes the files. Writes nothing if any of them exists.
fn write_all(folder: &Path, new_files: &[OutputFile]) -> Result<(), String> {
    if let Some((path, ..)) = new_files.iter().find(|(path, ..)| path.exists()) {
        return Err(format!(
            "{} already exists and is not overwritten: move it away to create a new one",
            path.display()
        ));
    }
    let write_error = |path: &Path, error: io::Error| format!("{} cannot be written: {error}", path.display());
    DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(|error| write_error(folder, error))?;
    for (path, text, mode) in new_files {
        let file = OpenOptions::new().write(true).create_new(true).mode(*mode).open(path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| write_error(path, error))?;
    }
    Ok(())
}

fn settings_text(folder: &Path, servers: &[Vec<String>], clients: &[String], secret: Option<&Path>) -> String {
    let secret = secret.map_or_else(String::new, |file| {
        format!(
            "# For a new ensemble: the same file on all members. For a running one, see `ringkeeper help sasl`.\n\
             ringkeeper.sessionSecretFile={}\n",
            file.display()
        )
    });
    let mut text = String::new();
    let folder = folder.display();
    for names in servers {
        let name = &names[0];
        write!(
            text,
            "# For TLS with clients, in zoo.cfg of {name}, which needs {name}.pem and authority.pem\n\
             secureClientPort=2281\nssl.keyStore.location={folder}/{name}.pem\nssl.trustStore.location={folder}/authority.pem\n{secret}\n"
        )
        .expect("writing to a String cannot fail");
    }
    for name in servers.iter().map(|names| &names[0]) {
        // Comment the lines out if this CA also signs clients, because a client could then impersonate a member.
        let comment_prefix = if clients.is_empty() { "" } else { "# " };
        write!(
            text,
            "# Or, for TLS between members, in zoo.cfg of {name}. Use a directory whose CA signs no client certificates.\n\
             {comment_prefix}sslQuorum=true\n{comment_prefix}ssl.quorum.keyStore.location={folder}/{name}.pem\n\
             {comment_prefix}ssl.quorum.trustStore.location={folder}/authority.pem\n\n"
        )
        .expect("writing to a String cannot fail");
    }
    let host = |names: &Vec<String>| {
        if names[0].contains(':') { format!("[{}]:2281", names[0]) } else { format!("{}:2281", names[0]) }
    };
    let hosts = if servers.is_empty() {
        "HOST:2281".to_owned()
    } else {
        servers.iter().map(host).collect::<Vec<_>>().join(",")
    };
    for name in clients {
        let (key_store, trust_store) = (format!("{folder}/{name}.pem"), format!("{folder}/authority.pem"));
        write!(
            text,
            "# Client {name}, whom ACLs know as x509:CN={name}; it needs {name}.pem and authority.pem\n\
             # Java, with Netty on its class path; connect to {hosts}\n\
             -Dzookeeper.client.secure=true -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty \
             -Dzookeeper.ssl.keyStore.location={key_store} -Dzookeeper.ssl.trustStore.location={trust_store}\n\
             # Python\n\
             KazooClient(hosts=\"{hosts}\", use_ssl=True, ca=\"{trust_store}\", certfile=\"{key_store}\", keyfile=\"{key_store}\")\n\
             # C\n\
             zookeeper_init_ssl(\"{hosts}\", \"{trust_store},{key_store},{key_store}\", watcher, 30000, NULL, NULL, 0)\n\n"
        )
        .expect("writing to a String cannot fail");
    }
    text + "# authority.key signs further certificates: run this again with other names. No server and no client needs it, so keep it elsewhere.\n"
}
