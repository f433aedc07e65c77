//! Reads and writes a subtree as JSON lines (`json:FILE`), for `cp`, `sync` and `diff`.
//! Each line is one znode, and parents come first.

use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringkeeper_sys::durable::{self, Draft};
use ringkeeper_wire::base::{Acl, path, saved};
use serde::{Deserialize, Serialize};

use super::files::create_private;
use super::plan::{CopyNode, Subtree};
use crate::error::{Explain, Outcome};
use crate::shell::failure::Kind;
use crate::shell::text::{as_text, unique_name};
use crate::shell::{acl, exposure, paths};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonLine {
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    acl: Vec<String>,
    /// The total number of znodes, on the first line only. Without it, a `sync` from truncated input would delete the
    /// rest.
    #[serde(skip_serializing_if = "Option::is_none")]
    znodes: Option<usize>,
}

/// A line of `ringkeeper inspect --znodes --values --json`.
#[derive(Deserialize)]
struct Inspected {
    path: String,
    children: usize,
    ephemeral_owner: String,
    data: Option<String>,
    data_base64: Option<String>,
    acl: Option<Vec<String>>,
}

/// Converts the lines of `ringkeeper inspect`. Their paths are absolute, and the first path is the subtree's root.
#[derive(Default)]
struct InspectConverter {
    root: Option<String>,
    /// How many znodes the input must have, going by the counts of children so far. This detects truncated input.
    expected: usize,
}

impl InspectConverter {
    /// `None` for a znode that is not copied.
    fn take(&mut self, znode: Inspected) -> Result<Option<JsonLine>, &'static str> {
        self.expected += znode.children + usize::from(self.root.is_none());
        let root = self.root.get_or_insert_with(|| znode.path.clone());
        let path = paths::within(root, &znode.path).ok_or("the path is not below that of the first line")?.to_owned();
        if znode.ephemeral_owner != "0x0" || paths::within("/zookeeper", &znode.path).is_some() {
            self.expected = self.expected.saturating_sub(1);
            return Ok(None);
        }
        let acl = znode.acl.ok_or("it has no value and no ACL; give `inspect` the option --values")?;
        Ok(Some(JsonLine { path, value: znode.data, base64: znode.data_base64, acl, znodes: None }))
    }
}

/// Reads `file`, or standard input if it is `None`.
pub(super) fn read(file: Option<&Path>) -> Outcome<Subtree> {
    match file {
        Some(file) => parse(BufReader::new(File::open(file).about(file.display())?)).about(file.display()),
        None => parse(io::stdin().lock()).about("standard input"),
    }
}

fn parse(source: impl BufRead) -> Outcome<Subtree> {
    let (mut tree, mut expected, mut listing) = (Subtree::new(), 0, InspectConverter::default());
    for (at, text) in saved::lines(source).enumerate() {
        let line_error = |why: &dyn std::fmt::Display| Kind::Other.because(format!("line {}: {why}", at + 1));
        let line: JsonLine = match text?.trim() {
            "" => continue,
            text => match serde_json::from_str(text) {
                Ok(line) => line,
                Err(error) => {
                    // The line is not in our format, so try that of `ringkeeper inspect`.
                    let why = error.to_string().replace("at line 1 column", "at column");
                    let znode = serde_json::from_str(text)
                        .map_err(|_| line_error(&format!("{why}; each line must be one JSON object")))?;
                    let Some(line) = listing.take(znode).map_err(|why| line_error(&why))? else { continue };
                    line
                }
            },
        };
        if !path::is_valid(&line.path) || path::parent(&line.path).is_some_and(|parent| !tree.contains_key(parent)) {
            return Err(line_error(&"the path is not valid, or no earlier line has its parent"));
        }
        let binary = line.base64.map(|text| STANDARD.decode(text)).transpose().map_err(|error| line_error(&error))?;
        let acl =
            line.acl.iter().map(|entry| acl::parse(entry)).collect::<Result<_, _>>().map_err(|why| line_error(&why))?;
        tree.insert(line.path, CopyNode { data: binary.or(line.value.map(Vec::from)), acl, ..CopyNode::default() });
        expected = line.znodes.unwrap_or(expected);
    }
    let expected = expected.max(listing.expected);
    if tree.len() < expected {
        return Err(Kind::Other.because(format!("it ends after {} of {expected} znodes", tree.len())));
    }
    Ok(tree)
}

/// Writes `file`, or standard output if it is `None`. A regular file is replaced atomically.
pub(super) fn write(file: Option<&Path>, tree: &Subtree) -> Outcome {
    let Some(file) = file else { return Ok(print(ringkeeper_sys::output::Stream, tree)?) };
    // Write through a link, a pipe or a device, instead of replacing it.
    if file.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        // A file behind a link keeps its mode when it is opened.
        if file.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o077 != 0)
            && tree.values().any(|entry| exposure::restricts_reading(&entry.acl))
        {
            fs::set_permissions(file, Permissions::from_mode(0o600)).about(file.display())?;
        }
        return create_private(file).and_then(|opened| print(opened, tree)).about(file.display());
    }
    let draft = Draft::open(file, file.with_extension(unique_name()), &durable::private());
    draft.and_then(|draft| print(draft.file(), tree).and_then(|()| draft.finish())).about(file.display())
}

fn print(target: impl Write, tree: &Subtree) -> io::Result<()> {
    let mut target = BufWriter::new(target);
    let persistent = || tree.iter().filter(|(_, entry)| !entry.is_ephemeral());
    for (path, entry) in persistent() {
        let value = entry.data.as_deref().and_then(as_text).map(str::to_owned);
        let base64 = entry.data.as_ref().filter(|_| value.is_none()).map(|bytes| STANDARD.encode(bytes));
        let (acl, znodes) =
            (entry.acl.iter().map(Acl::to_string).collect(), (path == "/").then(|| persistent().count()));
        serde_json::to_writer(&mut target, &JsonLine { path: path.clone(), value, base64, acl, znodes })?;
        writeln!(target)?;
    }
    target.flush()
}

#[cfg(test)]
mod tests {
    use super::parse;

    /// The paths that are copied from a listing of `inspect`. Each znode is given with its number of children.
    fn copied(znodes: &[(&str, usize)]) -> Option<Vec<String>> {
        let lines = znodes.iter().map(|(path, children)| {
            format!(r#"{{"path":"{path}","children":{children},"ephemeral_owner":"0x0","data":"x","acl":[]}}"#) + "\n"
        });
        Some(parse(lines.collect::<String>().as_bytes()).ok()?.into_keys().collect())
    }

    #[test]
    fn the_output_of_inspect_is_a_source() {
        assert_eq!(copied(&[("/app", 1), ("/app/a", 1), ("/app/a/b", 0)]).unwrap(), ["/", "/a", "/a/b"]);
        assert_eq!(copied(&[("/", 2), ("/a", 0), ("/zookeeper", 1), ("/zookeeper/quota", 0)]).unwrap(), ["/", "/a"]);
        assert_eq!(copied(&[("/app", 2), ("/app/a", 0)]), None, "the listing is truncated");
        assert_eq!(copied(&[("/app", 1), ("/apple", 0)]), None, "a path is outside the subtree");
    }
}
