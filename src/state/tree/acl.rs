//! ACL lists: checking permissions, normalising a client's list, and redacting a reply (parity 6.1, 6.2).

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::acl_names::{is_sasl_name, is_x509_name};
use ringkeeper_wire::base::{Acl, ErrorCode, Id, OPEN_ACL, limits};
use ringkeeper_wire::codec::request::RawAcl;

use super::auth::{AuthRules, is_digest_id, sasl_matches};
use super::{AclId, ip};

/// The scheme of the super user, who is allowed everything.
pub const SUPER: &str = "super";

/// For up to this many identities, the list is scanned once for each.
const SCANNED_IDS_MAX: usize = 8;

/// A check with at most this many comparisons is cheaper than remembering its result.
pub const UNCACHED_COMPARISONS_MAX: usize = 16;

fn is_world(id: &Id) -> bool {
    &*id.scheme == "world" && &*id.id == "anyone"
}

/// Whether any of the `wanted` permission bits is granted to a caller with these ids (parity ).
///
/// A null or empty list grants everything. ZK: ZooKeeperServer.checkACL.
pub fn permits(list: &[Acl], ids: &[Id], wanted: i32, rules: &AuthRules) -> bool {
    if rules.skip_acl || list.is_empty() {
        return true;
    }
    let granting = || list.iter().filter(|acl| acl.perms & wanted != 0).map(|acl| &acl.id);
    granting().any(is_world)
        || ids.iter().any(|id| &*id.scheme == SUPER)
        || ids.len() > SCANNED_IDS_MAX && rules.digest_enabled && {
            // Only digest logins can be many. One pass over the list serves them all.
            let logins = BTreeSet::from_iter(ids.iter().filter(|id| &*id.scheme == "digest").map(|id| &id.id));
            granting().any(|entry| &*entry.scheme == "digest" && logins.contains(&entry.id))
        }
        || ids.iter().any(|id| {
            // Each scheme compares ids in its own way. An unknown scheme never matches.
            let mut same_scheme = granting().filter(|entry| entry.scheme == id.scheme);
            match &*id.scheme {
                "ip" => ip::Caller::new(&id.id).is_some_and(|caller| same_scheme.any(|entry| caller.is_in(&entry.id))),
                "digest" if ids.len() > SCANNED_IDS_MAX => false,
                "digest" => rules.digest_enabled && same_scheme.any(|entry| entry.id == id.id),
                "x509" => rules.x509_enabled && same_scheme.any(|entry| entry.id == id.id),
                "sasl" => rules.sasl_enabled && same_scheme.any(|entry| sasl_matches(rules, &id.id, &entry.id)),
                _ => false,
            }
        })
}

/// The results of [`permits`] for one request of one client. A request may name thousands of znodes with the same long
/// list. With this cache it scans each list once, so its cost is linear in its own size.
#[derive(Default)]
pub struct Verdicts(Cell<Option<Box<KnownVerdicts>>>);

/// Boxed, so that a request without long lists pays nothing.
#[derive(Default)]
struct KnownVerdicts(BTreeMap<(AclId, i32), bool>);

impl Verdicts {
    /// As [`permits`]. `list` is the list with this `id`. All calls must pass the same `ids` and `rules`.
    pub fn permits(&self, (id, list): (AclId, &[Acl]), ids: &[Id], wanted: i32, rules: &AuthRules) -> bool {
        if list.len() * ids.len() <= UNCACHED_COMPARISONS_MAX {
            return permits(list, ids, wanted, rules);
        }
        let mut known = self.0.take().unwrap_or_default();
        let verdict = *known.0.entry((id, wanted)).or_insert_with(|| permits(list, ids, wanted, rules));
        self.0.set(Some(known));
        verdict
    }
}

