//! The command-line options for TLS, and the loading of the key store and the trust store.

use std::path::{Path, PathBuf};

use ringkeeper_auth::tls::{self, Client, Store};
use ringkeeper_wire::base::saved;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "TLS")]
pub struct Stores {
    /// Use TLS, and trust the CA certificates in this file (PEM, JKS or PKCS12)
    #[arg(long, global = true, env = "RINGKEEPER_TRUST_STORE", value_name = "FILE")]
    trust_store: Option<PathBuf>,
    /// A file with the password of the trust store
    #[arg(
        long,
        global = true,
        env = "RINGKEEPER_TRUST_STORE_PASSWORD_FILE",
        requires = "trust_store",
        value_name = "FILE"
    )]
    trust_store_password_file: Option<PathBuf>,
    /// The client's private key and certificate (PEM, JKS or PKCS12)
    #[arg(long, global = true, env = "RINGKEEPER_KEY_STORE", requires = "trust_store", value_name = "FILE")]
    key_store: Option<PathBuf>,
    /// A file with the password of the key store
    #[arg(
        long,
        global = true,
        env = "RINGKEEPER_KEY_STORE_PASSWORD_FILE",
        requires = "key_store",
        value_name = "FILE"
    )]
    key_store_password_file: Option<PathBuf>,
    /// Skip host name verification of the server's certificate
    #[arg(long, global = true, env = "RINGKEEPER_ANY_HOST_NAME", requires = "trust_store")]
    any_host_name: bool,
    /// The result of `open`. `None`: connections are plain.
    #[arg(skip)]
    pub client: Option<Client>,
}

impl Stores {
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.trust_store, &self.trust_store_password_file, &self.key_store, &self.key_store_password_file]
            .into_iter()
            .flatten()
    }

    /// Reads the stores, if there are any. Each file is read once, so a pipe may stand for it.
    pub fn open(&mut self) -> Result<(), String> {
        let Some(path) = &self.trust_store else { return Ok(()) };
        let trusted = read_store(path, self.trust_store_password_file.as_deref())?;
        let key_store =
            self.key_store.as_ref().map(|path| read_key_store(path, self.key_store_password_file.as_deref()));
        // `Some` turns host name verification on. The text is the hint in the error for a wrong name.
        let host_name_check_hint = (!self.any_host_name).then_some("see --any-host-name");
        self.client = Some(Client::new(trusted, key_store.transpose()?, host_name_check_hint)?);
        Ok(())
    }
}

/// As on a server, `NAME.crt` may have its key in `NAME.key`.
fn read_key_store(path: &Path, password_file: Option<&Path>) -> Result<Store, String> {
    let store = read_store(path, password_file)?;
    let Some(key) = tls::key_beside(path).filter(|key| store.identity.is_none() && key.exists()) else {
        return Ok(store);
    };
    let both = format!("{}\n{}", saved::text(&read(path)?), saved::text(&read(&key)?));
    let password = password_file.map(read_password).transpose()?.unwrap_or_default();
    tls::open(both.as_bytes(), &password).map_err(|why| format!("{} {why}", key.display()))
}

fn read_store(path: &Path, password_file: Option<&Path>) -> Result<Store, String> {
    open_store(path, &password_file.map(read_password).transpose()?.unwrap_or_default())
}

/// Loads a key store or trust store. The format is detected from the content.
pub fn open_store(path: &Path, password: &str) -> Result<Store, String> {
    tls::open(&read(path)?, password).map_err(|why| format!("{} {why}", path.display()))
}

/// The text of a file without its last line end.
pub fn read_password(path: &Path) -> Result<String, String> {
    saved::value(&read(path)?).map_err(|fault| format!("{}: {fault}", path.display()))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|e| format!("cannot read {}: {e}", path.display()))
}
