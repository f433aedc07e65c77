//! What TLS reads: an operator's stores, and the records of strangers. Each is refused with a reason or read, never a panic.

use std::sync::LazyLock;

use ringkeeper_auth::tls::{
    ClientAuth, Context, Facts, Kind, PeerKind, Secret, Session, Settings, StoreFile, is_name, open,
};
use rustls::crypto::ring;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use sha1::{Digest, Sha1};

use super::Target;
use super::generator::Generator;

pub(crate) const STORES: Target = Target { name: "stores", make: make_store, run: read_store };
pub(crate) const RECORDS: Target = Target { name: "records", make: make_records, run: take_records };

const FILES: [(Kind, &[u8]); 7] = [
    (Kind::Jks, include_bytes!("../../certificates/server.jks")),
    (Kind::Jks, include_bytes!("../../certificates/trust.jks")),
    (Kind::Jks, include_bytes!("../../certificates/alone.jks")),
    (Kind::Pkcs12, include_bytes!("../../certificates/server.p12")),
    (Kind::Pkcs12, include_bytes!("../../certificates/trust.p12")),
    (Kind::Pem, include_bytes!("../../certificates/sealed-old.pem")),
    (Kind::Pem, include_bytes!("../../certificates/client.pem")),
];

/// The first byte says which kind it is meant to be.
fn make_store(rng: &mut Generator) -> Vec<u8> {
    let number = rng.below(FILES.len());
    let mut bytes = FILES[number].1.to_vec();
    rng.mutate(&mut bytes, 6);
    if FILES[number].0 == Kind::Jks && bytes.len() > 20 && !rng.one_in(8) {
        // Or nothing behind the check sum would ever be read.
        bytes.truncate(bytes.len() - 20);
        let password: Vec<u8> = "secret".encode_utf16().flat_map(u16::to_be_bytes).collect();
        let hash = Sha1::new().chain_update(password).chain_update("Mighty Aphrodite").chain_update(&bytes).finalize();
        bytes.extend_from_slice(&hash);
    }
    bytes.insert(0, number as u8);
    bytes
}

fn read_store(input: &[u8]) {
    let Some((_, bytes)) = input.split_first() else { return };
    match open(bytes, "secret") {
        Ok(store) => {
            let own = store.identity.into_iter().flat_map(|identity| identity.chain);
            for facts in own.chain(store.trusted).filter_map(|certificate| Facts::of(&certificate)) {
                is_name(&facts.subject);
                facts.names([127, 0, 0, 1].into());
                facts.names_host("localhost");
            }
        }
        Err(why) => assert!(!why.is_empty()),
    }
}

static CONTEXT: LazyLock<Context> = LazyLock::new(|| {
    let file = |name: &str| StoreFile {
        location: Some(name.into()),
        password: Secret("secret".into()),
        ..StoreFile::default()
    };
    let settings = Settings {
        others: PeerKind::Members,
        key_store: file("3.p12"),
        trust_store: file("4.p12"),
        client_auth: ClientAuth::Want,
        ..Settings::default()
    };
    let read = |path: &std::path::Path| Ok(FILES[usize::from(path.to_str().unwrap().as_bytes()[0] - b'0')].1.to_vec());
    Context::open(&settings, &read).unwrap_or_else(|error| panic!("{error}"))
});

/// How a client begins.
static HELLO: LazyLock<Vec<u8>> = LazyLock::new(|| {
    #[expect(deprecated, reason = "it is the server's")]
    let provider = ring::default_provider();
    let config = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    let mut client = ClientConnection::new(config.into(), ServerName::try_from("localhost").unwrap()).unwrap();
    let mut bytes = Vec::new();
    client.write_tls(&mut bytes).unwrap();
    bytes
});

fn make_records(rng: &mut Generator) -> Vec<u8> {
    let mut bytes = HELLO.clone();
    if !rng.one_in(8) {
        rng.mutate(&mut bytes, 4);
    }
    for _ in 0..rng.below(4) {
        let kind = rng.pick(&[20_u8, 21, 22, 23, 24]);
        let length = rng.below(80);
        bytes.extend_from_slice(&[kind, 3, 3, 0, length as u8]);
        bytes.extend((0..length).map(|_| rng.below(256) as u8));
    }
    bytes
}

/// Whoever connected sends them, or a member that was dialled.
fn take_records(input: &[u8]) {
    take_all(Session::new(&CONTEXT).unwrap(), input);
    take_all(Session::dial(&CONTEXT, [127, 0, 0, 1].into()).unwrap(), input);
}

fn take_all(mut session: Session, input: &[u8]) {
    let (mut plain, mut records) = (Vec::new(), Vec::new());
    for piece in input.chunks(1 + input.len() / 3) {
        if session.take(piece, &mut plain).is_err() {
            break;
        }
        session.flush(&mut records);
    }
    session.close(&mut records);
    assert!(plain.is_empty() && !session.is_open(), "nobody has shown a key");
    assert!(records.len() < 16 << 10);
}
