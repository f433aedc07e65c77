//! The console's write requests: create, set, set ACL and delete.
//! A change names the version that the user saw, and is refused if the znode has changed since.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use base64::prelude::{BASE64_STANDARD, Engine};
use ringkeeper_config::ConsoleMode;
use ringkeeper_state::tree::{ZnodeInfo, ZnodeKind};
use ringkeeper_wire::base::{Acl, Id, OPEN_ACL, Perms, limits, path};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Writer, reply};
use serde::Deserialize;
use serde_json::json;

use super::acl_review::lost_permissions;
use super::session::{conflict, write};
use super::user::{User, check_path};
use super::znodes::{PathQuery, subtree_bytes};
use super::{Answer, Console, bad_request, compute, forbidden, undo};
use ringkeeper_http::Failure;

/// A user of a console in write mode. In read mode a request is refused before its body is read.
pub(super) struct Editor(User);

impl FromRequestParts<Arc<Console>> for Editor {
    type Rejection = Failure;

    async fn from_request_parts(request: &mut Parts, console: &Arc<Console>) -> Result<Editor, Failure> {
        if console.control.config.console.mode != ConsoleMode::Write {
            return Err(forbidden("this console is read-only: set ringkeeper.console=write"));
        }
        User::from_request_parts(request, console).await.map(Editor)
    }
}

impl Editor {
    async fn submit(&self, op: OpCode, path: &str, record: impl FnOnce(&mut Writer<'_>)) -> Answer {
        write(&self.0, op, record).await?;
        tracing::info!(?op, ?path, from = %self.0.address.ip(), "a console user changed the tree");
        Ok(Json(json!({})))
    }
}

/// A znode as the user has read it.
#[derive(Deserialize)]
struct ExpectedVersion {
    path: String,
    /// Detects a znode that was deleted and recreated, whose version has restarted from 0.
    czxid: String,
    version: i32,
}

impl ExpectedVersion {
    /// Checks only the czxid. The leader checks the version when it orders the write.
    async fn check(&self, user: &User) -> Result<(), Failure> {
        if self.version == -1 {
            return Err(bad_request("version -1 would overwrite any change, which the console does not do"));
        }
        let is_same = user.read(&self.path).await?.stat.czxid.to_string() == self.czxid;
        if is_same { Ok(()) } else { Err(conflict()) }
    }
}

fn decoded(value: &str) -> Result<Vec<u8>, Failure> {
    BASE64_STANDARD.decode(value).map_err(|_| bad_request("the value is not in base64"))
}

#[derive(Deserialize)]
pub(super) struct Set {
    #[serde(flatten)]
    expected: ExpectedVersion,
    value: String,
}

pub(super) async fn set(editor: Editor, Json(Set { expected, value }): Json<Set>) -> Answer {
    let data = decoded(&value)?;
    expected.check(&editor.0).await?;
    let record = |w: &mut Writer<'_>| {
        w.text(&expected.path);
        w.buffer(Some(&data));
        w.i32(expected.version);
    };
    editor.submit(OpCode::SetData, &expected.path, record).await
}

#[derive(Deserialize)]
pub(super) struct SetAcl {
    #[serde(flatten)]
    expected: ExpectedVersion,
    acl: Vec<AclEntry>,
    /// Changes nothing, and answers with the permissions that the user would lose.
    #[serde(default)]
    is_preview: bool,
}

#[derive(Deserialize)]
struct AclEntry {
    scheme: String,
    id: String,
    perms: i32,
}

pub(super) async fn set_acl(editor: Editor, Json(SetAcl { expected, acl, is_preview }): Json<SetAcl>) -> Answer {
    let list: Vec<Acl> = acl.iter().map(|it| Acl { perms: it.perms, id: Id::new(&it.scheme, &it.id) }).collect();
    expected.check(&editor.0).await?;
    let (user, present) = (editor.0.clone(), editor.0.read_without_recording(&expected.path).await?);
    let review = compute(move || {
        // Without the permission, the write itself is refused, and that is recorded.
        if !user.may(&present, Perms::ADMIN) {
            return Ok((list, Vec::new()));
        }
        lost_permissions(&list, &present.acl, &user.ids, &user.console.control.auth).map(|lost| (list, lost))
    });
    let (list, lost) = review.await?;
    if is_preview {
        return Ok(Json(json!({ "lost": lost })));
    }
    let record = |w: &mut Writer<'_>| {
        w.text(&expected.path);
        w.acl(&list);
        w.i32(expected.version);
    };
    editor.submit(OpCode::SetAcl, &expected.path, record).await
}

#[derive(Deserialize)]
pub(super) struct Create {
    path: String,
    value: String,
    access: Access,
}

/// The ACL of a new znode: a copy of its parent's, all permissions for its creator, or open to everybody.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Access {
    Parent,
    Creator,
    Open,
}

