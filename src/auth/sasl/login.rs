//! Interprets a section of the JAAS login file as users with passwords, or as a Kerberos keytab. Also generates the
//! nonces for DIGEST-MD5. `Debug` output never shows a password or the secret behind the nonces.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use digest::Digest;
use sha2::Sha256;

use super::jaas::Module;

/// The login mechanism that a section configures.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Mechanism {
    DigestMd5(Users),
    Kerberos(Keytab),
}

impl Mechanism {
    /// Chooses Kerberos if the section has a `Krb5LoginModule`, otherwise DIGEST-MD5 (parity A-34). Fails if a module
    /// is unsupported or lacks an option.
    pub fn of(modules: &[Module]) -> Result<Mechanism, String> {
        match modules.iter().find(|module| module.is_kerberos()) {
            Some(module) => Keytab::of(module).map(Mechanism::Kerberos),
            None => Users::of(modules).map(Mechanism::DigestMd5),
        }
    }

    pub fn keytab(&self) -> Option<&Keytab> {
        match self {
            Mechanism::Kerberos(keytab) => Some(keytab),
            Mechanism::DigestMd5(_) => None,
        }
    }
}

impl Module {
    pub fn is_kerberos(&self) -> bool {
        self.class.ends_with(".Krb5LoginModule")
    }

    /// Applies the property `sun.security.krb5.principal`, which Java prefers to the option `principal`.
    pub fn override_principal(&mut self, principal: Option<&str>) {
        if let Some(principal) = principal.filter(|_| self.is_kerberos()) {
            self.options.insert("principal".to_owned(), principal.to_owned());
        }
    }
}

/// The location of this server's Kerberos key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Keytab {
    pub file: PathBuf,
    /// The server's principal. `None`: any principal that has a key in the file.
    pub principal: Option<String>,
}

impl Keytab {
    fn of(module: &Module) -> Result<Keytab, String> {
        let option = |name: &str| module.options.get(name).map(String::as_str);
        if !option("useKeyTab").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Err(
                "has no useKeyTab=true: a server needs a key in a keytab, not a ticket or a password".to_owned()
            );
        }
        let file = option("keyTab").unwrap_or("/etc/krb5.keytab");
        let principal = option("principal").filter(|principal| *principal != "*").map(str::to_owned);
        Ok(Keytab { file: Keytab::path_of(file), principal })
    }

    /// The file that a keytab's name means. Java or the system's library accept each of these prefixes.
    pub fn path_of(name: &str) -> PathBuf {
        let without = |prefix: &str| name.split_at_checked(prefix.len()).filter(|it| it.0.eq_ignore_ascii_case(prefix));
        ["FILE:", "ANY:FILE:", "SRVTAB:", "WRFILE:"].into_iter().find_map(without).map_or(name, |it| it.1).into()
    }
}

/// The users who may log in by DIGEST-MD5, and their passwords.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Users(BTreeMap<String, String>);

impl Users {
    /// The options `user_NAME="password"` of a section (parity A-34). Errors: a module is unsupported.
    pub fn of(modules: &[Module]) -> Result<Users, String> {
        const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
        let mut users = Users::default();
        for module in modules {
            // Apache reads the user options from any module, such as Kafka's, without running the module's code. So
            // another class is accepted if it has such options. Without them it would need its Java code.
            if module.class != DIGEST && !module.options.keys().any(|key| key.starts_with("user_") || key == "username")
            {
                // If a password lacks quotes and contains `;`, its second half is parsed as the next class name. To
                // keep it out of the log, show only names that look like a Java class.
                let class = if module.class.ends_with("Module") || module.class.matches('.').count() > 1 {
                    &module.class
                } else {
                    "(hidden)"
                };
                return Err(format!("names the Java class {class}, which cannot be loaded here"));
            }
            let options = module.options.iter();
            let named = options.filter_map(|(key, password)| Some((key.strip_prefix("user_")?, &password[..])));
            users.0.extend(Users::from_iter(named).0);
        }
        Ok(users)
    }

    pub fn password(&self, user: &str) -> Option<&str> {
        self.0.get(user).map(String::as_str)
    }

