//! The client's ("caller's") side of a Kerberos login: gets tickets from the KDC and presents them to a server.

use std::iter::{once, once_with};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use ringkeeper_auth::sasl::Keytab;

use super::hosts::service_as_in_java;
use super::library::{Calls, Context, Credential, Initiated, Usage};
use super::memory_file::MemoryFile;
use super::{PLAIN, default_realm, keys};

/// A KDC may lock an account after a few logins with a wrong key. So the same keys are not tried again for this long.
const REJECTED_KEYS_PAUSE: Duration = Duration::from_secs(15 * 60);

struct RejectedKeys {
    keys: Vec<u8>,
    at: Instant,
    error: String,
}

/// A user who has logged in at the KDC.
struct Initiator {
    credential: Credential,
    /// This copy of the keytab must stay open, because the credential refers to it by its path.
    _keys: Option<MemoryFile>,
}

impl Initiator {
    /// With a keytab, the tickets stay in the memory of this process. Without one, they are those of `kinit`.
    fn log_in(keytab: Option<&Keytab>) -> Result<Initiator, String> {
        match keytab {
            Some(keytab) => Initiator::with_keytab(keytab, &format!("MEMORY:ringkeeper {keytab:?}")),
            None => Ok(Initiator { credential: Credential::acquire(None, Usage::Call, &[])?, _keys: None }),
        }
    }

    fn with_keytab(keytab: &Keytab, cache: &str) -> Result<Initiator, String> {
        let keys = keys::read(keytab, &default_realm()?).map_err(|why| format!("{}: {why}", keytab.file.display()))?;
        // The lock is held during the login, so that several threads do not each try a wrong key.
        static REJECTED: Mutex<Option<RejectedKeys>> = Mutex::new(None);
        let mut rejected = REJECTED.lock().expect("no holder panics");
        if let Some(same) = rejected.as_ref().filter(|it| it.keys == keys && it.at.elapsed() < REJECTED_KEYS_PAUSE) {
            return Err(same.error.clone());
        }
        let file = MemoryFile::with(&keys)?;
        let store = [(c"client_keytab", &*file.path()), (c"ccache", cache)];
        let credential =
            Credential::acquire(keytab.principal.as_deref(), Usage::Call, &store).inspect_err(|error| {
                if error.is_key_rejected {
                    *rejected = Some(RejectedKeys { keys, at: Instant::now(), error: error.text.clone() });
                }
            })?;
        Ok(Initiator { credential, _keys: Some(file) })
    }

    /// Starts a login to the first of `services` that the KDC knows, and also returns that principal. Each name is
    /// tried as written and in Java's canonical form. If all fail, the first error is returned.
    fn call(&self, services: impl Iterator<Item = String>) -> Result<(String, Initiated), String> {
        let spellings =
            |service: String| once(service.clone()).chain(once_with(move || service_as_in_java(&service)).flatten());
        let (mut tried, mut error) = (Vec::new(), None);
        for service in services.flat_map(spellings) {
            if tried.contains(&service) {
                continue;
            }
            match self.credential.initiate(&service) {
                Ok(initiated) => return Ok((service, initiated)),
                Err(why) => error = error.or(Some(why)),
            }
            tried.push(service);
        }
        Err(error.unwrap_or_default())
    }
}

/// Logs in with the keytab, or else looks at the tickets of `kinit`. Errors: why there is no valid ticket.
pub fn logged_in_principal(keytab: Option<&Keytab>) -> Result<String, String> {
    Initiator::log_in(keytab)?.credential.principal()
}

/// Errors: the ticket cache belongs to another principal than `wanted`, which may lack its realm.
pub fn check_cache_owner(owner: &str, wanted: &str) -> Result<(), String> {
    let wanted = if wanted.contains('@') { wanted.to_owned() } else { format!("{wanted}@{}", default_realm()?) };
    owner
        .eq_ignore_ascii_case(&wanted)
        .then_some(())
        .ok_or_else(|| format!("the ticket cache belongs to {owner}, not to {wanted}"))
}

/// The caller's side of a login, between its two tokens.
pub struct KerberosCall(Context);

impl KerberosCall {
    /// Starts a login, and also returns the first token, which contains the ticket. May block on the KDC.
    pub fn begin(keytab: Option<&Keytab>, service: &str) -> Result<(KerberosCall, Vec<u8>), String> {
        KerberosCall::begin_or(keytab, service, || None)
    }

    /// As [`KerberosCall::begin`]. If there is no ticket for `service`, it tries the `other` name of that service.
    pub fn begin_or(
        keytab: Option<&Keytab>,
        service: &str,
        other: impl FnOnce() -> Option<String>,
    ) -> Result<(KerberosCall, Vec<u8>), String> {
        let services = once(service.to_owned()).chain(once_with(other).flatten());
        let initiated = Initiator::log_in(keytab).and_then(|initiator| initiator.call(services));
        let (_, initiated) = initiated.map_err(|why| format!("there is no ticket for {service}: {why}"))?;
        Ok((KerberosCall(initiated.context), initiated.token))
    }

    /// Checks the server's offer, and returns the token that accepts it.
    pub fn answer(self, offer: &[u8]) -> Result<Vec<u8>, String> {
        if offer.is_empty() {
            return Err("the server did not accept the Kerberos login; it may have no SASL configured".to_owned());
        }
        // RFC 4752: the first byte has a bit for each offered security layer. `PLAIN` chooses "no protection".
        match self.0.unwrap(offer)?[..] {
            [offered_layers, _, _, _] if offered_layers & PLAIN[0] != 0 => self.0.wrap(&PLAIN),
            _ => Err("the server requires SASL integrity or encryption, which ringkeeper does not support".to_owned()),
        }
    }
}

/// The name of a ticket cache in memory. Dropping this destroys the cache.
struct MemoryCache(String);

impl Drop for MemoryCache {
    fn drop(&mut self) {
        if let Ok(calls) = Calls::get() {
            calls.destroy_cache(&self.0);
        }
    }
}

/// A ticket for one service. It can be used without the KDC until it expires.
pub struct ServiceTicket {
    initiator: Initiator,
    service: String,
    expires: SystemTime,
    _cache: MemoryCache,
}

impl ServiceTicket {
    /// Waits for the KDC. It always logs in anew, because a ticket cannot outlive the login that it came from.
    pub fn fetch(keytab: &Keytab, service: &str) -> Result<ServiceTicket, String> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let cache = MemoryCache(format!("MEMORY:ringkeeper-{}", COUNT.fetch_add(1, Ordering::Relaxed)));
        let initiator = Initiator::with_keytab(keytab, &cache.0)?;
        let (service, initiated) = initiator.call(once(service.to_owned()))?;
        // Expire a second early. The library counts whole seconds, and contacts the KDC for an expired ticket.
        let expires = SystemTime::now() + Duration::from_secs(initiated.valid_seconds.saturating_sub(1).into());
        Ok(ServiceTicket { initiator, service, expires, _cache: cache })
    }

    pub fn remaining(&self) -> Duration {
        self.expires.duration_since(SystemTime::now()).unwrap_or_default()
    }

    /// Starts a login with this ticket, and also returns the first token. It never waits for the KDC, because the
    /// library refreshes such a credential only when it is acquired, in `fetch`.
    pub fn call(&self) -> Result<(KerberosCall, Vec<u8>), String> {
        if self.remaining().is_zero() {
            return Err(format!("the ticket for {} has expired", self.service));
        }
        let initiated = self.initiator.credential.initiate(&self.service)?;
        Ok((KerberosCall(initiated.context), initiated.token))
    }
}
