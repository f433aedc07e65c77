//! Stores as openssl and keytool make them (`tests/certificates/make.sh`), and handshakes without a network.

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use ringkeeper_wire::base::WallMs;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::*;

mod separate_stores;

macro_rules! files {
    ($($name:literal),*) => {
        &[$(($name, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/certificates/", $name)))),*]
    };
}

const FILES: &[(&str, &[u8])] = files!(
    "server.pem",
    "server.jks",
    "server.p12",
    "sealed.pem",
    "sealed-old.pem",
    "authority.pem",
    "trust.jks",
    "trust.p12",
    "client.pem",
    "alone.pem",
    "old.pem",
    "rsa.pem",
    "expired.pem",
    "stranger.pem",
    "forged.pem",
    "revoked.pem",
    "revoked.crl"
);

fn bytes(name: &str) -> &'static [u8] {
    FILES.iter().find(|(known, _)| *known == name).unwrap_or_else(|| panic!("no {name}")).1
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    match path.to_str() {
        Some("password") => Ok(b"secret\n".to_vec()),
        Some("missing.pem") => Err(io::ErrorKind::NotFound.into()),
        name => Ok(bytes(name.unwrap()).to_vec()),
    }
}

fn file(name: &str) -> StoreFile {
    StoreFile { location: Some(name.into()), password: Secret("secret".to_owned()), ..StoreFile::default() }
}

fn settings() -> Settings {
    Settings { key_store: file("server.jks"), trust_store: file("trust.p12"), ..Settings::default() }
}

fn refusal(settings: &Settings) -> String {
    Context::open(settings, &read).err().expect("it is refused")
}

#[test]
fn every_kind_of_store_holds_the_same() {
    let own = |name: &str| {
        let identity = open(bytes(name), "secret").unwrap_or_else(|error| panic!("{name}: {error}")).identity.unwrap();
        assert!(matches!(identity.key, PrivateKeyDer::Pkcs8(_)), "{name}");
        identity.chain
    };
    let chain = own("server.pem");
    assert_eq!(chain.len(), 1);
    for name in ["server.jks", "server.p12", "sealed.pem", "sealed-old.pem"] {
        assert_eq!(own(name), chain, "{name}");
    }
    let trusted = |name: &str| {
        let mut found = open(bytes(name), "secret").unwrap().trusted;
        found.sort_by_key(|certificate| certificate.to_vec());
        found
    };
    assert_eq!(trusted("trust.jks"), trusted("trust.p12"));
    assert_eq!(trusted("trust.jks").len(), 2);
    assert_eq!(trusted("authority.pem").len(), 1);
}

#[test]
fn a_store_that_cannot_be_read_says_why() {
    for name in ["server.jks", "server.p12", "sealed.pem"] {
        let error = open(bytes(name), "wrong").err().unwrap();
        assert_eq!(error, "does not open with this password, or is damaged", "{name}");
        assert!(open(&bytes(name)[..bytes(name).len() / 2], "secret").is_err() || name.ends_with(".pem"), "{name}");
    }
    for (change, expected) in [
        (Settings { key_store: StoreFile::default(), ..settings() }, "ssl.keyStore.location is not set"),
        (Settings { key_store: file("missing.pem"), ..settings() }, "missing.pem cannot be read"),
        (Settings { key_store: file("authority.pem"), ..settings() }, "authority.pem has no private key"),
        (Settings { key_store: file("revoked.crl"), ..settings() }, "revoked.crl has no private key"),
        (Settings { trust_store: StoreFile::default(), ..settings() }, "ssl.trustStore.location is not set"),
        (Settings { trust_store: file("server.p12"), ..settings() }, "server.p12 has no trusted certificate"),
        (
            Settings { revoked: Some("server.pem".into()), ..settings() },
            "server.pem has no list of revoked certificates",
        ),
    ] {
        let error = refusal(&change);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_password_may_be_in_a_file() {
    let from_file =
        StoreFile { password: Secret("wrong".into()), password_path: Some("password".into()), ..file("server.jks") };
    let settings = Settings { key_store: from_file, ..settings() };
    let served = Context::open(&settings, &read).unwrap_or_else(|error| panic!("{error}")).served;
    assert_eq!(served.certificate.subject, "CN=server,O=Tests");
    assert_eq!(served.certificate.hosts, ["localhost", "127.0.0.1", "::1"]);
    assert_eq!(served.trusted.len(), 2);
    let lines = served.lines(served.certificate.valid.0 + 1);
    assert!(
        lines[0].0 && lines[0].1.contains("CN=server,O=Tests for localhost, 127.0.0.1, ::1, valid until Nov 23"),
        "{lines:?}"
    );
    assert!(!served.lines(served.certificate.valid.1)[0].0);
    assert!(!format!("{settings:?}").contains("wrong"));
}

/// A client with the key and certificate of a file, or with none.
fn client(name: Option<&str>, protocol: Protocol) -> ClientConnection {
    #[expect(deprecated, reason = "as the server's")]
    let provider = Arc::new(ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(bytes("authority.pem")).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[protocol.version()])
        .unwrap()
        .with_root_certificates(roots);
    let config = match name {
        None => builder.with_no_client_auth(),
        Some(name) => {
            let chain: Vec<_> = CertificateDer::pem_slice_iter(bytes(name)).collect::<Result<_, _>>().unwrap();
            let key = context::with_public_key(PrivateKeyDer::from_pem_slice(bytes(name)).unwrap(), &chain[0]);
            let key = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).unwrap());
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
        }
    };
    ClientConnection::new(Arc::new(config), ServerName::try_from("localhost").unwrap()).unwrap()
}

/// Carries records to and fro until neither side has any. Errors: the server's.
fn exchange_records(
    client: &mut ClientConnection,
    server: &mut Session,
    received: &mut Vec<u8>,
) -> Result<Took, String> {
    loop {
        let (mut there, mut back) = (Vec::new(), Vec::new());
        while client.wants_write() {
            client.write_tls(&mut there).unwrap();
        }
        let took = server.take(&there, received);
        server.flush(&mut back);
        let mut rest = &back[..];
        while !rest.is_empty() {
            client.read_tls(&mut rest).unwrap();
            // The alert for a refused client comes with the server's error.
            let told = client.process_new_packets();
            assert!(took.is_err() || told.is_ok(), "{told:?}");
        }
        if took != Ok(Took::More) || (there.is_empty() && back.is_empty()) {
            return took;
        }
    }
}

/// The certificates are good for a hundred years.
const IN_2033: WallMs = WallMs(2_000_000_000_000);

fn handshake(settings: &Settings, name: Option<&str>, protocol: Protocol) -> Result<Option<String>, String> {
    let mut server = Session::new(&Context::open(settings, &read).unwrap_or_else(|error| panic!("{error}"))).unwrap();
    exchange_records(&mut client(name, protocol), &mut server, &mut Vec::new())?;
    assert!(server.is_open());
    server.other("127.0.0.1".parse::<IpAddr>().unwrap(), &[], IN_2033)
}

#[test]
fn clients_are_known_by_their_certificates() {
    let both = Settings { protocols: vec![Protocol::Tls12, Protocol::Tls13], ..settings() };
    let want = Settings { client_auth: ClientAuth::Want, ..both.clone() };
    let none = Settings { client_auth: ClientAuth::None, trust_store: StoreFile::default(), ..both.clone() };
    let listed = Settings { revoked: Some("revoked.crl".into()), ..both.clone() };
    let address = Settings { callers_are_named: true, ..both.clone() };
    for protocol in [Protocol::Tls12, Protocol::Tls13] {
        for (settings, name, expected) in [
            (&both, Some("client.pem"), Ok(Some("CN=client,O=Tests\\, Inc.,C=DE"))),
            (&both, Some("rsa.pem"), Ok(Some("CN=rsa,O=Tests"))),
            (&both, Some("old.pem"), Ok(Some("CN=old,O=Tests"))),
            (&both, Some("alone.pem"), Ok(Some("CN=alone"))),
            (&both, Some("revoked.pem"), Ok(Some("CN=revoked,O=Tests"))),
            (&both, Some("expired.pem"), Err("has expired")),
            (&both, Some("stranger.pem"), Err("not signed by a trusted CA")),
            (&both, Some("forged.pem"), Err("not signed by a trusted CA")),
            (&both, None, Err("shows no certificate")),
            (&want, None, Ok(None)),
            (&want, Some("client.pem"), Ok(Some("CN=client,O=Tests\\, Inc.,C=DE"))),
            (&want, Some("stranger.pem"), Err("not signed by a trusted CA")),
            (&none, Some("stranger.pem"), Ok(None)),
            (&listed, Some("client.pem"), Ok(Some("CN=client,O=Tests\\, Inc.,C=DE"))),
            (&listed, Some("revoked.pem"), Err("is revoked")),
            (&address, Some("client.pem"), Err("does not name 127.0.0.1 (ssl.clientHostnameVerification)")),
        ] {
            match (handshake(settings, name, protocol), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found.as_deref(), expected, "{name:?}"),
                (Err(found), Err(expected)) => {
                    assert!(found.to_lowercase().contains(&expected.to_lowercase()), "{name:?}: {found}")
                }
                (found, expected) => panic!("{protocol:?} {name:?}: {found:?} instead of {expected:?}"),
            }
        }
    }
}

#[test]
fn only_enabled_protocols_are_spoken() {
    assert!(handshake(&settings(), Some("client.pem"), Protocol::Tls12).is_ok());
    let new = Settings { protocols: vec![Protocol::Tls13], ..settings() };
    assert!(handshake(&new, Some("client.pem"), Protocol::Tls12).is_err());
    let old = Settings { protocols: vec![Protocol::Tls12], suites: vec![Suite::ALL[2]], ..settings() };
    assert!(handshake(&old, Some("client.pem"), Protocol::Tls12).is_ok());
    assert!(handshake(&old, Some("client.pem"), Protocol::Tls13).is_err());
}

#[test]
fn bytes_go_both_ways_and_the_end_is_received() {
    let context = Context::open(&settings(), &read).unwrap_or_else(|error| panic!("{error}"));
    let (mut server, mut client, mut received) =
        (Session::new(&context).unwrap(), client(Some("client.pem"), Protocol::Tls13), Vec::new());
    exchange_records(&mut client, &mut server, &mut received).unwrap();
    let long: Vec<u8> = (0..100_000_u32).map(|number| number as u8).collect();
    client.set_buffer_limit(None);
    client.writer().write_all(&long).unwrap();
    exchange_records(&mut client, &mut server, &mut received).unwrap();
    assert_eq!(received, long);
    let mut records = Vec::new();
    server.put(&long, &mut records);
    let (mut rest, mut found) = (&records[..], Vec::new());
    while !rest.is_empty() {
        client.read_tls(&mut rest).unwrap();
        let count = client.process_new_packets().unwrap().plaintext_bytes_to_read();
        let from = found.len();
        found.resize(from + count, 0);
        client.reader().read_exact(&mut found[from..]).unwrap();
    }
    assert_eq!(found, long);
    client.send_close_notify();
    assert_eq!(exchange_records(&mut client, &mut server, &mut received), Ok(Took::End));
}

/// A reply may be on its way to a client that breaks a rule.
#[test]
fn nothing_is_sent_after_a_protocol_error() {
    let context = Context::open(&settings(), &read).unwrap_or_else(|error| panic!("{error}"));
    let (mut server, mut client) = (Session::new(&context).unwrap(), client(Some("client.pem"), Protocol::Tls13));
    exchange_records(&mut client, &mut server, &mut Vec::new()).unwrap();
    assert!(server.put(b"reply", &mut Vec::new()));
    assert!(server.take(b"\x17\x03\x03\x00\x01x", &mut Vec::new()).is_err());
    assert!(!server.put(b"reply", &mut Vec::new()));
    server.close(&mut Vec::new());
}

/// One member dials another. Each side's result is the other's name, or the reason for a refusal.
fn connect_members(dials: &Settings, accepts: &Settings, host: &str) -> [Result<Option<String>, String>; 2] {
    let (address, hosts) = ("10.0.0.7".parse::<IpAddr>().unwrap(), [host.to_owned()]);
    let open = |settings: &Settings| {
        let settings = Settings { others: PeerKind::Members, ..settings.clone() };
        Context::open(&settings, &read).unwrap_or_else(|error| panic!("{error}"))
    };
    let mut dialler = Session::dial(&open(dials), address).unwrap();
    let mut other = Session::new(&open(accepts)).unwrap();
    let (mut there, mut back) = (Vec::new(), Vec::new());
    while !(dialler.is_open() && other.is_open()) {
        dialler.flush(&mut there);
        let received = other.take(&std::mem::take(&mut there), &mut Vec::new());
        other.flush(&mut back);
        let said = dialler.take(&std::mem::take(&mut back), &mut Vec::new());
        if received.is_err() || said.is_err() {
            return [said.map(|_| None), received.map(|_| None)];
        }
    }
    [dialler.other(address, &hosts, IN_2033), other.other(address, &hosts, IN_2033)]
}

#[test]
fn members_verify_each_other_in_both_directions() {
    let with = |name: &str| Settings { key_store: file(name), ..settings() };
    let (good, plain) = (with("server.p12"), with("rsa.pem"));
    let strict = Settings { dialled_are_named: true, callers_are_named: true, ..good.clone() };
    let server = || Ok(Some("CN=server,O=Tests".to_owned()));
    assert_eq!(connect_members(&good, &good, "elsewhere"), [server(), server()]);
    assert_eq!(
        connect_members(&strict, &strict, "localhost"),
        [server(), server()],
        "a host may be named instead of its address"
    );
    let [found, received] = connect_members(&strict, &good, "elsewhere");
    assert_eq!(
        found.unwrap_err(),
        "its certificate (CN=server,O=Tests) does not name 10.0.0.7 or elsewhere (ssl.quorum.hostnameVerification)"
    );
    assert_eq!(received, server());
    assert!(
        connect_members(&good, &strict, "elsewhere")[1]
            .as_ref()
            .unwrap_err()
            .contains("(ssl.quorum.clientHostnameVerification)")
    );
    let none = Settings { client_auth: ClientAuth::None, ..good.clone() };
    assert_eq!(connect_members(&plain, &none, "elsewhere"), [server(), Ok(None)]);
    for (name, reason) in [("stranger.pem", "not signed by a trusted CA"), ("expired.pem", "has expired")] {
        assert!(connect_members(&good, &with(name), "localhost")[0].is_err(), "{name}");
        let [_, received] = connect_members(&with(name), &good, "localhost");
        assert!(received.as_ref().unwrap_err().contains(reason), "{received:?}");
    }
    let listed = Settings { revoked: Some("revoked.crl".into()), ..good.clone() };
    assert!(
        connect_members(&with("revoked.pem"), &listed, "localhost")[1].as_ref().unwrap_err().contains("is revoked")
    );
    assert_eq!(connect_members(&good, &listed, "localhost"), [server(), server()]);
}

#[test]
fn members_need_to_know_whom_to_trust() {
    let members = |settings: Settings| Settings { others: PeerKind::Members, ..settings };
    let none = members(Settings { client_auth: ClientAuth::None, trust_store: StoreFile::default(), ..settings() });
    assert!(refusal(&none).contains("ssl.quorum.trustStore.location is not set, so no member's certificate"));
    let none = members(Settings { key_store: StoreFile::default(), ..settings() });
    assert!(refusal(&none).contains("ssl.quorum.keyStore.location is not set"));
    let served = Context::open(&members(settings()), &read).unwrap_or_else(|error| panic!("{error}")).served;
    let lines = served.lines(served.certificate.valid.0 + 1);
    assert!(
        lines[0].1.starts_with("TLS between members shows the certificate of CN=server,O=Tests for localhost"),
        "{lines:?}"
    );
    assert!(
        lines[1].1.starts_with("TLS: members must show a certificate that is trusted; the trust store has: "),
        "{lines:?}"
    );
}
