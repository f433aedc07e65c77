//! Serves `/access/evidence`, from which `ringkeeper access suggest` writes an access file.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use ringkeeper_remote::evidence::{Evidence, Live, Row, Rules, Znode};
use ringkeeper_state::access::{AccessRules, Action, Port, Refusal};
use ringkeeper_state::tree::acl::{SUPER, permits};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::tree::{Tree, ZnodeKind};
use ringkeeper_wire::base::{Id, Perms, path};

use crate::access::Recording;
use crate::refusals::{Tables, path_rows};
use crate::visibility::{Visibility, prefix};
use crate::{Control, Failure, compute, forbidden, live_evidence};

/// The bounds of `Evidence::znodes`: their depth, their number, and the children of each.
const DEPTH_MAX: usize = 5;
const ZNODES_MAX: usize = 4096;
const CHILDREN_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 256;

/// The shard describes this many znodes in one turn.
const ZNODES_PER_TURN: usize = 16;

pub(crate) fn identity(id: &Id) -> (String, String) {
    (id.scheme.to_string(), id.id.to_string())
}

fn rules_of(rules: &AccessRules) -> Rules {
    let subtrees = rules
        .subtrees()
        .map(|(path, entries)| (path.to_owned(), entries.iter().map(|it| (identity(&it.id), it.perms)).collect()));
    Rules { users: rules.users().cloned(), subtrees: subtrees.collect() }
}

pub(crate) fn row_of(refusal: &Refusal) -> Row {
    Row {
        identities: refusal.ids.iter().map(identity).collect(),
        address: refusal.address,
        is_admin_port: refusal.port == Port::Admin,
        is_login: refusal.subtree.is_none(),
        was_enforced: refusal.was_enforced,
        paths: path_rows(refusal),
        count_without_path: refusal.count_without_path(),
        first: refusal.first.0,
    }
}

fn evidence_of(tables: &Tables, live: Live) -> Evidence {
    let now = ringkeeper_sys::clock::now().wall.0;
    let mut evidence = Evidence { observed_ms: u64::MAX, unchanged_ms: u64::MAX, live, ..Evidence::default() };
    evidence.present = tables.present.as_ref().map(|it| rules_of(&it.rules));
    evidence.candidate = tables.candidate.as_ref().map(|it| rules_of(&it.rules));
    for file in [&tables.present, &tables.candidate] {
        for table in file.iter().flat_map(|it| &it.of_shards) {
            evidence.rows.extend(table.rows.iter().map(row_of));
            evidence.unlisted += table.unlisted;
            // The time is zero until the shard's first tick.
            let age = |since: i64| if since == 0 { 0 } else { now.saturating_sub(since).max(0) as u64 };
            evidence.observed_ms = evidence.observed_ms.min(age(table.since.0));
            evidence.unchanged_ms = evidence.unchanged_ms.min(age(table.rules_since.0));
        }
    }
    evidence
}

fn has_hashes(evidence: &Evidence) -> bool {
    let files = || evidence.present.iter().chain(&evidence.candidate);
    let in_rules = files().flat_map(|it| it.subtrees.values()).flatten().map(|(identity, _)| identity);
    let of_rows = evidence.all_rows().flat_map(|it| &it.identities);
    let of_clients = evidence.clients().flat_map(|it| &it.identities);
    files().any(|it| it.users.as_ref().is_some_and(|users| !users.is_empty()))
        || in_rules.chain(of_rows).chain(of_clients).any(|(scheme, _)| scheme == "digest")
}

fn paths_in(evidence: &Evidence) -> impl Iterator<Item = &str> {
    let of_rows = evidence.all_rows().flat_map(|row| &row.paths).map(|it| &it.path);
    of_rows.chain(evidence.clients().flat_map(|it| &it.ephemerals)).map(String::as_str)
}

/// Removes the paths that the caller may not see, and notes that they are missing.
fn hide_paths(evidence: &mut Evidence, visibility: &Visibility) {
    let live = &mut evidence.live;
    for row in evidence.rows.iter_mut().chain(&mut live.ephemerals).chain(&mut live.watches) {
        let hidden = row.paths.extract_if(.., |it| !visibility.shows(&it.path));
        row.count_without_path += hidden.map(|it| it.count).sum::<u64>();
    }
    for client in &mut live.clients {
        live.is_incomplete |= client.ephemerals.extract_if(.., |it| !visibility.shows(it)).count() > 0;
    }
}

/// The paths and their ancestors. The shallowest come first, because they matter most.
fn paths_to_describe(evidence: &Evidence) -> Vec<String> {
    let ancestors =
        paths_in(evidence).flat_map(|it| successors(Some(it), |it| path::parent(it))).filter(|it| path::is_valid(it));
    let by_depth = ancestors.map(|it| (it.matches('/').count(), it)).filter(|(depth, _)| *depth <= DEPTH_MAX);
    BTreeSet::from_iter(by_depth).into_iter().take(ZNODES_MAX).map(|(_, it)| it.to_owned()).collect()
}

fn describe(tree: &Tree, path: &str, caller: &[Id], auth: &AuthRules) -> Option<Znode> {
    let node = tree.get(path)?;
    let names = || tree.children(&node).map(|name| (name.len() <= NAME_BYTES_MAX).then(|| name.to_owned())).collect();
    let is_listed = node.stat().num_children as usize <= CHILDREN_MAX && permits(node.acl(), caller, Perms::READ, auth);
    Some(Znode {
        ctime: node.stat().ctime.0,
        is_transient: matches!(node.kind(), ZnodeKind::Container | ZnodeKind::Ttl(_)),
        children: is_listed.then(names).flatten(),
    })
}

pub(crate) async fn show(State(control): State<Control>, request: Parts) -> Result<Json<Evidence>, Failure> {
    let access = control.require_operator(&request, &[], Recording::Off).await?;
    if !access.allows_everywhere(Action::Read) {
        return Err(forbidden("the access rules do not let you read every listed subtree: log in as the super user"));
    }
    let live = live_evidence::collect(&control).await?;
    let tables = Tables::of(&control).await?;
    let (mut evidence, prefixes) = compute(move || {
        let evidence = evidence_of(&tables, live);
        let prefixes = paths_in(&evidence).map(|it| prefix(it).to_owned()).collect();
        (evidence, prefixes)
    })
    .await;
    // The access file is not in the data directory, so the admin key is not enough.
    let is_super = control.identify(&request).is_ok_and(|ids| ids.iter().any(|id| id.scheme == SUPER));
    if has_hashes(&evidence) && !is_super {
        return Err(forbidden("the suggested rules would contain password hashes: log in as the super user"));
    }
    let visibility = control.visibility(&access, prefixes).await?;
    let (mut evidence, paths) = compute(move || {
        hide_paths(&mut evidence, &visibility);
        let paths = paths_to_describe(&evidence);
        (evidence, paths)
    })
    .await;
    for batch in paths.chunks(ZNODES_PER_TURN).map(<[String]>::to_vec) {
        let (caller, auth) = (access.ids.clone(), control.auth.clone());
        let described = control.machines.shard(move |shard, _, _| {
            BTreeMap::from_iter(
                batch.into_iter().map(|path| (path.clone(), describe(shard.tree(), &path, &caller, &auth))),
            )
        });
        evidence.znodes.extend(described.await?);
    }
    Ok(Json(evidence))
}
