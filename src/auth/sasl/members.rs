//! The settings for SASL between members: how connecting members must authenticate, and which account this member uses
//! when it connects.

use super::{Account, Keytab, Mechanism};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GuardSettings {
    /// How members that connect to this member authenticate.
    pub callers: Mechanism,
    /// Whether a member that does not authenticate is refused (`quorum.auth.serverRequireSasl`).
    pub is_required: bool,
    /// This member's account. `None` if it does not authenticate (`quorum.auth.learnerRequireSasl=false`).
    pub account: Option<Account>,
    /// Kerberos: the principal of the member to connect to, with `_HOST` for its host
    /// (`quorum.auth.kerberos.servicePrincipal`).
    pub service: String,
    /// Kerberos: the hosts in the list of servers. A connecting member's principal must name one of these hosts.
    pub hosts: Vec<String>,
}

impl GuardSettings {
    /// Summarizes the settings in one line for the operator.
    pub fn line(&self) -> String {
        let must = if self.is_required { "must" } else { "may" };
        let does = if self.account.is_some() { "logs in" } else { "does not log in" };
        let how = match &self.callers {
            Mechanism::DigestMd5(users) => format!("as one of {} users", users.len()),
            Mechanism::Kerberos(_) => format!("by Kerberos as a principal of {}", self.hosts.join(" or ")),
        };
        format!("SASL: connecting members {must} log in {how}; this member {does} to the others")
    }

    /// The Kerberos principal of the member at `host`. `caller` is this member's own account, which supplies the realm
    /// if `service` has none. For example, `zk/_HOST` becomes `zk/b@R` for the host `b` and the caller `zk/a@R`.
    pub fn service_at(&self, host: &str, caller: &Keytab) -> String {
        let service = self.service.replace("/_HOST", &format!("/{}", host.to_lowercase()));
        match caller.principal.as_deref().and_then(|principal| principal.split_once('@')) {
            Some((_, realm)) if !service.contains('@') => format!("{service}@{realm}"),
            _ => service,
        }
    }

    /// The Kerberos keytabs that this member needs.
    pub fn keytabs(&self) -> impl Iterator<Item = &Keytab> {
        self.callers.keytab().into_iter().chain(self.account.as_ref().and_then(Account::keytab))
    }
}