/// Converts a client's ACL into the list to store: removes duplicates and expands the scheme `auth` (parity
/// A-10..A-18). Returns `InvalidAcl` if the list is empty, invalid or too long.
///
/// The list is validated before it is known whether the client may write at all, so this must be cheap for any list.
///
/// ZK: PrepRequestProcessor.fixupACL.
pub(crate) fn normalise(raw: &RawAcl, ids: &[Id], rules: &AuthRules) -> Result<Cow<'static, [Acl]>, ErrorCode> {
    let raw = match raw {
        RawAcl::Open => return Ok(Cow::Borrowed(&OPEN_ACL)),
        RawAcl::List(raw) => raw.as_deref().unwrap_or_default(),
    };
    if raw.is_empty() || raw.len() > limits::ACL_ENTRIES_MAX {
        return Err(ErrorCode::InvalidAcl);
    }
    let mut list = Vec::with_capacity(raw.len());
    let mut seen = BTreeSet::new();
    for acl in raw {
        let acl = acl.as_ref().ok_or(ErrorCode::InvalidAcl)?;
        if raw.len() > 1 && !seen.insert(acl) {
            continue;
        }
        match &*acl.id.scheme {
            "world" if is_world(&acl.id) => list.push(acl.clone()),
            "auth" => {
                let before = list.len();
                let own = ids.iter().filter(|id| rules.proves(&id.scheme));
                list.extend(own.map(|id| Acl { perms: acl.perms, id: id.clone() }));
                if list.len() == before || list.len() > limits::ACL_ENTRIES_MAX {
                    return Err(ErrorCode::InvalidAcl);
                }
            }
            "ip" if ip::is_network(&acl.id.id) => list.push(acl.clone()),
            "digest" if rules.digest_enabled && is_digest_id(&acl.id.id) => list.push(acl.clone()),
            "x509" if rules.x509_enabled && is_x509_name(&acl.id.id) => list.push(acl.clone()),
            "sasl" if rules.sasl_enabled && is_sasl_name(&acl.id.id) => list.push(acl.clone()),
            _ => return Err(ErrorCode::InvalidAcl),
        }
    }
    Ok(Cow::Owned(list))
}

