//! Warns of rules in the access file that are valid, but probably do not do what their author meant.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ringkeeper_state::access::AccessRules;
use ringkeeper_wire::base::{Id, Perms, path};

use super::entry::is_all_visible;
use super::parse::{EntrySource, Parsed};
use crate::{Config, ConfigNotice, NoticeLevel, Place};

/// Reports each kind of warning once, at the first line that causes it, so a large file cannot flood the log.
pub(super) fn warnings(file: &Path, parsed: &Parsed, config: &Config) -> Vec<ConfigNotice> {
    let (rules, hiding_rule) = (&parsed.rules, rule_hiding_config(&parsed.rules));
    let lockout = format!(
        "the rule of {} locks clients out of /zookeeper/config, where Curator and others read the list of servers; \
         add \"/zookeeper/config\" = [\"world:anyone:r\"]",
        hiding_rule.unwrap_or_default()
    );
    let mut lines = BTreeMap::<&str, BTreeSet<usize>>::new();
    let mut add_warning = |text: Option<_>, line| text.map(|text| lines.entry(text).or_default().insert(line));
    for ((path, entries), source) in rules.subtrees().zip(&parsed.sources) {
        add_warning((hiding_rule == Some(path)).then_some(&*lockout), source.line);
        add_warning(path_warning(path), source.line);
        for (entry, source) in entries.iter().zip(&source.entries) {
            add_warning(entry_warning(&entry.id, source, rules, config), source.line);
        }
    }
    let notice = |(text, lines): (&str, BTreeSet<usize>)| ConfigNotice {
        level: NoticeLevel::Warning,
        place: lines.first().map(|line| Place::Line { file: file.into(), line: *line }),
        text: if lines.len() > 1 { format!("{text} (the first of {} such lines)", lines.len()) } else { text.into() },
    };
    lines.into_iter().map(notice).collect()
}

/// The subtree whose rule keeps an otherwise permitted client from reading `/zookeeper/config`, if there is one.
pub fn rule_hiding_config(rules: &AccessRules) -> Option<&str> {
    let listed = |wanted: &str| rules.subtrees().find(|(path, _)| *path == wanted);
    let (path, entries) = [path::CONFIG, path::ZOOKEEPER, "/"].into_iter().find_map(listed)?;
    let readers = BTreeSet::from_iter(entries.iter().filter(|it| it.perms & Perms::READ != 0).map(|it| &it.id));
    // If `/` has a rule, a client can do nothing unless some rule names its id. So if every id in the file may read
    // `/zookeeper/config`, no working client is locked out.
    let all_clients_may_read = listed("/").is_some()
        && !readers.is_empty()
        && rules.subtrees().flat_map(|(_, entries)| entries).all(|it| readers.contains(&it.id));
    (!all_clients_may_read && !readers.contains(&Id::new("world", "anyone"))).then_some(path)
}

/// Why a path that is to protect a subtree probably names no znode. Every setting with such a path uses this check.
pub(crate) fn path_warning(path: &str) -> Option<&'static str> {
    let names = || path.split('/');
    Some(if path.contains('*') {
        "* is not a wildcard in a path; name the top znode, which covers all znodes below it"
    } else if !is_all_visible(path) || names().any(|name| name.trim() != name) {
        "the path has a stray space or an invisible character; it covers only a znode with exactly that name"
    } else if names().any(|name| name.ends_with([',', ';', ':', '|', '"', '\''])) {
        "a name in the path ends with a separator or a quote; it covers only a znode with exactly that name"
    } else {
        return None;
    })
}

fn entry_warning(id: &Id, source: &EntrySource, rules: &AccessRules, config: &Config) -> Option<&'static str> {
    let (auth, secure, name) = (&config.auth, &config.client.secure, &*id.id);
    let has_other_hash = |(user, hash)| rules.users().and_then(|it| it.get::<str>(user)).is_some_and(|it| it != hash);
    let is_unlisted = |(user, _)| rules.users().is_some_and(|it| !it.contains_key::<str>(user));
    let looks_reversed =
        || name.contains(",CN=") && ["C=", "ST=", "O=", "OU=", "DC="].iter().any(|it| name.starts_with(it));
    Some(match &*id.scheme {
        "sasl" if auth.login.is_none() => {
            "a sasl entry can never match, because this server has no SASL login; set java.security.auth.login.config"
        }
        "sasl" if name.contains('*') || auth.rules.sasl_anybody.as_deref() == Some(name) => {
            "a sasl entry matches only the user of exactly that name, without wildcards or letAnySaslUserDoX; list each user"
        }
        // Do not warn of a name with a realm. A principal that no `auth_to_local` rule maps keeps both its host and its
        // realm, so such an entry can match.
        "sasl" if auth.principals.drop_host && name.contains('/') && !name.contains('@') => {
            "a sasl entry has a host, but kerberos.removeHostFromPrincipal removes it; write the name that \
             `check-config --principal` prints"
        }
        "x509" if !secure.is_on() => "an x509 entry can never match a client, because TLS is off; set secureClientPort",
        "x509" if secure.tls.client_auth == ringkeeper_auth::tls::ClientAuth::None => {
            "an x509 entry can never match, because clients present no certificate; set ssl.clientAuth to need or want"
        }
        "x509" if source.is_respelled && looks_reversed() => {
            "an x509 name may be in reverse order, as OpenSSL prints it; write it as `ringkeeper shell whoami` prints it"
        }
        "digest" if !auth.rules.digest_enabled => {
            "a digest entry can never match; remove DigestAuthenticationProvider.enabled=false"
        }
        "digest" if name.split_once(':').is_some_and(has_other_hash) => {
            "a digest entry can never match, because [users] has another hash for its user; write digest:NAME:PERMISSIONS"
        }
        "digest" if auth.enforce_auth_schemes == ["digest"] && name.split_once(':').is_some_and(is_unlisted) => {
            "the user of a digest entry cannot connect, because only those in [users] satisfy enforce.auth.schemes; add the user there"
        }
        _ => return None,
    })
}
