//! Reads and writes a subtree as a directory (`dir:DIRECTORY`), for `cp`, `sync` and `diff`.
//!
//! A znode without children is a file. A znode with children is a directory, with its value in the file `.znode`.
//! Values may be secrets, so only the user can read new files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use ringkeeper_state::tree::acl_input::restricts_reading;
use ringkeeper_wire::base::path;

use super::plan::{CopyNode, CopyStep, Plan, Subtree};
use crate::error::{Explain, Kind, Outcome};
use crate::output::Bar;
use crate::shell::write::read_value;
use crate::signals;
use crate::znodes::paths;

const VALUE_FILE_NAME: &str = ".znode";
const RESERVED_NAMES: [&str; 2] = [VALUE_FILE_NAME, ".git"];

pub(super) fn read(root: &Path) -> Outcome<Subtree> {
    let mut tree = Subtree::new();
    let mut to_visit = Vec::from_iter(root.try_exists().about(root.display())?.then(|| "/".to_owned()));
    while let Some(path) = to_visit.pop() {
        signals::check()?;
        let file = file_of(root, &path);
        if file.is_dir() {
            to_visit.extend(children(&file, &path).about(file.display())?);
        }
        let data = match File::open(value_file(&file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            opened => read_value(opened.about(file.display())?).about(file.display())?,
        };
        tree.insert(path, CopyNode { data: Some(data), ..CopyNode::default() });
    }
    Ok(tree)
}

fn children(directory: &Path, parent: &str) -> Outcome<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (name, kind) = (entry.file_name().to_string_lossy().into_owned(), entry.file_type()?);
        let path = paths::join(parent, &name);
        // A link could lead a read or a write out of the directory.
        if !(path::is_valid(&path) && (kind.is_file() || kind.is_dir())) {
            return Err(Kind::Other.because(format!("{name:?} is a link, a special file, or not a valid znode name")));
        }
        found.extend((!RESERVED_NAMES.contains(&name.as_str())).then_some(path));
    }
    Ok(found)
}

/// Fails if the source has a znode that not everyone may read. A directory keeps no ACLs, so copying it back would make
/// that znode open to all.
pub(super) fn check_acls(tree: &Subtree) -> Outcome {
    match tree.iter().find(|(_, entry)| !entry.is_ephemeral() && restricts_reading(&entry.acl)) {
        Some((path, _)) => Err(Kind::Usage.because(format!(
            "an ACL protects {path} in the source, and a directory keeps no ACLs; copy to json:FILE, or add --no-acl"
        ))),
        None => Ok(()),
    }
}

pub(super) fn check_names(root: &Path, plan: &Plan<'_>) -> Outcome {
    match plan.iter().find(|(path, _)| !is_storable(root, path)) {
        Some((path, _)) => Err(Kind::Other.because(format!("a directory cannot hold {path}; copy to json:FILE"))),
        None => Ok(()),
    }
}

pub(super) fn write(root: &Path, plan: &Plan<'_>) -> Outcome {
    let mut bar = Bar::start();
    for (done, (path, step)) in plan.iter().enumerate() {
        let made = signals::check().and_then(|()| apply_step(root, path, step).about(file_of(root, path).display()));
        made.map_err(|failure| failure.hint(&format!("{done} of {} changes are made", plan.len())))?;
        if done % 1000 == 999 {
            bar.show(done + 1, plan.len(), "changes are made");
        }
    }
    Ok(())
}

/// Whether the znode can be stored as a file: its name is not reserved, and Linux allows the length of its name and
/// path.
fn is_storable(root: &Path, path: &str) -> bool {
    let (name, path_length) = (path::name(path), root.as_os_str().len() + path.len() + VALUE_FILE_NAME.len() + 1);
    !RESERVED_NAMES.contains(&name) && name.len() <= 255 && path_length < libc::PATH_MAX as usize
}

fn apply_step(root: &Path, path: &str, step: &CopyStep<'_>) -> io::Result<()> {
    let file = file_of(root, path);
    match step {
        CopyStep::Create(new) | CopyStep::Set { new, .. } => {
            // The parent gets its first child, so its file must become a directory.
            if let Some(parent) =
                path::parent(path).map(|parent| file_of(root, parent)).filter(|parent| parent.is_file())
            {
                let value = fs::read(&parent)?;
                fs::remove_file(&parent)?;
                fs::create_dir(&parent)?;
                write_value(&parent, &value)?;
            }
            write_value(&file, new.bytes())
        }
        CopyStep::Delete(_) if file.is_dir() => match write_value(&file, b"").and_then(|()| fs::remove_dir(&file)) {
            // Keep a directory that still contains a `.git`.
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            removed => removed,
        },
        CopyStep::Delete(_) => fs::remove_file(&file),
        CopyStep::SetAcl { .. } => Ok(()),
    }
}

/// Stores a znode's value. For a directory, an empty value removes the file `.znode`.
fn write_value(file: &Path, value: &[u8]) -> io::Result<()> {
    match value_file(file) {
        target if target == file || !value.is_empty() => create_private(&target)?.write_all(value),
        target if target.exists() => fs::remove_file(target),
        _ => Ok(()),
    }
}

pub(super) fn create_private(file: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(file)
}

fn file_of(root: &Path, path: &str) -> PathBuf {
    root.join(&path[1..]).components().collect()
}

fn value_file(file: &Path) -> PathBuf {
    if file.is_dir() { file.join(VALUE_FILE_NAME) } else { file.to_owned() }
}
