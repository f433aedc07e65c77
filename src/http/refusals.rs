//! Lists the clients that the access rules have refused, or would refuse in report mode.
//! `/access/refusals` serves `ringkeeper access refusals` in every console mode.

use std::collections::BTreeSet;
use std::iter::successors;
use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use ringkeeper_remote::refusals::{MemberTable, PathRow, Row, merge};
use ringkeeper_state::access::{AccessRules, Action, Enforcer, Recorded, Refusal, RefusalTable, Requester};
use ringkeeper_state::tree::ZnodeKind;
use ringkeeper_wire::base::{Perms, limits, path};

use crate::access::{CallerAccess, Recording};
use crate::compute;
use crate::visibility::prefix;
use crate::{Control, Failure};

/// The znodes that an application needs, but may be unable to create. These are the ancestors of each listed subtree,
/// and the subtree's root if some reader lacks CREATE there. Znodes that anybody may create are left out.
fn needed_znodes(rules: &AccessRules) -> impl Iterator<Item = &str> {
    let ancestors = rules.subtrees().flat_map(|(top, _)| successors(path::parent(top), |it| path::parent(it)));
    let has_mere_reader = |(_, entries): &(&str, &[ringkeeper_wire::base::Acl])| {
        let creators = BTreeSet::from_iter(entries.iter().filter(|it| it.perms & Perms::CREATE != 0).map(|it| &it.id));
        entries.iter().any(|it| it.perms & Perms::READ != 0 && !creators.contains(&it.id))
    };
    let anonymous = Requester { ids: &[], address: Ipv4Addr::UNSPECIFIED.into() };
    let tops = rules.subtrees().filter(has_mere_reader).map(|(top, _)| top);
    ancestors.chain(tops).filter(move |it| rules.decide(&anonymous, Action::Create, it.as_bytes()).is_err())
}

/// Finds container and TTL znodes that an application may be unable to create again, so that the operator can be warned.
///
/// Suppose that a rule gives `/apps/a` to one client, and that `/apps` is a container. The server deletes `/apps` once
/// it is empty. The client may then lack the permission to create `/apps` again. No refusal shows this in advance,
/// because nothing is refused while `/apps` exists.
async fn transient_parents(control: &Control) -> Result<Vec<String>, Failure> {
    let Some(enforcer) = control.enforcer().await? else { return Ok(Vec::new()) };
    let parents = compute(move || {
        let needed = BTreeSet::from_iter(enforcer.files().flat_map(|file| needed_znodes(&file.rules)));
        Vec::from_iter(needed.into_iter().map(str::to_owned))
    });
    let mut found = Vec::new();
    for batch in parents.await.chunks(limits::CONSOLE_SLICE as usize) {
        let mut batch = batch.to_vec();
        let transient = control.machines.shard(move |shard, _, _| {
            batch.retain(|it| {
                matches!(shard.tree().get(it).map(|node| node.kind()), Some(ZnodeKind::Container | ZnodeKind::Ttl(_)))
            });
            batch
        });
        found.extend(transient.await?);
    }
    Ok(found)
}

/// The rules of one file, and what each shard has recorded under them.
pub(crate) struct FileTables {
    pub rules: Arc<AccessRules>,
    pub of_shards: Vec<RefusalTable>,
}

#[derive(Default)]
pub(crate) struct Tables {
    pub present: Option<FileTables>,
    pub mode: &'static str,
    pub candidate: Option<FileTables>,
}

impl Tables {
    pub(crate) async fn of(control: &Control) -> Result<Tables, Failure> {
        let enforcers = control.machines.shards(|shard, _, _| shard.enforcer()).await?;
        let tables = compute(move || {
            let Some(Some(first)) = enforcers.first() else { return Tables::default() };
            let tables = |file: fn(&Enforcer) -> Option<&Recorded>| {
                let rules = file(first)?.rules.clone();
                // During a reload, some shards still have the previous rules.
                let current = enforcers.iter().flatten().filter_map(|it| file(it)).filter(|it| it.rules == rules);
                let of_shards = current.map(Recorded::table).collect();
                Some(FileTables { rules, of_shards })
            };
            let (present, candidate) = (tables(|it| it.present.as_deref()), tables(|it| it.candidate.as_deref()));
            Tables { present, mode: first.mode.name(), candidate }
        });
        Ok(tables.await)
    }
}

pub(crate) fn path_rows(refusal: &Refusal) -> Vec<PathRow> {
    let paths = refusal.paths.as_slice().iter().map(|it| PathRow {
        path: it.path.clone(),
        is_subtree: it.is_subtree,
        operations: it.actions().map(|action| action.name().to_owned()).collect(),
        count: it.count,
    });
    paths.collect()
}

/// The merged rows of one file, and the number of refusals that have no row.
fn rows_of(file: Option<&FileTables>) -> (Vec<Row>, u64) {
    let row = |it: &Refusal| Row {
        identity: it.identity.clone(),
        address: it.address.to_string(),
        subtree: it.subtree.clone(),
        permission: it.permission.to_owned(),
        count: it.count,
        paths: path_rows(it),
        first: Some(it.first.0),
        last: Some(it.last.0),
    };
    let tables = || file.iter().flat_map(|it| &it.of_shards);
    (merge(tables().flat_map(|it| &it.rows).map(row)), tables().map(|it| it.unlisted).sum())
}

/// Removes the paths that the reader of the table may not see.
pub async fn hide_paths(control: &Control, tables: [&mut Vec<Row>; 2], reader: &CallerAccess) -> Result<(), Failure> {
    let paths = tables.iter().flat_map(|rows| rows.iter()).flat_map(|row| &row.paths);
    let prefixes = paths.map(|it| prefix(&it.path).to_owned()).collect();
    let visibility = control.visibility(reader, prefixes).await?;
    tables.into_iter().flatten().for_each(|row| row.paths.retain(|it| visibility.shows(&it.path)));
    Ok(())
}

pub async fn own_table(control: &Control, reader: &CallerAccess) -> Result<MemberTable, Failure> {
    let (tables, transient_parents) = (Tables::of(control).await?, transient_parents(control).await?);
    let merged = compute(move || {
        let Tables { present, mode, candidate, .. } = &tables;
        let [(refusals, unlisted), (candidate_refusals, candidate_unlisted)] =
            [present, candidate].map(|it| rows_of(it.as_ref()));
        let since = present.iter().chain(candidate).flat_map(|it| &it.of_shards).map(|it| it.rules_since.0);
        MemberTable {
            mode: present.as_ref().map(|_| (*mode).to_owned()),
            fingerprint: present.as_ref().map(|it| it.rules.fingerprint().to_owned()),
            candidate: candidate.as_ref().map(|it| it.rules.fingerprint().to_owned()),
            since: since.max().filter(|it| *it > 0),
            transient_parents,
            refusals,
            unlisted,
            candidate_refusals,
            candidate_unlisted,
        }
    });
    let mut table = merged.await;
    hide_paths(control, [&mut table.refusals, &mut table.candidate_refusals], reader).await?;
    Ok(table)
}

pub(crate) async fn from_cli(State(control): State<Control>, request: Parts) -> Result<Json<MemberTable>, Failure> {
    let reader = control.require_operator(&request, &[], Recording::Off).await?;
    own_table(&control, &reader).await.map(Json)
}
