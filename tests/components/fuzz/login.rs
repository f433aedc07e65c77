//! What logging in reads: an operator's login file, and the tokens of strangers. Each is refused with a reason or read, never a panic.

use ringkeeper_auth::sasl::{Progress, Response, Service, Users, answer, jaas};

use super::Target;
use super::generator::Generator;

pub(crate) const LOGINS: Target = Target { name: "logins", make: make_login, run: read_login };
pub(crate) const TOKENS: Target = Target { name: "tokens", make: make_token, run: take_token };

const FILE: &str = "// who may log in\nServer {\n  org.apache.zookeeper.server.auth.DigestLoginModule required\n  user_super=\"s\\\"\\101\" \
                    user_a=\"b\";\n};\n/* members */ QuorumServer { org.apache.zookeeper.server.auth.DigestLoginModule required user_b=c; };\n";

fn make_login(rng: &mut Generator) -> Vec<u8> {
    let mut bytes = FILE.as_bytes().to_vec();
    rng.mutate(&mut bytes, 6);
    bytes
}

fn read_login(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    match jaas::parse(&text) {
        Ok(sections) => {
            for modules in sections.values() {
                let named: usize = modules.iter().map(|module| module.options.len()).sum();
                assert!(Users::of(modules).map_or(true, |users| users.len() <= named));
            }
        }
        Err(wrong) => assert!((1..=text.matches('\n').count() + 1).contains(&wrong.line), "line {}", wrong.line),
    }
}

fn step(progress: &mut Progress, token: &[u8]) -> Option<(Vec<u8>, Option<String>)> {
    let users = Users::from_iter([("a", "b")]);
    answer(progress, Service::CLIENTS, &users, "nonce", token).ok().map(|reply| (reply.token, reply.user))
}

fn make_token(rng: &mut Generator) -> Vec<u8> {
    let (challenge, _) = step(&mut Progress::Nothing, b"").expect("a challenge");
    let password = rng.pick(&["b", "b", "c"]);
    let mut bytes = Response::new(Service::CLIENTS, ("a", password), "x", &challenge).expect("a response").token;
    if !rng.one_in(8) {
        rng.mutate(&mut bytes, 3);
    }
    bytes
}

fn take_token(input: &[u8]) {
    let mut progress = Progress::Challenged;
    if let Some((token, user)) = step(&mut progress, input) {
        assert!(user.as_deref() == Some("a") && token.starts_with(b"rspauth="));
    }
    assert!(step(&mut progress, input).is_none(), "each challenge is answered once");
    let _ = Response::new(Service::CLIENTS, ("a", "b"), "x", input);
}
