//! An output file that is checked before a long run, and replaced atomically after it.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ringkeeper_sys::durable::{self, Draft};

pub(super) struct Destination {
    /// Without symbolic links, so that the rename replaces the file and not a link to it.
    path: PathBuf,
}

/// Whether standard output or standard error goes to this file. Replacing it would lose what is printed.
fn is_own_output(file: &fs::Metadata) -> bool {
    let outputs = ["/proc/self/fd/1", "/proc/self/fd/2"].map(fs::metadata);
    outputs.iter().flatten().any(|it| (it.dev(), it.ino()) == (file.dev(), file.ino()))
}

impl Destination {
    /// Fails unless the file could be written now. Changes nothing.
    pub(super) fn check(path: &Path) -> Result<Destination, String> {
        Destination::try_path(path).map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    fn try_path(path: &Path) -> io::Result<Destination> {
        let text = path.to_string_lossy();
        let names_directory = matches!(text.rsplit('/').next(), Some("" | "." | ".."));
        let path = match fs::metadata(path) {
            Ok(file) if is_own_output(&file) => return Err(io::Error::other("this command prints to it")),
            // A rename would ignore that the file is read-only.
            Ok(file) if file.is_file() => {
                OpenOptions::new().write(true).open(path).and_then(|_| path.canonicalize())?
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Err(_) if !names_directory => path.to_owned(),
            _ => return Err(io::Error::other("it is not a regular file")),
        };
        let destination = Destination { path };
        destination.draft()?;
        Ok(destination)
    }

    fn draft(&self) -> io::Result<Draft> {
        let temporary = durable::temporary(&self.path);
        // A run that was killed may have left this file.
        durable::remove(&temporary)?;
        Draft::open(&self.path, temporary, OpenOptions::new().write(true).create_new(true))
    }

    /// Replaces the file. If that fails, the error contains the text, so that no measurement is lost.
    pub(super) fn write(&self, text: &str) -> Result<(), String> {
        let replace = |draft: Draft| {
            if let Ok(old) = fs::metadata(&self.path) {
                draft.file().set_permissions(old.permissions())?;
            }
            draft.finish_with(text.as_bytes())
        };
        let failure = |error| format!("cannot write {}: {error}; its contents follow\n{text}", self.path.display());
        self.draft().and_then(replace).map_err(failure)
    }
}
