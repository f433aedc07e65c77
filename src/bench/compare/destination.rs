//! An output file that is checked before a long run, and replaced atomically after it.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use ringkeeper_sys::durable::Draft;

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
        let temporary = self.path.with_file_name(format!(".{}", unique_name()));
        Draft::open(&self.path, temporary, OpenOptions::new().write(true).create_new(true))
    }

    /// Replaces the file. If that fails, the error says where the text is instead, so that no measurement is lost.
    pub(super) fn write(&self, text: &str) -> Result<(), String> {
        let replace = |draft: Draft| {
            if let Ok(old) = fs::metadata(&self.path) {
                draft.file().set_permissions(old.permissions())?;
            }
            draft.finish_with(text.as_bytes())
        };
        self.draft().and_then(replace).map_err(|error| {
            let spare =
                std::env::temp_dir().join(unique_name()).with_extension(self.path.extension().unwrap_or_default());
            let rescue = match fs::File::create_new(&spare).and_then(|mut file| file.write_all(text.as_bytes())) {
                Ok(()) => format!("its contents are in {}", spare.display()),
                Err(_) => format!("its contents follow\n{text}"),
            };
            format!("cannot write {}: {error}; {rescue}", self.path.display())
        })
    }
}

fn unique_name() -> String {
    let since = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    format!("ringkeeper-bench-{}-{:x}", std::process::id(), since.as_nanos())
}
