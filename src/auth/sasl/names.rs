//! How Kerberos' principals become names of users.

pub use ringkeeper_wire::base::acl_names::is_sasl_name as is_name;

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
    /// The user name of `principal`, whose authorization id is `wanted`. In the default realm `wanted` is ignored, as
    /// by ZooKeeper; a principal of another realm keeps its whole name. `None`: it asks for another user's name.
    pub fn name(&self, principal: &str, wanted: &str) -> Option<String> {
        let (who, realm) = principal.split_once('@').filter(|_| is_name(principal))?;
        if realm != self.default_realm {
            return (wanted == principal).then(|| principal.to_owned());
        }
        let who = if self.drop_host { who.split('/').next().unwrap_or(who) } else { who };
        Some(if self.drop_realm { who.to_owned() } else { format!("{who}@{realm}") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_of_the_default_realm_may_lose_their_host_and_realm() {
        let names = |drop_host, drop_realm| {
            let principals = Principals { default_realm: "R".to_owned(), drop_host, drop_realm };
            ["a@R", "a/h@R", "a/h@S"].map(|principal| principals.name(principal, principal).unwrap())
        };
        assert_eq!(names(false, false), ["a@R", "a/h@R", "a/h@S"]);
        assert_eq!(names(true, false), ["a@R", "a@R", "a/h@S"]);
        assert_eq!(names(false, true), ["a", "a/h", "a/h@S"]);
        assert_eq!(names(true, true), ["a", "a", "a/h@S"]);
        let principals = Principals { default_realm: "R".to_owned(), ..Principals::default() };
        assert_eq!(principals.name("a@R", "root@R").as_deref(), Some("a@R"));
        assert_eq!(principals.name("a@S", "root@R"), None);
        assert_eq!(principals.name("a@b@c", "a@b@c"), None);
    }
}
