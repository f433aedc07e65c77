//! The format of a subtree as JSON lines (`json:FILE`), for `cp`, `sync` and `diff`.
//! Each line is one znode, and parents come first.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringkeeper_state::tree::acl_input;
use ringkeeper_wire::base::{Acl, path, saved};
use serde::{Deserialize, Serialize};

use super::plan::{CopyNode, Subtree};
use crate::error::{Explain, Kind, Outcome};
use crate::text::as_text;
use crate::znodes::paths;

const GZIP_START: &[u8] = &[0x1f, 0x8b];

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonLine<'a> {
    path: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    acl: Vec<String>,
    /// The total number of znodes, on the first line only. Without it, a `sync` from truncated input would delete the
    /// rest.
    #[serde(skip_serializing_if = "Option::is_none")]
    znodes: Option<usize>,
}

impl JsonLine<'_> {
    /// Fails if the line is ambiguous, or does not continue the `earlier` lines.
    fn check(&self, earlier: &Subtree) -> Result<(), String> {
        let path = &*self.path;
        Err(if !path::is_valid(path) {
            format!("{path:?} is not a valid path; a path starts with /, which stands for the root of the copy")
        } else if earlier.contains_key(path) {
            format!("an earlier line has the path {path} too")
        } else if let Some(parent) = path::parent(path).filter(|parent| !earlier.contains_key(*parent)) {
            format!(
                "no earlier line has {parent}, the parent of {path}; the first line is the copy's root, with the path /"
            )
        } else if self.value.is_some() && self.base64.is_some() {
            format!("{path} has both `value` and `base64`; keep one of them")
        } else {
            return Ok(());
        })
    }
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
    fn take(&mut self, znode: Inspected) -> Result<Option<JsonLine<'static>>, &'static str> {
        self.expected += znode.children + usize::from(self.root.is_none());
        let root = self.root.get_or_insert_with(|| znode.path.clone());
        let path = paths::within(root, &znode.path).ok_or("the path is not below that of the first line")?.to_owned();
        if znode.ephemeral_owner != "0x0" || paths::within("/zookeeper", &znode.path).is_some() {
            self.expected = self.expected.saturating_sub(1);
            return Ok(None);
        }
        let acl = znode.acl.ok_or("it has no value and no ACL; give `inspect` the option --values")?;
        Ok(Some(JsonLine {
            path: path.into(),
            value: znode.data.map(Cow::Owned),
            base64: znode.data_base64,
            acl,
            znodes: None,
        }))
    }
}

/// Reads `file`, or standard input if it is `None`.
pub(super) fn read(file: Option<&Path>) -> Outcome<Subtree> {
    match file {
        Some(file) => parse(BufReader::new(File::open(file).about(file.display())?)).about(file.display()),
        None => parse(io::stdin().lock()).about("standard input"),
    }
}

fn parse(mut source: impl BufRead) -> Outcome<Subtree> {
    if source.fill_buf()?.starts_with(GZIP_START) {
        return Err(Kind::Other.because("it is compressed with gzip; pipe it from `zcat`, and use json:-"));
    }
    let (mut tree, mut expected, mut listing) = (Subtree::new(), 0, InspectConverter::default());
    for (at, text) in saved::lines(source).enumerate() {
        let line_error = |why: &dyn std::fmt::Display| Kind::Other.because(format!("line {}: {why}", at + 1));
        let line: JsonLine<'_> = match text?.trim() {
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
        line.check(&tree).map_err(|why| line_error(&why))?;
        let binary = line.base64.map(|text| STANDARD.decode(text)).transpose().map_err(|error| line_error(&error))?;
        let acl = line
            .acl
            .iter()
            .map(|entry| acl_input::parse(entry))
            .collect::<Result<_, _>>()
            .map_err(|why| line_error(&why))?;
        let data = binary.or(line.value.map(|text| text.into_owned().into_bytes()));
        tree.insert(line.path.into_owned(), CopyNode { data, acl, ..CopyNode::default() });
        expected = line.znodes.unwrap_or(expected);
    }
    let expected = expected.max(listing.expected);
    if tree.len() < expected {
        return Err(Kind::Other.because(format!("it ends after {} of {expected} znodes", tree.len())));
    }
    Ok(tree)
}

/// `znodes` is for the first line.
pub(super) fn line_of<'a>(path: &'a str, node: &'a CopyNode, znodes: Option<usize>) -> impl Serialize + 'a {
    let value = node.data.as_deref().and_then(as_text).map(Cow::Borrowed);
    let base64 = node.data.as_ref().filter(|_| value.is_none()).map(|bytes| STANDARD.encode(bytes));
    JsonLine { path: path.into(), value, base64, acl: node.acl.iter().map(Acl::to_string).collect(), znodes }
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
    fn an_ambiguous_line_is_refused_with_the_cause() {
        for (line, cause) in [
            (r#"{"path":"/"}"#, "line 2: an earlier line has the path / too"),
            (r#"{"path":"/a","value":"x","base64":"eQ=="}"#, "both `value` and `base64`"),
            (r#"{"path":"/a","value":"x","value":"y"}"#, "duplicate field `value`"),
            (r#"{"path":"a"}"#, "a path starts with /"),
            (r#"{"path":"/a/b"}"#, "no earlier line has /a,"),
        ] {
            let why = format!("{:?}", parse(format!("{{\"path\":\"/\"}}\n{line}").as_bytes()).err());
            assert!(why.contains(cause), "{why}");
        }
    }

    #[test]
    fn the_output_of_inspect_is_a_source() {
        assert_eq!(copied(&[("/app", 1), ("/app/a", 1), ("/app/a/b", 0)]).unwrap(), ["/", "/a", "/a/b"]);
        assert_eq!(copied(&[("/", 2), ("/a", 0), ("/zookeeper", 1), ("/zookeeper/quota", 0)]).unwrap(), ["/", "/a"]);
        assert_eq!(copied(&[("/app", 2), ("/app/a", 0)]), None, "the listing is truncated");
        assert_eq!(copied(&[("/app", 1), ("/apple", 0)]), None, "a path is outside the subtree");
    }
}
