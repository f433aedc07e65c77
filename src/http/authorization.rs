//! Finds out who sends an HTTP request, and what a client with the same identities could do.

use std::net::IpAddr;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use ringkeeper_auth::tls::{ClientAuth, Side};
use ringkeeper_state::mail::{Audited, Outcome, SurveyKind};
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_state::tree::auth::{digest_ids, sasl_ids, x509_ids};
use ringkeeper_wire::base::Id;

use super::access::CallerAccess;
use super::origin::{self, FORWARDED_FOR};
use super::sasl::KerberosUser;
use super::{Caller, Control, Failure};

/// Refuses an unknown `Host` on a loopback port, to prevent DNS rebinding.
pub(crate) async fn check_host(State(control): State<Control>, request: Request, next: Next) -> Response {
    let config = &control.config;
    let Some(host) = origin::host(request.headers()) else { return next.run(request).await };
    let members =
        config.ensemble.iter().flat_map(|it| it.members.values()).flat_map(|it| &it.addresses).map(|at| &*at.host);
    let mut members = members.chain(config.console.members.values().map(|at| &*at.host));
    if origin::is_allowed_host(&host, &config.console) || members.any(|name| name.eq_ignore_ascii_case(&host)) {
        return next.run(request).await;
    }
    let why = format!("this port is not known as {host}: add the name to ringkeeper.consoleHosts");
    Failure::new(StatusCode::FORBIDDEN, why).into_response()
}

impl Control {
    /// Fails if the client ports would reject this caller, so that HTTP cannot bypass a required login or certificate.
    pub async fn require_client_login(&self, access: &CallerAccess) -> Result<(), Failure> {
        let ids = access.ids.clone();
        let needs_certificate =
            self.config.client.secure.tls.client_auth == ClientAuth::Need && !self.has_plain_port().await?;
        let why = if needs_certificate && !ids.iter().any(|id| id.scheme == "x509" || id.scheme == SUPER) {
            "clients of this server need a certificate: present one, or log in as the super user".to_owned()
        } else if !self.machines.shard(move |shard, _, _| shard.settings().admits(&ids)).await? {
            format!("this server enforces a login by {}", self.config.auth.enforce_auth_schemes.join(" or "))
        } else if !access.has_checked_login(&self.config.auth.enforce_auth_schemes) {
            "this server enforces a login, and its access file does not list this user".to_owned()
        } else {
            return Ok(());
        };
        Err(Failure::new(StatusCode::FORBIDDEN, why))
    }

    /// Whether the plaintext client port is open now. A reconfig may have opened or closed it since the start.
    pub async fn has_plain_port(&self) -> Result<bool, Failure> {
        if !self.config.quorum.reconfig_enabled {
            return Ok(self.config.client.client_addr.is_some());
        }
        let [plain, _] = self.machines.survey(SurveyKind::Host).await?.replica.host.client_ports();
        Ok(plain.is_some())
    }

    /// Whether the admin port verifies certificates with the same trust store and revocation lists as the client port.
    /// If it does not, a caller's certificate must not give access to znodes, because the client port might reject it.
    pub fn shares_client_trust_store(&self) -> bool {
        let (clients, members) = (&self.config.client.secure.tls, &self.config.quorum.secure.tls);
        let admin = self.config.http.admin.as_ref().and_then(|port| port.tls.as_ref()).unwrap_or(members);
        clients.trust_store_of(Side::Server).0.location == admin.trust_store_of(Side::Server).0.location
            && clients.revoked == admin.revoked
    }

    /// The access rules for the identities that the caller would have at a client port.
    pub(crate) async fn access_of_request(&self, request: &Parts) -> Result<CallerAccess, Failure> {
        let (mut ids, address) = (self.identify(request).unwrap_or_default(), self.address_of(request));
        let certificate = Caller::of(request).certificate.as_ref().filter(|_| self.shares_client_trust_store());
        ids.retain(|id| id.scheme != "x509");
        ids.extend(certificate.into_iter().flat_map(|name| x509_ids(&self.auth, name)));
        ids.extend(address.map(|address| Id::new("ip", &address.to_string())));
        Ok(self.access_of(ids, address).await?)
    }

