//! The shell commands that identify clients: `who`, `owner`, `watchers` and `whoami`.

use ringkeeper_machines::admin::recipes::{self, Kind};
use ringkeeper_remote::console::Watcher;
use ringkeeper_wire::base::{WallMs, path};

use super::server_info::{Scope, ServerInfo};
use crate::error::{Explain, NEGATIVE_RESULT, Outcome};
use crate::operate::comma_separated;
use crate::output::{Cell, Format, Style, note};
use crate::znodes::context::Context;
use crate::znodes::walk::{Visit, Walk, WalkOptions};

/// A table cell for `text`. An empty text means that the value is unknown.
pub(super) fn text_or_none(text: &str) -> Cell {
    if text.is_empty() { Cell::None } else { Cell::text(text) }
}

pub(super) fn member(id: Option<&String>) -> Cell {
    id.map_or(Cell::None, Cell::text)
}

/// Lists the owners of the ephemeral znodes at or directly below `path`. Their roles are inferred from the names that
/// well-known recipes (locks, elections, group membership) give to znodes.
pub(super) fn who(shell: &Context, path: &str) -> Outcome {
    let (path, client) = (shell.path(path)?, shell.client()?);
    let walk = Walk::new(&client, &path, WalkOptions { depth: Some(1), data: true, ..WalkOptions::default() });
    let ephemeral = walk.filter(|visit| !visit.as_ref().is_ok_and(|visit| visit.stat.ephemeral_owner.0 == 0));
    let visits: Vec<Visit> = ephemeral.collect::<Outcome<_>>()?;
    let names: Vec<&str> = visits.iter().map(|visit| path::name(&visit.path)).collect();
    let recipe = match visits.first().map(|visit| visit.depth) {
        None => {
            note(&format!("Nobody: {path} is not ephemeral, and has no ephemeral children."));
            return Err(NEGATIVE_RESULT);
        }
        // The path itself is ephemeral. It may be a leader znode, whose owner is the leader.
        Some(0) => recipes::recognise_leader_znode(&path),
        Some(_) => recipes::recognise(&names),
    };
    let mut roles = Vec::new();
    if let Some(recipe) = &recipe {
        let role = |contender: &recipes::Contender| match (contender.holds, recipe.kind) {
            (false, _) => "waits",
            (_, Kind::Election) => "leads",
            (_, Kind::Party) => "present",
            _ if contender.is_reader => "reads",
            _ => "holds",
        };
        roles.extend(recipe.contenders.iter().map(|contender| (role(contender), &visits[contender.index])));
    } else {
        roles.extend(visits.iter().map(|visit| ("present", visit)));
    }
    let sessions: Vec<String> = roles.iter().map(|(_, visit)| visit.stat.ephemeral_owner.to_string()).collect();
    let peers = ServerInfo::find(shell).clients_of(&sessions);
    let row = |((role, visit), session): (&(&str, &Visit), &String)| {
        vec![
            Cell::Text((*role).to_owned(), if *role == "waits" { Style::Normal } else { Style::Green }),
            Cell::Time(visit.stat.ctime),
            peers.get(session).map_or(Cell::None, |peer| text_or_none(&peer.host)),
            Cell::text(session),
            Cell::Data(visit.data.clone().unwrap_or_default()),
            Cell::text(path::name(&visit.path)),
        ]
    };
    // Recipes generate long znode names that mean nothing to people, so a table omits the last column for them.
    let columns = if recipe.is_some() && shell.out().format == Format::Table { 5 } else { 6 };
    let keys = ["role", "joined", "host", "session", "value", "name"];
    shell.out().table(&keys[..columns], &roles.iter().zip(&sessions).map(row).collect::<Vec<_>>())
}

pub(super) fn owner(shell: &Context, path: &str) -> Outcome {
    let path = shell.path(path)?;
    let stat = shell.client()?.stat(&path, false).wait().about(&path)?;
    if stat.ephemeral_owner.0 == 0 {
        note(&format!("Nobody: {path} is not ephemeral."));
        return Err(NEGATIVE_RESULT);
    }
    let session = stat.ephemeral_owner.to_string();
    let peer = ServerInfo::find(shell).clients_of(std::slice::from_ref(&session)).remove(&session);
    let details = peer.map_or([const { Cell::None }; 5], |peer| {
        [
            text_or_none(&peer.host),
            Cell::Count(peer.port.into()),
            text_or_none(&peer.users.join(",")),
            member(peer.member.as_ref()),
            Cell::Time(WallMs(peer.since)),
        ]
    });
    let row: Vec<Cell> = [Cell::text(session)].into_iter().chain(details).collect();
    shell.out().record(&["session", "host", "port", "user", "member", "connected"], &row)
}

pub(super) fn watchers(shell: &Context, path: &str, is_recursive: bool) -> Outcome {
    let path = shell.path(path)?;
    // Connect first, to report a connection or login error. `ServerInfo::find` would ignore it.
    shell.client()?;
    let watchers = ServerInfo::find(shell)
        .watchers(&path, if is_recursive { Scope::Subtree } else { Scope::Znode })?
        .report_warnings();
    if watchers.is_empty() {
        note(&format!("No watcher of {path} was found."));
        return Err(NEGATIVE_RESULT);
    }
    let row = |peer: &Watcher| {
        let kinds = comma_separated(&peer.kinds);
        vec![Cell::text(&peer.session), text_or_none(&peer.host), member(peer.member.as_ref()), text_or_none(&kinds)]
    };
    shell.out().table(&["session", "host", "member", "kinds"], &watchers.iter().map(row).collect::<Vec<_>>())
}

pub(super) fn who_am_i(shell: &Context) -> Outcome {
    let ids = shell.client()?.who_am_i().wait().about("whoami, which ZooKeeper has since 3.7")?;
    let rows: Vec<_> = ids.iter().map(|id| vec![Cell::text(&id.scheme), Cell::text(&id.id)]).collect();
    shell.out().table(&["scheme", "id"], &rows)
}