pub(super) async fn create(editor: Editor, Json(Create { path, value, access }): Json<Create>) -> Answer {
    check_path(&path)?;
    let data = decoded(&value)?;
    editor.0.require_create_access(&path).await?;
    let list = match access {
        Access::Parent => editor.0.read(path::parent(&path).unwrap_or("/")).await?.acl.to_vec(),
        Access::Creator => {
            let list = vec![Acl { perms: Perms::ALL, id: Id::new("auth", "") }];
            lost_permissions(&list, &[], &editor.0.ids, &editor.0.console.control.auth)?;
            list
        }
        Access::Open => OPEN_ACL.to_vec(),
    };
    let record = |w: &mut Writer<'_>| {
        w.text(&path);
        w.buffer(Some(&data));
        w.acl(&list);
        // The create mode: persistent.
        w.i32(0);
    };
    editor.submit(OpCode::Create, &path, record).await
}

/// A znode and its descendants, children before their parents.
async fn subtree(user: &User, path: &str) -> Result<Vec<ZnodeInfo>, Failure> {
    let max = limits::CONSOLE_DELETED_MAX.min(user.console.control.config.znode.multi_ops_max);
    let (mut znodes, mut next) = (vec![user.read(path).await?], Some(0));
    // `read_shard` copies a few znodes at a time from the live tree, so the subtree may grow during the scan.
    while let Some(from) = next {
        let count = znodes.len().max(znodes[0].descendants as usize + 1);
        if count > max {
            return Err(bad_request(format!(
                "this subtree has {count} znodes, and the console deletes at most {max} at once: use `ringkeeper shell rm -r`"
            )));
        }
        let root = path.to_owned();
        let (found, next_cursor) =
            user.console.read_shard(0, move |shard| shard.tree().scan(&root, from, limits::CONSOLE_SLICE)).await?;
        if !found.iter().all(|it| user.may_read(it.znode.path(), &it.acl)) {
            return Err(forbidden("this subtree has znodes that you may not read: log in as a user with permission"));
        }
        znodes.extend(found);
        next = next_cursor;
    }
    znodes.sort_by_key(|it| Reverse(it.znode.path_bytes().len()));
    Ok(znodes)
}

/// The zxid of the last creation, deletion or value change in a subtree. A change of an ACL leaves no zxid in the
/// stat, so the number of those changes follows.
fn last_change(znodes: &[ZnodeInfo]) -> String {
    let zxid = znodes.iter().map(|it| it.stat.mzxid.max(it.stat.pzxid)).max().unwrap_or_default();
    format!("{zxid}+{}", znodes.iter().map(|it| i64::from(it.stat.aversion)).sum::<i64>())
}

/// Shows what a deletion would remove.
pub(super) async fn effect(user: User, Query(PathQuery { path }): Query<PathQuery>) -> Answer {
    const NAMED_MAX: usize = 100;
    let znodes = subtree(&user, &path).await?;
    let parent = user.read_without_recording(path::parent(&path).unwrap_or("/")).await.ok();
    let (znodes, obstacles) = compute(move || {
        let obstacles = undo::obstacles_after_deletion(&user, &znodes, parent.as_ref());
        (znodes, obstacles)
    })
    .await;
    Ok(Json(json!({
        "paths": Vec::from_iter(znodes.iter().rev().take(NAMED_MAX).map(|it| it.znode.path())),
        "obstacles_to_undo": obstacles,
        "descendants": znodes.len() - 1,
        "ephemerals": znodes.iter().filter(|it| matches!(it.kind, ZnodeKind::Ephemeral(_))).count(),
        "bytes": znodes.last().map(subtree_bytes),
        "zxid": last_change(&znodes),
    })))
}

#[derive(Deserialize)]
pub(super) struct Delete {
    path: String,
    /// The subtree's last change, from the preview ([`effect`]). If it differs now, the deletion is refused.
    zxid: String,
}

/// Deletes the whole subtree in one transaction, or nothing.
pub(super) async fn delete(editor: Editor, Json(Delete { path, zxid }): Json<Delete>) -> Answer {
    let znodes = subtree(&editor.0, &path).await?;
    if last_change(&znodes) != zxid {
        return Err(conflict());
    }
    let path_bytes: usize = znodes.iter().map(|it| it.znode.path_bytes().len()).sum();
    if path_bytes > editor.0.console.control.config.client.jute_max_buffer_bytes as usize {
        return Err(bad_request("the paths of this subtree do not fit one request: use `ringkeeper shell rm -r`"));
    }
    let record = |w: &mut Writer<'_>| {
        for info in &znodes {
            // In a request, the error field of a multi header is always -1.
            reply::multi_header(w, OpCode::Delete.code(), -1);
            w.text(info.znode.path());
            w.i32(info.stat.version);
        }
        reply::multi_end(w);
    };
    editor.submit(OpCode::Multi, &path, record).await
}
