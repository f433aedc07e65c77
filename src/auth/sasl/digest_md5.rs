//! DIGEST-MD5 (RFC 2831) as the JDK's SASL server speaks it: one challenge, one response, and no encryption of what
//! follows.
//!
//! ```text
//!   client: (empty)                                       server: realm, nonce
//!   client: its name, a nonce of its own, and a hash      server: a hash, which proves that it knows the password too
//!           of both nonces and the password
//! ```
//!
//! The server uses each nonce once, so a recorded token cannot be replayed.

use digest::Digest;
use md5::Md5;
use ringkeeper_wire::base::limits::SASL_TOKEN_BYTES_MAX;
use subtle::ConstantTimeEq;

use super::directives::{Directives, push_quoted};
use super::login::Users;
use super::names::is_name;

/// The protocol and realm that both sides must name. A response for one service is invalid for another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Service {
    protocol: &'static str,
    realm: &'static str,
}

impl Service {
    /// The service that clients log in to.
    pub const CLIENTS: Service = Service { protocol: "zookeeper", realm: "zk-sasl-md5" };
    /// The service that other members log in to.
    pub const MEMBERS: Service = Service { protocol: "zookeeper-quorum", realm: "zk-quorum-sasl-md5" };

    fn uri(self) -> String {
        format!("{}/{}", self.protocol, self.realm)
    }
}

/// The state of a client's login. Each connection has one exchange.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Progress {
    /// The client has sent no token yet.
    #[default]
    Nothing,
    /// The client has been sent its nonce.
    Challenged,
    /// The client has authenticated, or failed to.
    Over,
}

/// The server's answer to one token of the client.
#[derive(PartialEq, Eq, Debug)]
pub struct Reply {
    pub token: Vec<u8>,
    /// The user's name, once authenticated.
    pub user: Option<String>,
}

/// Runs the server's side of one step. `nonce` must be constant within an exchange and unique to that exchange. The
/// error says why authentication failed.
pub fn answer(
    progress: &mut Progress,
    service: Service,
    users: &Users,
    nonce: &str,
    token: &[u8],
) -> Result<Reply, &'static str> {
    if token.len() > SASL_TOKEN_BYTES_MAX {
        return Err("its SASL token is too long");
    }
    match progress {
        // The first token should be empty. The JDK's server does not look at it either.
        Progress::Nothing => {
            *progress = Progress::Challenged;
            Ok(Reply { token: challenge(service, nonce), user: None })
        }
        Progress::Challenged => {
            *progress = Progress::Over;
            verify_response(service, users, nonce, token)
        }
        Progress::Over => Err("it sent a SASL token after the login had finished"),
    }
}

fn challenge(service: Service, nonce: &str) -> Vec<u8> {
    let mut token = b"realm=".to_vec();
    push_quoted(&mut token, service.realm.as_bytes());
    token.extend_from_slice(b",nonce=");
    push_quoted(&mut token, nonce.as_bytes());
    token.extend_from_slice(b",charset=utf-8,algorithm=md5-sess");
    token
}

/// Checks the client's answer to the challenge. In the error texts, "it" is the client.
fn verify_response(service: Service, users: &Users, nonce: &str, token: &[u8]) -> Result<Reply, &'static str> {
    const KNOWN: [&str; 9] =
        ["username", "realm", "nonce", "cnonce", "qop", "digest-uri", "response", "charset", "authzid"];
    let directives = Directives::parse(token, &KNOWN)?;
    // Both directives are optional. `qop=auth` means authentication only, without signing or encryption afterwards.
    let is_absent_or = |name: &str, wanted: &str| directives.get(name).is_none_or(|value| value == wanted.as_bytes());
    if !is_absent_or("charset", "utf-8") || !is_absent_or("qop", "auth") {
        return Err("its SASL token asks for a charset or protection that was not offered");
    }
    let uri = directives.get("digest-uri").unwrap_or_default();
    if directives.get("realm") != Some(service.realm.as_bytes()) || !uri.eq_ignore_ascii_case(service.uri().as_bytes())
    {
        return Err("its SASL token is for another realm or service");
    }
    if directives.get("nonce") != Some(nonce.as_bytes()) {
        return Err("its SASL token answers another challenge");
    }
    let (Some(user), Some(cnonce), Some(response)) =
        (directives.get("username"), directives.get("cnonce"), directives.get("response"))
    else {
        return Err("its SASL token lacks a name, a nonce or a response");
    };
    // An authorization id (`authzid`) asks to act as another user. A member may only act as itself.
    if service == Service::MEMBERS && directives.get("authzid").is_some_and(|authzid| authzid != user) {
        return Err("its authorization id differs from its user name");
    }
    let user = String::from_utf8_lossy(user).into_owned();
    let password = users.password(&user);
    // An unknown name takes as long as a known one, so timing does not reveal which users exist.
    let input = DigestInput {
        user: &user,
        password: password.unwrap_or_default(),
        realm: service.realm,
        nonce: nonce.as_bytes(),
        cnonce,
        uri,
        authzid: directives.get("authzid"),
    };
    let is_valid = bool::from(input.response_value("AUTHENTICATE").as_bytes().ct_eq(response));
    match password {
        None => Err("the login file has no user of its name"),
        Some(_) if !is_valid => Err("its password is wrong"),
        Some(_) if !is_name(&user) => Err("its user name is not valid in an ACL"),
        Some(_) => Ok(Reply { token: format!("rspauth={}", input.response_value("")).into_bytes(), user: Some(user) }),
    }
}

