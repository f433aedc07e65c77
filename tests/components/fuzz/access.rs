//! Access files: any bytes give rules or an error with a place. No error shows a hash, and adding a user keeps the rules.

use std::path::Path;

use ringkeeper_config::access::{parse, with_user};

use super::Target;
use super::generator::Generator;

pub(crate) const ACCESS_FILES: Target = Target { name: "access", make, run };

const HASH: &str = "q9Jp0F2nV0v5c1yZ3m8oQe7sT4k=";
const IDS: [&str; 9] = [
    "world:anyone",
    "digest:ann",
    "digest:bob:q9Jp0F2nV0v5c1yZ3m8oQe7sT4k=",
    "ip:10.1.0.0/16",
    "ip:fd00::/8",
    "sasl:hbase/host@REALM",
    r#"x509:cn = "a, b" + UID=\C3\BC\ ; O=ü"#,
    "x509:EMAILADDRESS=a@b,CN=a",
    "x509:2.5.4.12=#0c0141",
];

fn make(rng: &mut Generator) -> Vec<u8> {
    let users = [
        "[users]\nann = 'H' # note\n",
        "\u{feff}[users]\n'ann'='H'\n",
        "users.ann = 'H'\n",
        "users = {ann = 'H'}\n",
        "",
    ];
    let mut text = rng.pick(&users).replace('H', HASH) + "[subtrees]\n";
    for path in ["/", "/a", "/a/b-0000000001", "/ü"].iter().skip(rng.below(5)) {
        let count = rng.below(4);
        let entries = Vec::from_iter((0..count).map(|_| format!("'{}:{}'", rng.pick(&IDS), rng.pick(&["r", "cdrwa"]))));
        text += &format!("\"{path}\" = [{}]\n", entries.join(rng.pick(&[", ", ",\n"])));
    }
    let mut bytes = text.replace('\n', rng.pick(&["\n", "\r\n"])).into_bytes();
    if !rng.one_in(4) {
        rng.mutate(&mut bytes, 2);
    }
    bytes
}

fn run(input: &[u8]) {
    let file = Path::new("access.toml");
    let read = |bytes: &[u8]| parse(file, bytes, Default::default()).map(|it| it.rules);
    match (read(input), with_user(file, input, "new.user", HASH)) {
        (Ok(old), Ok(edited)) => {
            let new = read(edited.text.as_bytes()).expect("a valid file stays valid");
            assert_eq!(new.users().unwrap()["new.user"], HASH);
            assert!(edited.was_listed || old.subtrees().eq(new.subtrees()));
        }
        (old, edited) => {
            for error in old.err().into_iter().chain(edited.err()) {
                // A path is shown, and a mutation may have copied the hash into one.
                let shows_hash = error.problem.split(" of /").next().is_some_and(|it| it.contains(HASH));
                assert!(error.place.is_some() && !shows_hash, "{error}");
            }
        }
    }
}
