//! Authenticates SASL users on the admin port. A user sends a Kerberos ticket by HTTP Negotiate (RFC 4559), or a
//! password from the JAAS file. The user name is the same as on a client port.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine};
use ringkeeper_auth::sasl::{Mechanism, NameRules, Principals, Users};
use ringkeeper_config::Config;
use ringkeeper_state::tree::auth::sasl_ids;
use ringkeeper_sys::clock;
use ringkeeper_sys::gssapi::Acceptor;
use ringkeeper_wire::base::{Id, Throttle};
use subtle::ConstantTimeEq;

use super::{Caller, Control, Failure, aside};
use crate::{forbidden, locked};

pub(crate) struct SaslLogins {
    /// Locked while a ticket is checked, so that unauthenticated callers occupy at most one thread.
    kerberos: Option<Arc<tokio::sync::Mutex<Kerberos>>>,
    failure_log: Mutex<Throttle>,
}

struct Kerberos {
    acceptor: Acceptor,
    principals: Principals,
    rules: NameRules,
}

impl SaslLogins {
    /// Errors: the keytab cannot be used.
    pub(crate) fn open(config: &Config) -> Result<SaslLogins, String> {
        let keytab = config.auth.login.as_ref().and_then(|login| login.mechanism.keytab());
        let kerberos = keytab.map(Acceptor::open_for_http).transpose()?.map(|acceptor| Kerberos {
            principals: Principals { default_realm: acceptor.default_realm.clone(), ..config.auth.principals.clone() },
            rules: config.auth.name_rules.clone().unwrap_or_default(),
            acceptor,
        });
        Ok(SaslLogins { kerberos: kerberos.map(|it| Arc::new(it.into())), failure_log: Mutex::default() })
    }

    fn log_failure(&self, from: IpAddr, why: &str) {
        if let Some(left_out) = locked(&self.failure_log).allow(clock::mono()) {
            tracing::warn!(code = "RK4004", peer = %from, left_out, "a console login failed: {}", why.escape_debug());
        }
    }
}

impl Kerberos {
    fn user_of(&self, token: &str) -> Result<String, String> {
        let token = BASE64_STANDARD.decode(token.trim()).map_err(|_| "the Negotiate token is not base64")?;
        let accepted = self.acceptor.accept(&mut self.acceptor.context(), &token)?;
        let principal = accepted.client.ok_or("the Negotiate token has no Kerberos ticket")?;
        self.principals
            .name_by(&self.rules, &principal, &principal)
            .ok_or_else(|| format!("{principal} does not map to a user name"))
    }
}

/// The result of checking a request's ticket. It is stored in the request, because a token can be checked only once.
#[derive(Clone)]
pub struct KerberosUser(Result<String, Failure>);

impl KerberosUser {
    /// Returns `None` if the request has no ticket. A rejected ticket is an error, so the request does not continue
    /// anonymously.
    pub fn of(request: &Parts) -> Result<Option<&str>, Failure> {
        request.extensions.get::<KerberosUser>().map(|user| user.0.as_deref().map_err(Failure::clone)).transpose()
    }
}

/// Checks a request's ticket. Only routes that use an identity look at the result.
pub(crate) async fn negotiate(State(control): State<Control>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let authorization =
        head.headers.get(header::AUTHORIZATION).map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
    if let Some((scheme, token)) = authorization.as_deref().and_then(|it| it.split_once(' '))
        && scheme.eq_ignore_ascii_case("Negotiate")
        // Without Kerberos here, the header is meant for a proxy in front of this port.
        && let Some(kerberos) = control.sasl.kerberos.clone()
    {
        let (kerberos, token) = (kerberos.lock_owned().await, token.to_owned());
        let user = aside(move || kerberos.user_of(&token)).await.map_err(|why| {
            control.sasl.log_failure(Caller::of(&head).address.ip(), &why);
            Failure::new(
                StatusCode::UNAUTHORIZED,
                "the server refuses the Kerberos ticket; its log has the reason (RK4004)",
            )
        });
        head.extensions.insert(KerberosUser(user));
    }
    next.run(Request::from_parts(head, body)).await
}

impl Control {
    /// The users who may log in by DIGEST-MD5. `None` without SASL, and with Kerberos.
    pub fn sasl_users(&self) -> Option<&Users> {
        match &self.config.auth.login.as_ref()?.mechanism {
            Mechanism::DigestMd5(users) => Some(users),
            Mechanism::Kerberos(_) => None,
        }
    }

    /// The identities that `USER:PASSWORD` proves.
    pub fn check_sasl_password(&self, secret: &str, from: IpAddr) -> Result<Vec<Id>, Failure> {
        let users = self.sasl_users().ok_or_else(|| forbidden("this server has no JAAS file with passwords"))?;
        let (user, password) = secret.split_once(':').unwrap_or((secret, ""));
        if users.password(user).is_some_and(|known| known.as_bytes().ct_eq(password.as_bytes()).into()) {
            return Ok(sasl_ids(&self.auth, user));
        }
        self.sasl.log_failure(from, "wrong SASL password");
        Err(forbidden("the JAAS file has no such user with this password"))
    }
}