/// A client's answer to the challenge.
pub struct Response {
    pub token: Vec<u8>,
    /// The last token of a server that knows the password too.
    expected: Vec<u8>,
}

impl Response {
    /// Answers the server's `challenge`. `cnonce` is the client's random nonce.
    pub fn new(
        service: Service,
        (user, password): (&str, &str),
        cnonce: &str,
        challenge: &[u8],
    ) -> Result<Response, &'static str> {
        let directives = Directives::parse(challenge, &["realm", "nonce", "charset", "algorithm"])?;
        let (Some(nonce), Some(b"utf-8"), Some(b"md5-sess")) =
            (directives.get("nonce"), directives.get("charset"), directives.get("algorithm"))
        else {
            return Err("the challenge is not for DIGEST-MD5 with UTF-8");
        };
        if directives.get("realm") != Some(service.realm.as_bytes()) {
            return Err("the challenge is for another realm");
        }
        let uri = service.uri();
        let (cnonce, uri) = (cnonce.as_bytes(), uri.as_bytes());
        let input =
            DigestInput { user, password, realm: service.realm, nonce, cnonce, uri, authzid: Some(user.as_bytes()) };
        let mut token = b"charset=utf-8,nc=00000001,maxbuf=65536,qop=auth,response=".to_vec();
        token.extend_from_slice(input.response_value("AUTHENTICATE").as_bytes());
        let realm = service.realm.as_bytes();
        let values = [("username", user.as_bytes()), ("realm", realm), ("nonce", nonce), ("cnonce", cnonce)];
        for (name, value) in values.into_iter().chain([("digest-uri", uri), ("authzid", user.as_bytes())]) {
            token.extend_from_slice(format!(",{name}=").as_bytes());
            push_quoted(&mut token, value);
        }
        Ok(Response { token, expected: format!("rspauth={}", input.response_value("")).into_bytes() })
    }

    /// Whether `token` authenticates the server.
    pub fn is_answered_by(&self, token: &[u8]) -> bool {
        self.expected.ct_eq(token).into()
    }
}

/// Everything that the two hashes are made of.
struct DigestInput<'a> {
    user: &'a str,
    password: &'a str,
    realm: &'a str,
    nonce: &'a [u8],
    cnonce: &'a [u8],
    uri: &'a [u8],
    /// The user that the client asks to act as. It is part of the hash, but the login always yields the name `user`.
    authzid: Option<&'a [u8]>,
}

impl DigestInput<'_> {
    /// Computes the `response-value` of RFC 2831. `method` is `AUTHENTICATE` in the client's hash, and empty in the
    /// server's. The nonce count is always `00000001`, because a nonce is used once.
    fn response_value(&self, method: &str) -> String {
        let secret = hash(&[
            &latin1_or_utf8(self.user),
            b":",
            &latin1_or_utf8(self.realm),
            b":",
            &latin1_or_utf8(self.password),
        ]);
        let mut session = vec![&secret[..], b":", self.nonce, b":", self.cnonce];
        session.extend(self.authzid.iter().flat_map(|authzid| [&b":"[..], authzid]));
        let (session, ha2) = (hex::encode(hash(&session)), hex::encode(hash(&[method.as_bytes(), b":", self.uri])));
        let nonces = [self.nonce, b":00000001:", self.cnonce].concat();
        hex::encode(hash(&[session.as_bytes(), b":", &nonces, b":auth:", ha2.as_bytes()]))
    }
}

fn hash(parts: &[&[u8]]) -> [u8; 16] {
    let mut hash = Md5::new();
    parts.iter().for_each(|part| hash.update(part));
    hash.finalize().into()
}

