//! A trial handshake with another member's election port. It sends no preamble, so it disturbs no open link.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ringkeeper_auth::tls::{Context, Session, Took};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::ServerId;
use ringkeeper_zab::Member;

use super::resolve;
use super::tls::{DeadlineStream, next_record};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Who rejects which certificate, and why. `None` also if the peer does not answer. Blocks.
pub fn rejection(context: &Context, me: ServerId, peer: &Member) -> Option<String> {
    let (stream, ip) = peer.election_addresses().iter().find_map(|at| {
        let connect = |ip| Some((TcpStream::connect_timeout(&(ip, at.port).into(), CONNECT_TIMEOUT).ok()?, ip));
        resolve::system(&at.host).ok()?.into_iter().find_map(connect)
    })?;
    let (mut session, shown) = context.trial(ip)?;
    let socket = DeadlineStream { stream: &stream, until: Instant::now() + HANDSHAKE_TIMEOUT };
    let failure = open_and_close(&mut session, socket).err();
    let hosts = Vec::from_iter(peer.hosts().map(str::to_owned));
    let (wrong_name, peer) = (session.other(ip, &hosts, clock::now().wall).err(), peer.id);
    Some(match (shown.get(), failure, wrong_name) {
        (Some((label, false)), Some(why), _) | (Some((label, _)), _, Some(why)) => {
            format!("server {me} rejects the certificate of server {peer} ({label}): {why}")
        }
        (Some(_), Some(why), _) => {
            format!("server {peer} rejects the certificate of server {me} ({}): {why}", context.label())
        }
        (_, why, _) => format!("server {me} cannot complete a TLS handshake with server {peer}: {}", why?),
    })
}

/// Reads until the peer closes: in TLS 1.3 its verdict comes after this side has finished the handshake.
///
/// Errors: those of TLS. A broken connection says nothing about certificates.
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
        if state? == Took::End {
            return Ok(());
        }
        let Ok(record) = next_record(&mut socket) else { return Ok(()) };
        state = session.take(&record, &mut Vec::new());
    }
}
