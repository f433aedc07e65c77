//! Access files as operators write them, and the rules, errors and warnings that they give.

use std::io;
use std::path::Path;

use ringkeeper_state::tree::auth::DigestAlg;
use ringkeeper_wire::base::saved;

use super::*;
use crate::{Config, Request, assemble};

const HASH: &str = "q9Jp0F2nV0v5c1yZ3m8oQe7sT4k=";
const SAMPLE: &str = "[users]\nann = 'HASH'\n[subtrees]\n'/a' = ['digest:ann:cdrwa']\n'/ü' = ['ip:::1:r']\n";

fn parsed(text: &str) -> Result<Parsed, String> {
    parse(Path::new("a.toml"), text.replace("HASH", HASH).as_bytes(), DigestAlg::Sha1).map_err(|it| it.to_string())
}

/// Further lines of zoo.cfg, and the access file.
struct Files<'a>(&'a str, &'a str);

impl Outside for Files<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match path.to_str() {
            Some("zoo.cfg") => Ok(format!("dataDir=/d\nclientPort=1\n{FILE_KEY}=a.toml\n{}", self.0).into()),
            Some("a.toml") => Ok(self.1.replace("HASH", HASH).into()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

fn config(settings: &str, text: &str) -> Config {
    assemble(&Request::file("zoo.cfg"), &Files(settings, text)).unwrap()
}

fn assert_refused(text: &str, line: usize, words: &str) {
    let error = parsed(text).expect_err(text);
    assert!(error.starts_with(&format!("a.toml:{line}: ")) && error.contains(words), "{text}: {error}");
    assert!(!error.contains(&HASH[..8]) && !error.contains("sesame"), "{error}");
}

#[test]
fn every_way_to_save_the_file_gives_the_same_rules() {
    for bytes in saved::ways(&SAMPLE.replace("HASH", HASH)) {
        let rules = parse(Path::new("a.toml"), &bytes, DigestAlg::Sha1).unwrap().rules;
        let lines = Vec::from_iter(rules.subtrees().map(|(path, entries)| format!("{path} {}", entries[0])));
        assert_eq!(lines, [format!("/a digest:ann:{HASH}:cdrwa"), "/ü ip:::1:r".into()]);
    }
}

#[test]
fn an_error_names_its_line_and_no_secret() {
    for (text, line, words) in [
        ("# nothing\n", 1, "empty"),
        ("[users]\n[subtree]\n", 2, "subtree is unknown"),
        ("\n'/a' = []\n", 2, "outside of the tables"),
        ("[[subtrees]]\n", 1, "not a table"),
        ("[users]\nann = HASH\n", 2, "invalid TOML"),
        ("[users]\nann =\u{a0}'HASH'\n", 2, "no-break space"),
        ("[users]\nann = 'sesame'\n", 2, "user ann has no valid hash"),
        ("[users]\n'HASH' = 'ann'\n", 2, "no valid hash"),
        ("[users]\n'ann:sesame' = 'HASH'\n", 2, "name is invalid"),
        ("[users]\nann = 'AAAAAAAAAAAAAAAAHASH'\n", 2, "hash of 32 bytes"),
        ("[users]\nann.b = 'HASH'\n", 2, "has a dot"),
        ("[subtrees]\n'/a' = []\n\"/a\" = []\n", 3, "duplicate"),
        ("[subtrees]\n'/a' = ['digest:ann:HASH:r',\n", 2, "invalid TOML"),
        ("[subtrees]\n'/a' = 'digest:ann:HASH:r'\n", 2, "not a list"),
        ("[subtrees]\n'/a' = [1]\n", 2, "SCHEME:ID"),
        ("[subtrees]\n'/a/' = []\n", 2, "slash at its end"),
        ("[subtrees]\n'/a/../b' = []\n", 2, "path is invalid"),
        ("[subtrees]\nann = 'HASH'\n", 2, "begin it with a slash"),
    ] {
        assert_refused(text, line, words);
    }
}

#[test]
fn an_invalid_entry_is_refused_on_its_own_line() {
    let cases: [(&str, &[&str]); 10] = [
        ("permissions", &["world:anyone:", "world:anyone:read", "digest:ann:HASH", "digest:ann:sesame"]),
        ("scheme", &["auth::r", "super::r", "HASH:a:r"]),
        ("world:anyone", &["world:all:r"]),
        ("network", &["ip:10.0.0.0/33:r", "ip:10.1:r", "ip:host:r", "ip:::ffff:1.2.3.4:r", "ip:::/129:r"]),
        ("not in [users]", &["digest:ann:r", "digest:HASH:r"]),
        ("no valid hash", &["digest:ann:sesame:r"]),
        ("SASL name", &["sasl::r", "sasl: a:r", "sasl:a:sesame:r"]),
        ("x509 name", &["x509::r", "x509:app:r", "x509:/O=a/CN=b:r", "x509:CN=a/O=b:r", "x509:T=a:r", "x509:CN=\"a:r"]),
        ("several entries", &["x509:CN=a:r, x509:CN=b:r"]),
        ("invisible", &["sasl:a\u{200b}:r"]),
    ];
    for (words, entries) in cases {
        for entry in entries {
            assert_refused(&format!("[subtrees]\n'/a' = [\n'world:anyone:r',\n'{entry}']\n"), 4, words);
        }
    }
}

#[test]
fn a_misspelt_mode_and_a_backslash_get_their_remedy() {
    assert!(
        config("ringkeeper.accessmode=report", SAMPLE).refusals[0].to_string().contains("write ringkeeper.accessMode")
    );
    assert_refused("[subtrees]\n'/a' = [\"x509:O=a\\, b:r\"]", 2, "single quotes");
}

#[test]
fn a_hash_in_an_entry_shows_the_algorithm_of_the_file() {
    let text = format!("[subtrees]\n'/a' = ['digest:ann:{}=:r']\n", "A".repeat(43));
    assert!(with_user(Path::new("a.toml"), text.as_bytes(), "bob", HASH).unwrap().has_other_algorithm);
}

#[test]
fn x509_names_get_the_spelling_of_the_server() {
    for (written, spelled) in [
        ("cn = app , O=Example Ltd; S=Bern", "CN=app,O=Example Ltd,ST=Bern"),
        (r#"CN="a, b " + OID.2.5.4.10=Z\C3\BC"#, r"CN=a\, b\ +O=Zü"),
        ("emailAddress=a@b, CN=a=b:c", r"1.2.840.113549.1.9.1=#1603614062,CN=a\=b:c"),
        ("OID.2.5.29.17 = URI:spiffe://example.org/app", "2.5.29.17=URI:spiffe://example.org/app"),
        ("2.5.4.12=#0C0141,SERIALNUMBER=7", "2.5.4.12=#0c0141,2.5.4.5=#130137"),
    ] {
        for text in [written, spelled] {
            assert_eq!(subject::canonical_name(text).ok().as_deref(), Some(spelled));
        }
    }
}

#[test]
fn doubtful_rules_draw_one_warning() {
    let tls = "secureClientPort=2\nssl.keyStore.location=k.pem\nssl.trustStore.location=t.pem\n";
    for (settings, rules, words) in [
        ("", "'/' = []", Some("locks clients out")),
        ("", "'/zookeeper' = ['digest:ann:r']", Some("locks clients out")),
        ("", "'/' = ['digest:ann:r']\n'/a' = ['ip:::1:r']", Some("locks clients out")),
        ("", "'/' = ['digest:ann:r']", None),
        ("", "'/' = []\n'/zookeeper/config' = ['world:anyone:r']", None),
        ("", "'/b' = ['sasl:a:r']\n'/a' = ['sasl:b:r']", Some("first of 2")),
        ("", "'/a' = ['x509:CN=a:r']", Some("TLS is off")),
        (&format!("{tls}ssl.clientAuth=none"), "'/a' = ['x509:CN=a:r']", Some("no certificate")),
        (tls, "'/a' = ['x509:O = b, CN = a, emailAddress = a@b:r']", Some("reverse order")),
        (tls, "'/a' = ['x509:O=b,CN=a:r', 'x509:CN=a, O=b:r']", None),
        ("DigestAuthenticationProvider.enabled=false", "'/a' = ['digest:ann:r']", Some("never match")),
        ("", "'/a' = ['digest:ann:AAAAAAAAAAAAAAAAAAAAAAAAAAA=:r']", Some("another hash")),
        (
            "enforce.auth.enabled=true\nenforce.auth.schemes=digest",
            "'/a' = ['digest:bob:HASH:r']",
            Some("cannot connect"),
        ),
        ("", "'/a' = ['digest:bob:HASH:r']", None),
        ("", "'/a/*' = []", Some("not a wildcard")),
        ("", "'/a ' = []", Some("stray space")),
    ] {
        let config = config(settings, &format!("[users]\nann = 'HASH'\n[subtrees]\n{rules}"));
        let all = Vec::from_iter(config.warnings.iter().map(ToString::to_string).filter(|it| it.starts_with("a.toml")));
        assert!(config.access.rules.is_some() && all.len() == words.iter().len(), "{rules}: {all:?}");
        assert!(words.is_none_or(|it| all[0].starts_with("a.toml:4: ") && all[0].contains(it)), "{rules}: {all:?}");
    }
}

#[test]
fn a_file_that_is_cut_off_anywhere_is_refused_or_warned_of() {
    let running = config("", SAMPLE);
    for (end, _) in SAMPLE.trim_end().char_indices() {
        let new = config("", &SAMPLE[..end]);
        if running.reloaded(&new).is_ok() {
            assert!(SAMPLE[..end].contains("[subtrees]") && lost_protection(&running, &new).unwrap().contains("/ü"));
        }
    }
}

#[test]
fn a_reload_keeps_equal_rules_and_refuses_hashes_of_another_algorithm() {
    let running = config("", SAMPLE);
    let same = running.reloaded(&config("", &format!("# new\n{SAMPLE}"))).unwrap();
    let address = |config: &Config| config.access.rules.as_ref().map(Arc::as_ptr);
    assert!(same.taken.is_empty() && address(&running) == address(&same.config));
    let new = config("DigestAuthenticationProvider.digestAlg=SHA-256", &SAMPLE.replace("HASH", "AAAAAAAAAAAAAAAAHASH"));
    assert!(running.reloaded(&new).unwrap_err().contains("restart"));
}

#[test]
fn adding_a_user_changes_nothing_else() {
    let edited = |text: &str| with_user(Path::new("a.toml"), text.as_bytes(), "a.b", "H").map(|it| it.text).ok();
    for (before, after) in [
        ("", "[users]\nNEW\n"),
        ("# note", "# note\n[users]\nNEW\n"),
        ("[users] # note", "[users] # note\nNEW"),
        ("[users]\nz = 'x'\nc = 'x' # c\n\n[subtrees]\n", "[users]\nz = 'x'\nc = 'x' # c\nNEW\n\n[subtrees]\n"),
        ("\u{feff}# [users]\r\n[subtrees]\r\n", "\u{feff}[users]\r\nNEW\r\n\r\n# [users]\r\n[subtrees]\r\n"),
        ("\u{feff}[users]\n'a.b'  = 'old' # note\n", "\u{feff}[users]\n'a.b'  = \"H\" # note\n"),
        ("subtrees = {}\n", "subtrees = {}\n\n[users]\nNEW\n"),
    ] {
        assert_eq!(edited(before), Some(after.replace("NEW", r#""a.b" = "H""#)), "{before}");
    }
    for text in ["users = {c = 'x'}\n", "clientPort=2181\n", "[users\n", "[\0u\0"] {
        assert_eq!(edited(text), None, "{text}");
    }
}