/// Encodes `text` in ISO 8859-1 if possible, otherwise in UTF-8. RFC 2831 demands this before hashing.
fn latin1_or_utf8(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(c).ok()).collect::<Option<_>>().unwrap_or_else(|| text.as_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "OA6MG9tEQGm2hh";

    fn users() -> Users {
        Users::from_iter([("chris", "secret"), ("jürgen", "ä€"), ("a@b@c", "x")])
    }

    /// The response of a client that knows this password.
    fn response(user: &str, password: &str) -> String {
        let challenge = challenge(Service::CLIENTS, NONCE);
        let response = Response::new(Service::CLIENTS, (user, password), "OA6MHXh6VqTrRk", &challenge).unwrap();
        String::from_utf8(response.token).unwrap()
    }

    fn verified(token: &str) -> Result<Reply, &'static str> {
        let mut progress = Progress::Challenged;
        let verified = answer(&mut progress, Service::CLIENTS, &users(), NONCE, token.as_bytes());
        assert_eq!(progress, Progress::Over);
        verified
    }

    #[test]
    fn the_hashes_are_those_of_the_standards_example() {
        let input = DigestInput {
            user: "chris",
            password: "secret",
            realm: "elwood.innosoft.com",
            nonce: b"OA6MG9tEQGm2hh",
            cnonce: b"OA6MHXh6VqTrRk",
            uri: b"imap/elwood.innosoft.com",
            authzid: None,
        };
        assert_eq!(input.response_value("AUTHENTICATE"), "d388dad90d4bbd760a152321f2143af7");
        assert_eq!(input.response_value(""), "ea40f60335c427b5527b84dbabcdfffd");
    }

    #[test]
    fn the_right_password_authenticates_once() {
        let mut progress = Progress::default();
        let mut step = |token: &[u8]| answer(&mut progress, Service::CLIENTS, &users(), NONCE, token);
        let challenge = step(b"").unwrap();
        let text = "realm=\"zk-sasl-md5\",nonce=\"OA6MG9tEQGm2hh\",charset=utf-8,algorithm=md5-sess";
        assert_eq!((&challenge.token[..], challenge.user), (text.as_bytes(), None));
        assert!(step(&[b' '; SASL_TOKEN_BYTES_MAX + 1]).is_err());
        let right = Response::new(Service::CLIENTS, ("chris", "secret"), "x", &challenge.token).unwrap();
        let over = step(&right.token).unwrap();
        assert_eq!(over.user.as_deref(), Some("chris"));
        assert!(right.is_answered_by(&over.token) && !right.is_answered_by(b"rspauth="));
        assert!(step(&right.token).is_err() && step(b"").is_err());
        assert!(verified(&response("jürgen", "ä€")).is_ok());
    }

    #[test]
    fn an_invalid_response_is_refused() {
        let right = response("chris", "secret");
        assert!(verified(&right).is_ok());
        for (from, to) in [
            ("utf-8", "utf-16"),
            ("qop=auth", "qop=auth-conf"),
            ("realm=\"zk-sasl-md5\"", "realm=\"other\""),
            ("realm=", "x="),
            ("zookeeper/", "zookeeper-quorum/"),
            ("nonce=\"OA6MG", "nonce=\"OA6MX"),
            ("cnonce=", "x="),
            ("username=", "x="),
            ("response=", "response=0"),
            ("response=", "x="),
            ("username=\"chris\"", "username=\"chris\",username=\"chris\""),
            ("authzid=\"chris\"", "authzid=\"super\""),
        ] {
            let wrong = right.replacen(from, to, 1);
            assert!(wrong != right && verified(&wrong).is_err(), "{from} -> {to}");
        }
        assert_eq!(verified(&response("chris", "Secret")), Err("its password is wrong"));
        assert_eq!(verified(&response("nobody", "")), Err("the login file has no user of its name"));
        assert_eq!(verified(&response("a@b@c", "x")), Err("its user name is not valid in an ACL"));
        assert!(verified("").is_err());
        // A member's authorization id must equal its user name.
        let nonce = challenge(Service::MEMBERS, NONCE);
        let token = Response::new(Service::MEMBERS, ("chris", "secret"), "x", &nonce).unwrap().token;
        let other = String::from_utf8(token.clone()).unwrap().replace("authzid=\"chris\"", "authzid=\"super\"");
        let verified = |token: &[u8]| answer(&mut Progress::Challenged, Service::MEMBERS, &users(), NONCE, token);
        assert!(verified(&token).is_ok());
        assert_eq!(verified(other.as_bytes()), Err("its authorization id differs from its user name"));
        for challenge in ["", "realm=\"zk-sasl-md5\",nonce=x", "realm=x,nonce=x,charset=utf-8,algorithm=md5-sess"] {
            assert!(Response::new(Service::CLIENTS, ("a", "b"), "x", challenge.as_bytes()).is_err(), "{challenge}");
        }
    }
}