    /// Replaces the password of an existing user, and ignores an unknown user. The configuration uses this to override
    /// the password of `super` (parity A-37).
    pub fn change_password(&mut self, user: &str, password: &str) {
        if let Some(old) = self.0.get_mut(user) {
            password.clone_into(old);
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Users {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(pairs: I) -> Users {
        Users(pairs.into_iter().map(|(user, password)| (user.to_owned(), password.to_owned())).collect())
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} users", self.len())
    }
}

/// The credentials with which this server logs in to other members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Account {
    DigestMd5(User),
    Kerberos(Keytab),
}

impl Account {
    /// The keytab of a section, or its options `username` and `password`. Errors: a module is unsupported, or lacks
    /// them.
    pub fn of(modules: &[Module]) -> Result<Account, String> {
        let option = |name: &str| modules.iter().find_map(|module| module.options.get(name));
        match (Mechanism::of(modules)?, option("username"), option("password")) {
            (Mechanism::Kerberos(Keytab { principal: None, .. }), ..) => Err("has no principal=\"...\"".to_owned()),
            (Mechanism::Kerberos(keytab), ..) => Ok(Account::Kerberos(keytab)),
            (_, Some(user), Some(password)) => Ok(Account::DigestMd5(User::new(user, password))),
            _ => Err("has no username=\"...\" with a password=\"...\"".to_owned()),
        }
    }

    pub fn keytab(&self) -> Option<&Keytab> {
        match self {
            Account::Kerberos(keytab) => Some(keytab),
            Account::DigestMd5(_) => None,
        }
    }
}

/// A name with its password.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    user: String,
    password: String,
}

impl User {
    pub fn new(user: &str, password: &str) -> User {
        User { user: user.to_owned(), password: password.to_owned() }
    }

    /// Returns the user name and the password.
    pub fn pair(&self) -> (&str, &str) {
        (&self.user, &self.password)
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// Makes nonces that are unpredictable and never repeat.
#[derive(Clone)]
pub struct Nonces([u8; 32]);

impl Nonces {
    /// `secret` must be random, and different in each process.
    pub fn new(secret: [u8; 32]) -> Nonces {
        Nonces(secret)
    }

    /// The nonce of the exchange with this number.
    pub fn of(&self, exchange: u128) -> String {
        STANDARD.encode(Sha256::new().chain_update(self.0).chain_update(exchange.to_be_bytes()).finalize())
    }
}

impl fmt::Debug for Nonces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::super::jaas;
    use super::*;

    fn users(modules: &str) -> Result<Users, String> {
        Users::of(&jaas::parse(&format!("S {{ {modules} }};")).unwrap()["S"])
    }

    #[test]
    fn a_section_names_users_and_their_passwords() {
        let class = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        let mut found =
            users(&format!("{class} user_a=\"1\" debug=true user_super=\"2\"; {class} user_b=\"3\";")).unwrap();
        assert_eq!((found.len(), found.password("b"), found.password("debug")), (3, Some("3"), None));
        found.change_password("super", "4");
        found.change_password("nobody", "5");
        assert_eq!((found.len(), found.password("super")), (3, Some("4")));
        assert_eq!(format!("{found:?}"), "3 users");
        assert!(users("com.example.Login required;").unwrap_err().contains("com.example.Login"));
        assert!(users("").unwrap().is_empty());
        let account = |options: &str| Account::of(&jaas::parse(&format!("S {{ {class} {options}; }};")).unwrap()["S"]);
        assert_eq!(account("username=\"a\" password=\"b\""), Ok(Account::DigestMd5(User::new("a", "b"))));
        assert!(account("username=\"a\"").unwrap_err().contains("password"));
    }

    #[test]
    fn a_section_may_be_for_kerberos() {
        let mechanism = |options: &str| {
            let text = format!("S {{ com.sun.security.auth.module.Krb5LoginModule required {options}; }};");
            Mechanism::of(&jaas::parse(&text).unwrap()["S"])
        };
        let keytab = |file: &str, principal: Option<&str>| {
            Ok(Mechanism::Kerberos(Keytab { file: file.into(), principal: principal.map(str::to_owned) }))
        };
        let all = "useKeyTab=true storeKey=true keyTab=\"/k\" principal=\"zookeeper/h@R\"";
        assert_eq!(mechanism(all), keytab("/k", Some("zookeeper/h@R")));
        assert_eq!(mechanism("useKeyTab=true principal=\"*\""), keytab("/etc/krb5.keytab", None));
        for name in ["file:/k", "FILE:/k", "file:///k", "Any:File:/k"] {
            assert_eq!(mechanism(&format!("useKeyTab=true keyTab=\"{name}\"")), keytab("/k", None));
        }
        assert!(mechanism("useTicketCache=true").unwrap_err().contains("useKeyTab=true"));
        assert!(matches!(Mechanism::of(&[]), Ok(Mechanism::DigestMd5(_))));
    }

    #[test]
    fn nonces_differ() {
        let (one, other) = (Nonces::new([1; 32]), Nonces::new([2; 32]));
        assert_eq!(one.of(7), one.of(7));
        assert!(one.of(7) != one.of(8) && one.of(7) != other.of(7));
    }
}
