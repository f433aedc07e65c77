//! Tests whether a new TLS handshake with another member would succeed, so that a bad certificate is noticed before the
//! next election. The test connects to the election port but sends no server id, so the peer keeps its existing
//! connection.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ringkeeper_auth::tls::{Context, Session, Took};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::ServerId;
use ringkeeper_zab::{Member, View};

use super::host_names::HostNames;
use super::tls::{DeadlineStream, NAMES_MAX, next_record};
use super::{host_names, resolve};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a test handshake.
#[derive(PartialEq, Eq)]
pub(crate) enum Trial {
    /// The handshake works, and the peer's certificate names its host.
    Passed,
    /// The handshake works only because host names are not verified. The text names the peer and its certificate.
    Unnamed(String),
    /// The text says which side rejects which certificate, and why.
    Rejected(String),
}

/// `None`: the peer does not answer. `is_enforced`: host names are verified by default now. Blocks.
pub(crate) fn run(context: &Context, me: ServerId, peer: &Member, is_enforced: bool) -> Option<Trial> {
    let (stream, ip) = peer.election_addresses().iter().find_map(|at| {
        let connect = |ip| Some((TcpStream::connect_timeout(&(ip, at.port).into(), CONNECT_TIMEOUT).ok()?, ip));
        resolve::system(&at.host).ok()?.into_iter().find_map(connect)
    })?;
    let (mut session, peer_certificate) = context.trial(ip)?;
    let socket = DeadlineStream { stream: &stream, until: Instant::now() + HANDSHAKE_TIMEOUT };
    let failure = open_and_close(&mut session, socket).err();
    let hosts = Vec::from_iter(peer.hosts().map(str::to_owned));
    // `Session::other` verifies that the peer's certificate names its address or one of its hosts.
    let by_settings = session.other(ip, &hosts, clock::now().wall).err();
    session.verify_host_name(host_names::SETTING);
    let (by_default, peer) = (session.other(ip, &hosts, clock::now().wall).err(), peer.id);
    let wrong_name = by_settings.or_else(|| by_default.clone().filter(|_| is_enforced));
    // `peer_certificate` holds a label of the certificate, and whether this server trusts it.
    Some(Trial::Rejected(match (peer_certificate.get(), failure, wrong_name) {
        (Some((label, false)), Some(why), _) | (Some((label, _)), _, Some(why)) => {
            format!("server {me} rejects the certificate of server {peer} ({label}): {why}")
        }
        (Some(_), Some(why), _) => {
            format!("server {peer} rejects the certificate of server {me} ({}): {why}", context.label())
        }
        (_, Some(why), _) => format!("server {me} cannot complete a TLS handshake with server {peer}: {why}"),
        (Some((label, _)), None, None) if by_default.is_some() => {
            let hosts = hosts.join(" or ");
            return Some(Trial::Unnamed(format!("the certificate of server {peer} ({label}) does not name {hosts}")));
        }
        (_, None, _) => return (session.is_open() && session.has_certificate()).then_some(Trial::Passed),
    }))
}

/// Checks that a separate certificate for calling names its host. No test handshake shows that: the other members see
/// only the served certificate in theirs, and check a caller's name after the handshake. `None`: all is well. Blocks.
pub(crate) fn own_client_name(
    context: &Context,
    me: ServerId,
    view: &View,
    host_names: Option<&HostNames>,
) -> Option<Trial> {
    let by_default = host_names.filter(|it| it.covers_callers());
    let certificate =
        context.separate_client_certificate().filter(|_| context.served.are_named || by_default.is_some())?;
    let own = view.members.get(&me).filter(|it| !it.has_wildcard())?;
    let addresses = |host: &str| resolve::system(host).unwrap_or_default();
    let own_addresses = Vec::from_iter(own.hosts().flat_map(addresses));
    // As for an incoming connection: the default accepts the name of any member, and any name of the address will do.
    let mut hosts = view.members.values().filter(|it| it.id == me || by_default.is_some()).flat_map(Member::hosts);
    if own_addresses.is_empty()
        || hosts.any(|host| certificate.names_host(host))
        || own_addresses.iter().any(|ip| certificate.names(*ip))
        || certificate.hosts.iter().take(NAMES_MAX).flat_map(|it| addresses(it)).any(|ip| own_addresses.contains(&ip))
    {
        return None;
    }
    let (label, hosts) = (context.label(), Vec::from_iter(own.hosts()).join(" or "));
    let text = format!("the certificate in ssl.quorum.client.keyStore of server {me} ({label}) does not name {hosts}");
    Some(if by_default.is_none_or(HostNames::is_enforced) { Trial::Rejected(text) } else { Trial::Unnamed(text) })
}

/// Runs the handshake and reads until the peer closes. In TLS 1.3 the peer rejects a certificate only after this side
/// has finished the handshake.
///
/// Only TLS errors are returned, because a broken connection proves nothing about certificates.
fn open_and_close(session: &mut Session, mut socket: impl Read + Write) -> Result<(), String> {
    let mut state = Ok(Took::More);
    loop {
        let mut records = Vec::new();
        match session.is_open() {
            true => session.close(&mut records),
            false => session.flush(&mut records),
        }
        // After a failed write the peer's alert can still be read.
        let _ = socket.write_all(&records);
        // Check the last record's result only now, so that this side's alert about it has been sent.
        if state? == Took::End {
            return Ok(());
        }
        let Ok(record) = next_record(&mut socket) else { return Ok(()) };
        state = session.take(&record, &mut Vec::new());
    }
}
