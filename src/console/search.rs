//! The console's search for names or values below a znode. Each request scans a part, and returns a cursor for the
//! next.

use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use ringkeeper_state::tree::ZnodeInfo;
use ringkeeper_sys::gzip;
use ringkeeper_sys::text::find_ignoring_ascii_case;
use ringkeeper_wire::base::{limits, path};
use serde::Deserialize;
use serde_json::{Value, json};

use super::user::User;
use super::znodes::name_contains;
use super::{Answer, compute};

/// A request stops scanning after this long, or with `MATCHES_MAX` matches.
const SCAN_TIME_MAX: Duration = Duration::from_millis(250);
const MATCHES_MAX: usize = 100;

/// A gzip value is searched if the page would show it unpacked, until a slice of znodes has used up its budget.
const UNPACKED_BYTES_MAX: usize = 4_000_000;
const SLICE_UNPACKED_BYTES_MAX: usize = 128 << 20;

const EXCERPT_BYTES: usize = 100;
const BYTES_BEFORE_MATCH: usize = 30;

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Search {
    path: String,
    text: String,
    /// If true, searches the values. Otherwise searches the znodes' names.
    values: bool,
    /// The cursor: `next` from the previous answer, or 0.
    from: u32,
}

pub(super) async fn search(user: User, Query(Search { path, text, values, from }): Query<Search>) -> Answer {
    // Fails unless the user may read `path`. Each match must be readable too, and so must its ancestors from `path`
    // downwards (`can_discover`).
    user.read(&path).await?;
    let (began, mut next, mut searched, mut found) = (Instant::now(), Some(from), 0, Vec::new());
    let mut unsearched = 0;
    while let Some(from) = next.filter(|_| found.len() < MATCHES_MAX && began.elapsed() < SCAN_TIME_MAX) {
        let root = path.clone();
        let (infos, next_cursor) =
            user.console.read_shard(0, move |shard| shard.tree().scan(&root, from, limits::CONSOLE_SLICE)).await?;
        (next, searched) = (next_cursor, searched + infos.len());
        let (user, root, text) = (user.clone(), path.clone(), text.to_ascii_lowercase());
        let matches = compute(move || {
            let is_shown = |it: &&ZnodeInfo| {
                it.znode.path_bytes().len() <= limits::CONSOLE_PATH_BYTES_MAX
                    && user.can_discover(it.znode.path(), &it.guards, &root)
                    && user.may_read(it.znode.path(), &it.acl)
            };
            let mut unpacker = Unpacker { budget: SLICE_UNPACKED_BYTES_MAX, skipped: 0 };
            let matches = infos.iter().filter(is_shown).filter_map(|it| matched(it, &text, values, &mut unpacker));
            (Vec::from_iter(matches), unpacker.skipped)
        });
        let (matches, skipped) = matches.await;
        found.extend(matches);
        unsearched += skipped;
    }
    Ok(Json(json!({ "found": found, "searched": searched, "unsearched": unsearched, "next": next })))
}

struct Unpacker {
    budget: usize,
    /// How many values were too large.
    skipped: usize,
}

impl Unpacker {
    /// `None` if the value is not gzip, is damaged, or is too large.
    fn unpack(&mut self, value: &[u8]) -> Option<Vec<u8>> {
        let bytes_max = UNPACKED_BYTES_MAX.min(self.budget);
        let result = gzip::is_packed(value).then(|| gzip::unpack(value, bytes_max))?;
        self.skipped += usize::from(matches!(result, Ok(None)));
        let content = result.ok().flatten();
        self.budget -= content.as_ref().map_or(bytes_max, Vec::len);
        content
    }
}

/// `text` is in lower case.
fn matched(info: &ZnodeInfo, text: &str, in_value: bool, unpacker: &mut Unpacker) -> Option<Value> {
    let (path, data) = (info.znode.path(), info.znode.data().unwrap_or_default());
    if !in_value && !name_contains(path::name(path), text) {
        return None;
    }
    let content = unpacker.unpack(data);
    let bytes = content.as_deref().unwrap_or(data);
    let offset = if in_value { find_ignoring_ascii_case(bytes, text)? } else { 0 };
    Some(json!({ "path": path, "excerpt": excerpt(bytes, offset) }))
}

/// The text around `offset`.
fn excerpt(bytes: &[u8], offset: usize) -> String {
    // Replacing invalid bytes moves the offset.
    let (value, at) = (String::from_utf8_lossy(bytes), String::from_utf8_lossy(&bytes[..offset]).len());
    let start = value.floor_char_boundary(at.saturating_sub(BYTES_BEFORE_MATCH));
    value[start..value.floor_char_boundary(start + EXCERPT_BYTES)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_shows_a_match_that_follows_binary_data() {
        let bytes = [&[0xff; 500][..], "Größe=7".as_bytes()].concat();
        let offset = find_ignoring_ascii_case(&bytes, "größe").unwrap();
        assert_eq!(excerpt(&bytes, offset), format!("{}Größe=7", "\u{fffd}".repeat(10)));
    }
}
