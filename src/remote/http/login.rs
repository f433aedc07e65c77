//! Decides which credentials a request to an admin port carries. Every request that has any gets them from
//! [`Port::credentials`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::{ToSocketAddrs, UdpSocket};
use std::path::PathBuf;
use std::sync::Mutex;

use base64::prelude::{BASE64_STANDARD, Engine};
use ringkeeper_auth::sasl::Keytab;
use ringkeeper_sys::errln;
use ringkeeper_wire::base::PeerAddress;

use super::{Port, exchange, is_on_this_host};
use crate::answers::MemberReport;
use crate::codes::{Code, Coded};
use ringkeeper_client::{Error, Login, kerberos};

/// As whom a request is sent.
#[derive(Clone, Copy)]
pub enum Sender<'a> {
    /// Without credentials, for a port that may belong to any program.
    Anonymous,
    /// With the login of the options, and with the admin key if this user can read it.
    User(Otherwise),
    /// With this `Authorization` header, such as that of a console's user. If it must not be sent, the request is
    /// anonymous.
    OnBehalfOf(&'a str),
}

/// What to do if the port must not get the login, or does not support it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Otherwise {
    /// The request fails. This is for writes, and for reads whose result leads to a write.
    Fail,
    /// The request is sent without the login, after a warning on standard error.
    Warn,
}

/// Good for one request.
#[derive(Default)]
pub(super) struct Credentials {
    /// The header `Authorization`.
    pub login: Option<String>,
    /// The file in which the port's server keeps its [admin key](ringkeeper_sys::admin_key).
    pub key_file: Option<PathBuf>,
}

impl Port {
    pub(super) fn credentials(&self, sender: Sender<'_>) -> Result<Credentials, Error> {
        let otherwise = match sender {
            Sender::Anonymous => return Ok(Credentials::default()),
            Sender::OnBehalfOf(login) => {
                return Ok(Credentials { login: self.is_private().then(|| login.to_owned()), key_file: None });
            }
            Sender::User(otherwise) => otherwise,
        };
        let login = match self.login()? {
            Ok(login) => login,
            Err(why) if otherwise == Otherwise::Fail => return Err(Error::Login(why)),
            Err(why) => {
                warn_of_unused_login(&why);
                None
            }
        };
        Ok(Credentials { login, key_file: self.key_file()? })
    }

    /// Whether the network cannot read a request, or the user has accepted that it can.
    fn is_private(&self) -> bool {
        self.options.tls.is_some() || is_on_this_host(&self.address) || self.is_plain_by_request
    }

    /// The header `Authorization`. The inner error says why the port does not get the login.
    fn login(&self) -> Result<Result<Option<String>, String>, Error> {
        let (address, Some(login)) = (&self.address, &self.options.login) else { return Ok(Ok(None)) };
        let (method, title) = match login {
            Login::Digest(_) => ("digest", "digest"),
            Login::Sasl(_) => ("sasl", "SASL"),
            Login::Kerberos { .. } => ("kerberos", "Kerberos"),
        };
        // A server that lacks a method would ignore the login in silence.
        let member = if method == "digest" { MemberReport::default() } else { self.member()? };
        if method != "digest" && member.login.as_deref() != Some(method) {
            return Ok(Err(format!(
                "the admin port {address} cannot take a {title} login: its server is Apache ZooKeeper, or is not \
                 configured for this kind of login. Use another member, or the digest super user"
            )));
        }
        // A ticket reveals no password, and counts only once. So it needs TLS only if the user has asked for TLS.
        // Otherwise an attacker on the network could get it by pretending to be a plain port.
        let is_ticket = method == "kerberos";
        if !self.is_private() && (!is_ticket || self.is_fallback) {
            let secret = if is_ticket { "ticket" } else { "password" };
            return Ok(Err(format!(
                "the admin port {address} would get the {secret} without TLS; to send it anyway, write --admin \
                 http://{address}"
            )));
        }
        Ok(Ok(Some(match login {
            Login::Digest(user) | Login::Sasl(user) => format!("{method} {}:{}", user.pair().0, user.pair().1),
            // The server's principal contains its host name, which a loopback address does not reveal. So use the
            // principal that the port announces, or else the host of the client port.
            Login::Kerberos { keytab, service } if is_on_this_host(address) => {
                negotiate(keytab.as_ref(), service, &self.options.servers[0], member.principal.as_deref())?
            }
            Login::Kerberos { keytab, service } => negotiate(keytab.as_ref(), service, address, None)?,
        })))
    }

    /// The answer to `GET /member`. Empty if the port refuses that request.
    fn member(&self) -> Result<MemberReport, Error> {
        match exchange(self, Credentials::default(), "GET", "/member")? {
            Err(Coded { code: Code::NoSuchRoute, .. }) => Ok(MemberReport::default()),
            answer => answer.map(MemberReport::of).map_err(|it| it.error),
        }
    }

    /// Asks a port on this host where its admin key is. The answer is kept, because the file stays in its place.
    fn key_file(&self) -> Result<Option<PathBuf>, Error> {
        static FILES: Mutex<BTreeMap<PeerAddress, PathBuf>> = Mutex::new(BTreeMap::new());
        let files = || FILES.lock().expect("no holder panics");
        if let Some(file) = files().get(&self.address) {
            return Ok(Some(file.clone()));
        }
        let mut addresses = (&*self.address.host, 0).to_socket_addrs().into_iter().flatten();
        if !addresses.any(|it| UdpSocket::bind(it).is_ok()) {
            return Ok(None);
        }
        // If the port refuses this request, the real request reports why.
        let member = exchange(self, Credentials::default(), "GET", "/member")?.unwrap_or_default();
        let file = MemberReport::of(member).key_file.map(PathBuf::from);
        files().extend(file.clone().map(|file| (self.address.clone(), file)));
        Ok(file)
    }
}

/// Prints each reason once.
fn warn_of_unused_login(why: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().expect("no holder panics").insert(why.to_owned()) {
        errln!("Warning: {why}. The request is sent without the login.");
    }
}

/// Gets a Kerberos ticket, and returns it as a `Negotiate` header. `announced` is the principal that the port claims.
fn negotiate(
    keytab: Option<&Keytab>,
    service: &str,
    address: &PeerAddress,
    announced: Option<&str>,
) -> Result<String, Error> {
    // Accept the announced principal only if it has the expected service name, as in `zookeeper/HOST`. Otherwise a
    // malicious port could obtain the user's ticket for any other service.
    let has_expected_service = |it: &&str| it.split('/').next() == Some(service.trim_end_matches("/_HOST"));
    let service = announced.filter(has_expected_service).unwrap_or(service);
    let ip = (&*address.host, 0).to_socket_addrs().ok().and_then(|mut found| Some(found.next()?.ip()));
    let (_, token) = kerberos::begin(keytab, service, &address.host, ip)?;
    Ok(format!("Negotiate {}", BASE64_STANDARD.encode(token)))
}
