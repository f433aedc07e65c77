//! Maps Kerberos principals to user names.

pub use ringkeeper_wire::base::acl_names::is_sasl_name as is_name;

use super::name_rules::{NameRules, NoShortName};

/// The rules that turn a principal into a user name (parity A-39).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Principals {
    pub default_realm: String,
    /// `kerberos.removeHostFromPrincipal`
    pub drop_host: bool,
    /// `kerberos.removeRealmFromPrincipal`
    pub drop_realm: bool,
}

impl Principals {
    /// The user name that ACLs see for an authenticated `principal`, such as `app/host@REALM`. `authzid` is the SASL
    /// authorization id: the name under which the client asks to act.
    ///
    /// If one of the `auth_to_local` rules maps the principal, the result is its short name. The host and the realm are
    /// appended again unless `drop_host` or `drop_realm` is set. `authzid` is ignored, as in ZooKeeper.
    ///
    /// If no rule maps it, the result is the whole principal, and `authzid` must be equal to that.
    ///
    /// `None` refuses the login. That also happens if the principal is malformed, or if a rule fails on it.
    pub fn name_by(&self, rules: &NameRules, principal: &str, authzid: &str) -> Option<String> {
        let (components, realm) = principal.split_once('@').filter(|_| is_name(principal))?;
        let parts: Vec<&str> = [realm].into_iter().chain(components.split('/')).collect();
        let mut name = match rules.short_name(&parts, &self.default_realm) {
            Ok(name) => name,
            Err(NoShortName::Unmapped) => return (authzid == principal).then(|| principal.to_owned()),
            Err(NoShortName::Failed) => return None,
        };
        if let Some(host) = parts.get(2).filter(|_| !self.drop_host) {
            name.extend(["/", host]);
        }
        if !self.drop_realm {
            name.extend(["@", realm]);
        }
        Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_by(rules: &str, principal: &str, wanted: &str) -> Option<String> {
        let principals = Principals { default_realm: "R".to_owned(), drop_host: false, drop_realm: true };
        principals.name_by(&NameRules::parse(rules).unwrap(), principal, wanted)
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_text_gives_the_name() {
        let rules = r"RULE:[2:$1]([nd]n)s/.*/hdfs/ RULE:[1:$1@$0](.*@\QS.T\E)s/@.*// DEFAULT";
        for (principal, name) in [("nn/h@R", "hdfs/h"), ("nnn/h@R", "nnn/h"), ("nn@R", "nn"), ("a@S.T", "a")] {
            assert_eq!(name_by(rules, principal, "root").as_deref(), Some(name));
        }
    }

    #[test]
    fn an_unmapped_principal_cannot_choose_its_name() {
        for rules in ["", "RULE:[2:$1]", "RULE:[1:$1@x]DEFAULT", "RULE:[1:$3]DEFAULT", "RULE:[1:$]DEFAULT"] {
            assert_eq!(name_by(rules, "a@R", "a@R").as_deref(), Some("a@R"), "{rules}");
            assert_eq!(name_by(rules, "a@R", "root"), None, "{rules}");
        }
    }

    #[test]
    fn a_rule_that_throws_in_java_fails_the_login() {
        for rules in ["RULE:[1:$2](b)DEFAULT", "RULE:[1:$1]s/a/$1/", r"RULE:[1:$1]s/a/\/"] {
            assert_eq!(name_by(rules, "a@R", "a@R"), None, "{rules}");
        }
    }

    #[test]
    fn principals_of_the_default_realm_may_lose_their_host_and_realm() {
        let rules = NameRules::default();
        let names = |drop_host, drop_realm| {
            let principals = Principals { default_realm: "R".to_owned(), drop_host, drop_realm };
            ["a@R", "a/h@R", "a/h@S"].map(|principal| principals.name_by(&rules, principal, principal).unwrap())
        };
        assert_eq!(names(false, false), ["a@R", "a/h@R", "a/h@S"]);
        assert_eq!(names(true, false), ["a@R", "a@R", "a/h@S"]);
        assert_eq!(names(false, true), ["a", "a/h", "a/h@S"]);
        assert_eq!(names(true, true), ["a", "a", "a/h@S"]);
        let principals = Principals { default_realm: "R".to_owned(), ..Principals::default() };
        assert_eq!(principals.name_by(&rules, "a@R", "root@R").as_deref(), Some("a@R"));
        assert_eq!(principals.name_by(&rules, "a@S", "root@R"), None);
        assert_eq!(principals.name_by(&rules, "a@b@c", "a@b@c"), None);
    }
}
