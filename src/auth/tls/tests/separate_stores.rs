//! `client.keyStore` and `server.trustStore`, with two CAs and with certificates that have one extended key usage.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth as ForClients, ServerAuth as ForServers};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

use super::*;

/// The CAs `servers` and `callers`, keys with certificates from them, and lists that revoke those.
static ISSUED: LazyLock<BTreeMap<PathBuf, String>> = LazyLock::new(|| {
    let now = rustls::pki_types::UnixTime::now().as_secs() as i64;
    let (servers, callers) = (Authority::new(now).unwrap(), Authority::new(now).unwrap());
    let issuer =
        |by: &Authority| Issuer::from_ca_cert_pem(&by.certificate, KeyPair::from_pem(&by.key).unwrap()).unwrap();
    let issue = |(name, by, usage, host, year): (&str, &Authority, _, &str, i32)| {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::new([host.to_owned()]).unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        (params.extended_key_usages, params.not_after) = (vec![usage], rcgen::date_time_ymd(year, 1, 1));
        params.serial_number = Some(7.into());
        (name.into(), key.serialize_pem() + &params.signed_by(&key, &issuer(by)).unwrap().pem())
    };
    let revoke_all = |(name, by): (&str, &Authority)| {
        let (this_update, next_update) = (rcgen::date_time_ymd(2001, 1, 1), rcgen::date_time_ymd(3000, 1, 1));
        let revoked = rcgen::RevokedCertParams {
            serial_number: 7.into(),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let list = rcgen::CertificateRevocationListParams {
            this_update,
            next_update,
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        (name.into(), list.signed_by(&issuer(by)).unwrap().pem().unwrap())
    };
    let lists = [("servers.crl", &servers), ("callers.crl", &callers)].map(revoke_all);
    let keys = [
        ("serves", &servers, ForServers, "zk", 3000),
        ("calls", &callers, ForClients, "zk", 3000),
        ("calls-from-servers", &servers, ForClients, "zk", 3000),
        ("serves-from-callers", &callers, ForServers, "zk", 3000),
        ("unnamed", &callers, ForClients, "elsewhere", 3000),
        ("expired", &callers, ForClients, "zk", 2001),
    ];
    let authorities =
        [("servers".into(), servers.certificate.clone()), ("callers".into(), callers.certificate.clone())];
    keys.into_iter().map(issue).chain(authorities).chain(lists).collect()
});

fn issued(path: &Path) -> io::Result<Vec<u8>> {
    ISSUED.get(path).map(|text| text.clone().into_bytes()).ok_or(io::ErrorKind::NotFound.into())
}

fn member() -> Settings {
    Settings {
        others: PeerKind::Members,
        key_store: file("serves"),
        client_key_store: file("calls"),
        trust_store: file("servers"),
        server_trust_store: file("callers"),
        ..Settings::default()
    }
}

fn calling_with(name: &str) -> Settings {
    Settings { client_key_store: file(name), ..member() }
}

fn opened(settings: &Settings) -> Context {
    Context::open(settings, &issued).unwrap_or_else(|error| panic!("{error}"))
}

fn client_of(settings: &Settings) -> Client {
    opened(settings).client.unwrap_or_else(|| Client::for_own_port(settings, &issued).unwrap())
}

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// The identity that the server sees, or the first error.
fn call(client: &Client, server: &Settings) -> Result<Option<String>, String> {
    let (mut caller, mut server) = (Session::connect(client, ADDRESS)?, Session::new(&opened(server))?);
    while !(caller.is_open() && server.is_open()) {
        let (mut there, mut back) = (Vec::new(), Vec::new());
        caller.flush(&mut there);
        server.take(&there, &mut Vec::new()).map_err(|why| format!("server: {why}"))?;
        server.flush(&mut back);
        caller.take(&back, &mut Vec::new()).map_err(|why| format!("caller: {why}"))?;
    }
    server.other(ADDRESS, &[], IN_2033)
}

#[test]
fn each_side_uses_its_own_stores() {
    for others in [PeerKind::Members, PeerKind::Clients] {
        let (good, prefix) = (Settings { others, ..member() }, others.prefix());
        let caller = |name| client_of(&Settings { others, ..calling_with(name) });
        assert_eq!(call(&caller("calls"), &good), Ok(Some("CN=calls".to_owned())));
        let why = call(&caller("calls-from-servers"), &good).unwrap_err();
        assert!(why.starts_with("server: ") && why.contains(&format!("check {prefix}server.trustStore,")), "{why}");
        let why =
            call(&caller("calls"), &Settings { key_store: file("serves-from-callers"), ..good.clone() }).unwrap_err();
        assert!(why.starts_with("caller: ") && why.contains(&format!("check {prefix}trustStore,")), "{why}");
        assert!(opened(&good).weaknesses().is_empty());
    }
}

#[test]
fn the_shared_trust_store_counts_without_a_location_and_on_the_admin_port() {
    let without_location = StoreFile { location: None, password_path: Some("missing".into()), ..file("") };
    for server in [
        Settings { server_trust_store: without_location, ..member() },
        Settings { others: PeerKind::Operators, ..member() },
    ] {
        assert!(call(&client_of(&calling_with("calls-from-servers")), &server).is_ok());
        assert!(call(&client_of(&member()), &server).unwrap_err().contains("check ssl.quorum.trustStore,"));
    }
}

#[test]
fn only_the_stores_in_use_are_needed_and_watched() {
    let names = |names: &[&str]| Vec::from_iter(names.iter().map(PathBuf::from));
    assert_eq!(Context::files(&member()), names(&["callers", "calls", "servers", "serves"]));
    let error = Context::open(&calling_with("missing"), &issued).err().unwrap();
    assert!(error.ends_with("(ssl.quorum.client.keyStore.location)"), "{error}");

    let port = Settings { others: PeerKind::Clients, trust_store: StoreFile::default(), ..member() };
    assert_eq!(Context::files(&port), names(&["callers", "serves"]));
    let own = Client::for_own_port(&port, &issued).unwrap();
    let port = Settings { client_key_store: file("missing"), ..port };
    assert_eq!(call(&own, &port), Ok(Some("CN=calls".to_owned())));
    assert!(
        call(&own, &Settings { key_store: file("serves-from-callers"), ..port }).unwrap_err().starts_with("caller: ")
    );
}

#[test]
fn a_caller_of_its_own_port_checks_revocation_only_with_a_list_of_the_servers_ca() {
    let port = Settings { others: PeerKind::Clients, ..member() };
    let with = |list: &str| call(&client_of(&Settings { revoked: Some(list.into()), ..port.clone() }), &port);
    assert_eq!(with("callers.crl"), Ok(Some("CN=calls".to_owned())));
    assert!(with("servers.crl").is_err_and(|why| why.starts_with("caller: ") && why.contains("is revoked")));
    assert!(client_of(&Settings { dialled_are_named: true, ..port.clone() }).hostname_setting.is_some());

    let without_trust = Settings { trust_store: StoreFile::default(), ..port.clone() };
    assert_eq!([&port, &without_trust].map(|it| Context::accepts_own_stores(it, &issued)), [true, false]);
}

#[test]
fn a_certificate_for_the_other_side_is_named_as_the_cause() {
    let shared =
        Settings { client_key_store: StoreFile::default(), server_trust_store: StoreFile::default(), ..member() };
    let context = opened(&shared);
    let [warning] = context.weaknesses() else { panic!("{:?}", context.weaknesses()) };
    assert!(
        warning.contains("usage clientAuth") && warning.contains("ssl.quorum.client.keyStore.location"),
        "{warning}"
    );
    assert!(context.rejects_itself(&[]).unwrap().1.contains("is not meant for this use"));
    assert!(opened(&Settings { client_auth: ClientAuth::None, ..shared.clone() }).weaknesses().is_empty());
    assert!(opened(&Settings { key_store: file("calls"), ..member() }).weaknesses()[0].contains("usage serverAuth"));

    // Java answers both a wrong usage and an unknown CA with the alert certificate_unknown.
    let after_alert = |client: &Client| {
        Session::connect(client, ADDRESS).unwrap().take(&[21, 3, 3, 0, 2, 2, 46], &mut Vec::new()).unwrap_err()
    };
    assert!(after_alert(&client_of(&shared)).contains("ssl.quorum.keyStore, which is not meant for this use"));
    assert!(after_alert(&Client::for_own_port(&shared, &issued).unwrap()).contains("is not meant for this use"));
    assert!(after_alert(&client_of(&member())).contains("ssl.quorum.client.keyStore; its trust store needs"));
}

#[test]
fn both_certificates_of_a_member_are_checked() {
    let rejection = |name, callers_are_named| {
        let settings = Settings { dialled_are_named: true, callers_are_named, ..calling_with(name) };
        opened(&settings).rejects_itself(&["zk".to_owned()])
    };
    assert_eq!((rejection("calls", true), rejection("unnamed", false)), (None, None));
    let (label, why) = rejection("unnamed", true).unwrap();
    assert!(
        label.starts_with("CN=unnamed") && why.ends_with("(ssl.quorum.clientHostnameVerification)"),
        "{label}: {why}"
    );

    let context = opened(&calling_with("expired"));
    assert_eq!(
        context.first_expiry(),
        (978_307_200, "CN=expired (the certificate in ssl.quorum.client.keyStore)".to_owned())
    );
    let warnings = Vec::from_iter(context.lines(IN_2033.0 / 1000).into_iter().filter(|it| !it.0));
    assert!(warnings.len() == 1 && warnings[0].1.contains("CN=expired, EXPIRED"), "{warnings:?}");
}
