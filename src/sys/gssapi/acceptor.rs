//! The server's side of a Kerberos login: verifies clients' tickets with the keys in a keytab.

use std::env;
use std::sync::{Arc, LazyLock, Mutex};

use ringkeeper_auth::sasl::Keytab;
use rustix::fs::{Access, access};

use super::config_copy::config_sets;
use super::keys;
use super::library::{Accepted, Calls, Context, Credential, Usage};
use super::memory_file::MemoryFile;

/// Checks tickets with this server's keys. A keytab that is replaced counts from the next login on.
pub struct Acceptor {
    calls: &'static Calls,
    keytab: Keytab,
    usage: Usage,
    loaded: Mutex<Option<Arc<LoadedKeys>>>,
    pub default_realm: String,
}

struct LoadedKeys {
    credential: Credential,
    bytes: Vec<u8>,
    /// The credential reads this copy of `bytes` at each login.
    _file: MemoryFile,
}

impl Acceptor {
    /// Does not ask the KDC. Errors: what is missing or wrong, and what to do.
    pub fn open(keytab: &Keytab) -> Result<Acceptor, String> {
        Acceptor::open_for(keytab, Usage::Accept)
    }

    /// As [`Acceptor::open`], for the tokens of HTTP Negotiate.
    pub fn open_for_http(keytab: &Keytab) -> Result<Acceptor, String> {
        Acceptor::open_for(keytab, Usage::AcceptHttp)
    }

    fn open_for(keytab: &Keytab, usage: Usage) -> Result<Acceptor, String> {
        let (calls, default_realm) = (Calls::get()?, super::default_realm()?);
        let acceptor = Acceptor { calls, keytab: keytab.clone(), usage, loaded: Mutex::default(), default_realm };
        acceptor.keys()?;
        Ok(acceptor)
    }

    fn keys(&self) -> Result<Arc<LoadedKeys>, String> {
        self.load_keys().map_err(|why| {
            let (who, file) = (self.keytab.principal.as_deref().unwrap_or("any principal"), self.keytab.file.display());
            format!("no key for {who} can be loaded from {file}: {why}; klist -k lists what is in it")
        })
    }

    fn load_keys(&self) -> Result<Arc<LoadedKeys>, String> {
        let bytes = keys::read(&self.keytab, &self.default_realm)?;
        let mut loaded = self.loaded.lock().expect("no holder panics");
        if let Some(same) = loaded.as_ref().filter(|it| it.bytes == bytes) {
            return Ok(same.clone());
        }
        let file = MemoryFile::with(&bytes)?;
        let (path, replay_cache) = (file.path(), replay_cache()?);
        let mut store = vec![(c"keytab", &*path)];
        store.extend(replay_cache.as_deref().map(|name| (c"rcache", name)));
        let credential = Credential::acquire(None, self.usage, &store)?;
        Ok(loaded.insert(Arc::new(LoadedKeys { credential, bytes, _file: file })).clone())
    }

    /// The context for a caller's first token.
    pub fn context(&self) -> Context {
        Context::new(self.calls)
    }

    /// Takes a caller's token. It may read files.
    pub fn accept(&self, context: &mut Context, token: &[u8]) -> Result<Accepted, String> {
        self.keys()?.credential.accept(context, token)
    }
}

/// The name of the replay cache, or `None` if the operator has configured one. By default the cache is in memory, as in
/// Java. The library's own default is a file in `/var/tmp`, and a login fails if that disk is full.
fn replay_cache() -> Result<Option<String>, String> {
    static IN_MEMORY: LazyLock<Result<Option<MemoryFile>, String>> = LazyLock::new(|| {
        let is_configured = ["KRB5RCACHENAME", "KRB5RCACHETYPE"].iter().any(|name| env::var_os(name).is_some())
            || env::var_os("KRB5RCACHEDIR").is_some_and(|directory| access(directory, Access::WRITE_OK).is_ok())
            || config_sets("default_rcache_name");
        (!is_configured).then(|| MemoryFile::with(&[])).transpose()
    });
    Ok(IN_MEMORY.as_ref()?.as_ref().map(|file| format!("file2:{}", file.path())))
}