/// The list as a caller without ADMIN sees it: no password hash (parity OPR-02).
pub fn redact(list: &[Acl]) -> Vec<Acl> {
    let hide = |acl: &Acl| match acl.id.id.split_once(':') {
        Some((user, _)) if &*acl.id.scheme == "digest" => {
            Acl { perms: acl.perms, id: Id::new("digest", &format!("{user}:x")) }
        }
        _ => acl.clone(),
    };
    list.iter().map(hide).collect()
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::Perms;

    use super::*;

    fn acl(perms: i32, scheme: &str, id: &str) -> Acl {
        Acl { perms, id: Id::new(scheme, id) }
    }

    #[test]
    fn a_permission_is_granted_by_world_by_super_or_by_a_matching_entry() {
        let rules = AuthRules::default();
        let me = [Id::new("ip", "10.0.0.1"), Id::new("digest", "me:hash")];
        let read = Perms::READ;
        assert!(permits(&[], &[], read, &rules));
        assert!(permits(&[acl(read, "world", "anyone")], &[], read, &rules));
        assert!(!permits(&[acl(read, "world", "anyone")], &me, Perms::WRITE, &rules));
        assert!(permits(&[acl(read, "world", "anyone")], &me, Perms::WRITE | read, &rules));
        assert!(permits(&[acl(read, "digest", "me:hash")], &me, read, &rules));
        assert!(!permits(&[acl(read, "digest", "you:hash")], &me, read, &rules));
        assert!(permits(&[acl(read, "ip", "10.0.0.0/8")], &me, read, &rules));
        assert!(!permits(&[acl(read, "sasl", "me:hash")], &[Id::new("sasl", "me:hash")], read, &rules));
        assert!(!permits(&[acl(read, "world", "someone")], &me, read, &rules));
        assert!(permits(&[acl(0, "digest", "you:hash")], &[Id::new("super", "")], read, &rules));
        assert!(permits(&[acl(0, "digest", "you:hash")], &[], read, &AuthRules { skip_acl: true, ..rules.clone() }));
        let off = AuthRules { digest_enabled: false, ..rules };
        assert!(!permits(&[acl(read, "digest", "me:hash")], &me, read, &off));
    }

    #[test]
    fn many_logins_match_as_few_do() {
        let rules = AuthRules::default();
        let ids = Vec::from_iter((0..20).map(|n| Id::new("digest", &format!("u{n}:h"))).chain([Id::new("ip", "::1")]));
        let may_read = |entry, rules: &AuthRules| permits(&[acl(1, "digest", "x:h"), entry], &ids, Perms::READ, rules);
        assert!(may_read(acl(1, "digest", "u19:h"), &rules) && may_read(acl(1, "ip", "::1"), &rules));
        assert!(!may_read(acl(2, "digest", "u19:h"), &rules) && !may_read(acl(1, "x509", "u19:h"), &rules));
        assert!(!may_read(acl(1, "digest", "u19:h"), &AuthRules { digest_enabled: false, ..rules }));
    }

    #[test]
    fn a_request_scans_a_long_list_once_for_each_permission() {
        let (rules, me, verdicts) = (AuthRules::default(), [Id::new("digest", "me:h")], Verdicts::default());
        let [mine, other] = ["me:h", "you:h"].map(|id| vec![acl(Perms::READ, "digest", id); 100]);
        assert!(verdicts.permits((AclId(1), &mine), &me, Perms::READ, &rules));
        assert!(verdicts.permits((AclId(1), &other), &me, Perms::READ, &rules), "the list is not read again");
        assert!(!verdicts.permits((AclId(1), &mine), &me, Perms::WRITE, &rules));
        assert!(!verdicts.permits((AclId(2), &other), &me, Perms::READ, &rules));
    }

    #[test]
    fn lists_are_normalised_or_refused() {
        let rules = AuthRules::default();
        let me = [Id::new("ip", "10.0.0.1"), Id::new("digest", "me:h"), Id::new("super", ""), Id::new("digest", "i:h")];
        let normalised =
            |ids: &[Id], list: Option<Vec<_>>| normalise(&RawAcl::List(list), ids, &rules).map(Cow::into_owned);
        let fix = |list: &[Acl]| normalised(&me, Some(list.iter().cloned().map(Some).collect()));
        let invalid = Err(ErrorCode::InvalidAcl);
        assert_eq!(normalised(&me, None), invalid);
        assert_eq!(normalised(&me, Some(vec![])), invalid);
        assert_eq!(normalised(&me, Some(vec![None])), invalid);
        let open = acl(31, "world", "anyone");
        assert_eq!(fix(&[open.clone(), open.clone()]), Ok(vec![open.clone()]));
        assert_eq!(fix(&[acl(1, "world", "x")]), invalid);
        assert_eq!(fix(&[acl(1 << 20, "world", "anyone")]), Ok(vec![acl(1 << 20, "world", "anyone")]));
        // Duplicates among the ids that `auth` stands for are kept.
        assert_eq!(
            fix(&[acl(3, "digest", "me:h"), acl(3, "auth", "whatever")]),
            Ok(vec![acl(3, "digest", "me:h"), acl(3, "digest", "me:h"), acl(3, "digest", "i:h")])
        );
        assert_eq!(normalised(&me[..1], Some(vec![Some(acl(3, "auth", ""))])), invalid);
        assert_eq!(fix(&[acl(1, "ip", "10.0.0.0/8")]), Ok(vec![acl(1, "ip", "10.0.0.0/8")]));
        assert_eq!(fix(&[acl(1, "ip", "10.0.0.0/99")]), invalid);
        for bad in ["nocolon", "a:", "a:b:c"] {
            assert_eq!(fix(&[acl(1, "digest", bad)]), invalid, "{bad}");
        }
        assert_eq!(fix(&[acl(1, "super", "")]), invalid);
        assert_eq!(fix(&[acl(1, "nobody", "x")]), invalid);
    }

    #[test]
    fn certificates_count_where_clients_can_show_them() {
        let on = AuthRules { x509_enabled: true, ..AuthRules::default() };
        let off = AuthRules::default();
        let me = [Id::new("x509", "CN=me,O=us")];
        let list = [acl(1, "x509", "CN=me,O=us")];
        assert!(permits(&list, &me, 1, &on) && !permits(&list, &me, 1, &off));
        assert!(!permits(&list, &[Id::new("x509", "CN=you,O=us")], 1, &on));
        let fix = |entry: Acl, rules: &AuthRules| {
            normalise(&RawAcl::List(Some(vec![Some(entry)])), &me, rules).map(Cow::into_owned)
        };
        assert_eq!(fix(list[0].clone(), &on), Ok(list.to_vec()));
        assert_eq!(fix(acl(1, "auth", ""), &on), Ok(list.to_vec()));
        assert_eq!(fix(acl(1, "x509", "me"), &on), Err(ErrorCode::InvalidAcl));
        assert_eq!(fix(list[0].clone(), &off), Err(ErrorCode::InvalidAcl));
    }

    #[test]
    fn users_count_where_their_scheme_is_named() {
        let on = AuthRules { sasl_enabled: true, sasl_anybody: Some("everybody".into()), ..AuthRules::default() };
        let off = AuthRules::default();
        let (me, root) = ([Id::new("sasl", "me")], [Id::new("sasl", "super")]);
        let list = [acl(1, "sasl", "me")];
        assert!(permits(&list, &me, 1, &on) && permits(&list, &root, 1, &on) && !permits(&list, &me, 1, &off));
        assert!(!permits(&[acl(1, "sasl", "you")], &me, 1, &on) && !permits(&[acl(1, "digest", "me")], &root, 1, &on));
        assert!(permits(&[acl(1, "sasl", "everybody")], &me, 1, &on));
        let fix = |entry: Acl, rules: &AuthRules| {
            normalise(&RawAcl::List(Some(vec![Some(entry)])), &me, rules).map(Cow::into_owned)
        };
        assert_eq!(fix(list[0].clone(), &on), Ok(list.to_vec()));
        assert_eq!(fix(acl(1, "auth", ""), &on), Ok(list.to_vec()));
        assert_eq!(fix(acl(1, "sasl", "a@b@c"), &on), Err(ErrorCode::InvalidAcl));
        assert_eq!(fix(list[0].clone(), &off), Err(ErrorCode::InvalidAcl));
    }

    #[test]
    fn a_list_is_as_long_as_the_limit_and_no_longer_not_even_by_what_auth_stands_for() {
        let rules = AuthRules::default();
        let me = [Id::new("digest", "me:h"), Id::new("digest", "i:h")];
        let entries = |count: usize, scheme: &str, id: &str| -> RawAcl {
            RawAcl::List(Some((0..count).map(|perms| Some(acl(perms as i32, scheme, id))).collect()))
        };
        let length = |raw: RawAcl| normalise(&raw, &me, &rules).map(|list| list.len());
        let max = limits::ACL_ENTRIES_MAX;
        assert_eq!(length(entries(max, "ip", "::")), Ok(max));
        assert_eq!(length(entries(max + 1, "ip", "::")), Err(ErrorCode::InvalidAcl));
        assert_eq!(length(entries(max / 2, "auth", "")), Ok(max));
        assert_eq!(length(entries(max / 2 + 1, "auth", "")), Err(ErrorCode::InvalidAcl));
    }

    #[test]
    fn hashes_are_hidden_and_nothing_else() {
        let list = [acl(1, "digest", "u:a:b"), acl(2, "digest", "bare"), acl(3, "ip", "::1")];
        assert_eq!(redact(&list), [acl(1, "digest", "u:x"), acl(2, "digest", "bare"), acl(3, "ip", "::1")]);
    }
}