    /// The access with which the caller sees paths. Fails if the client port would not admit the caller.
    pub(crate) async fn require_data_access(&self, request: &Parts) -> Result<CallerAccess, Failure> {
        if let Some(access) = self.unrestricted_access(request) {
            return Ok(access);
        }
        let access = self.access_of_request(request).await?;
        let with_hint =
            |why: Failure| Failure::new(why.status, format!("{} (Authorization: digest super:PASSWORD)", why.error));
        self.require_client_login(&access)
            .await
            .map_err(|why| if why.status == StatusCode::FORBIDDEN { with_hint(why) } else { why })?;
        access.check_password()?;
        Ok(access)
    }

    /// Writes a line into the audit log, if there is one.
    pub async fn audit(&self, request: &Parts, operation: &'static str, outcome: Outcome) {
        let mut ids = self.identify(request).unwrap_or_default();
        // Log the caller's address exactly once, whichever scheme it has used.
        ids.retain(|id| id.scheme != "ip");
        ids.extend(self.address_of(request).map(|address| Id::new("ip", &address.to_string())));
        let line = Audited::Command { operation, ids: ids.into(), outcome };
        if self.config.audit.is_on {
            let _ = self.machines.replica(move |_, _, out| out.audit.push(line)).await;
        }
    }

    /// The identities that the header `Authorization` proves: `digest USER:PASSWORD`, `sasl USER:PASSWORD`,
    /// `Negotiate TOKEN`, `x509` or `ip`.
    pub fn identify(&self, request: &Parts) -> Result<Vec<Id>, Failure> {
        let Some(authorization) = request.headers.get(header::AUTHORIZATION) else {
            return Err(Failure::new(StatusCode::UNAUTHORIZED, "Auth info is missing for the command"));
        };
        let caller = Caller::of(request);
        let by_certificate = || caller.certificate.as_ref().map(|name| x509_ids(&self.auth, name));
        let by_address = || self.address_of(request).map(|address| vec![Id::new("ip", &address.to_string())]);
        // As at a client port, a SASL user also keeps the identities of its certificate and address.
        let with_connection =
            |ids| [ids, by_certificate().unwrap_or_default(), by_address().unwrap_or_default()].concat();
        if let Some(user) = KerberosUser::of(request)? {
            return Ok(with_connection(sasl_ids(&self.auth, user)));
        }
        let ids = match String::from_utf8_lossy(authorization.as_bytes()).splitn(2, ' ').collect::<Vec<_>>()[..] {
            // Unlike in ZooKeeper, a password may have blanks.
            ["digest", secret] if secret.split(':').next().is_some_and(|user| !user.contains(' ')) => {
                digest_ids(&self.auth, secret.as_bytes())
            }
            ["sasl", secret] => self.check_sasl_password(secret, caller.address.ip()).ok().map(with_connection),
            ["x509"] | ["x509", _] => by_certificate(),
            ["ip"] | ["ip", _] => by_address(),
            _ => None,
        };
        ids.ok_or_else(|| Failure::new(StatusCode::UNAUTHORIZED, "Not authenticated"))
    }

    /// The caller's address. Only the last entry of a trusted `X-Forwarded-For` is used, because the caller can forge
    /// the rest.
    pub fn address_of(&self, request: &Parts) -> Option<IpAddr> {
        match request
            .headers
            .get_all(FORWARDED_FOR)
            .iter()
            .next_back()
            .filter(|_| self.config.http.trusts_forwarded_for)
        {
            Some(list) => list.to_str().ok()?.rsplit(',').next()?.trim().parse().ok(),
            None => Some(Caller::of(request).address.ip()),
        }
    }
}
