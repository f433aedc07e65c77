//! The file `has-journal` in each data folder: how far the journal and the epochs have come (`replica/recovery/proof.rs`).
//!
//! ```text
//!   reached=0000000300000007 accepted=00000003 current=00000003 crc=5f0c11aa
//!   /var/lib/zookeeper/log/ringkeeper/journal.0000000000000002
//! ```
//!
//! ringkeeper 0.1 writes the path alone, and reads nothing but its last part. The length never changes while a server runs, and is
//! within one sector, so the file is overwritten in place.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ringkeeper_machines::replica::Note;
use ringkeeper_state::journal::{NOTE, SegmentId};
use ringkeeper_sys::durable;
use ringkeeper_sys::layout::is_same_directory;
use ringkeeper_wire::base::Zxid;

use super::files::DataDirs;

impl DataDirs {
    /// One folder, or two.
    pub(crate) fn folders(&self) -> impl Iterator<Item = &Path> {
        let journal = Some(self.journal_folder()).filter(|journal| !is_same_directory(journal, self.snapshot_folder()));
        [self.snapshot_folder()].into_iter().chain(journal)
    }

    /// The file `name` of each folder, where it is there and whole. Errors: with the file that cannot be read.
    pub(super) fn read_each<T>(
        &self,
        name: &str,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Vec<T>, (PathBuf, io::Error)> {
        let mut found = Vec::new();
        for path in self.folders().map(|folder| folder.join(name)) {
            match fs::read(&path).map(|text| parse(&String::from_utf8_lossy(&text))) {
                Ok(Some(value)) => found.push(value),
                Ok(None) => {
                    tracing::warn!(code = "RK2109", file = %path.display(), "a file is damaged, and is left out")
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err((path, error)),
            }
        }
        Ok(found)
    }

    /// A damaged note proves nothing, and the data does not need it.
    #[doc(hidden)]
    pub fn notes(&self) -> io::Result<Vec<Note>> {
        self.read_each(NOTE, parse)
            .map_err(|(path, error)| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }

    /// Where the journal was, by the note beside the snapshots.
    pub(crate) fn noted_segment(&self) -> io::Result<Option<PathBuf>> {
        match fs::read(self.snapshot_folder().join(NOTE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => {
                Ok(text?.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().map(|it| OsStr::from_bytes(it).into()))
            }
        }
    }

    /// Replaces both notes durably.
    #[doc(hidden)]
    pub fn write_note(&self, note: &Note) -> io::Result<()> {
        self.folders().try_for_each(|folder| NoteFile::new(folder).write(self, note))
    }

    /// Must be called before the newest segment is deleted or moved away.
    pub fn forget_journal(&self) -> io::Result<()> {
        self.folders().try_for_each(|folder| durable::remove(&folder.join(NOTE)))
    }
}

/// The note in one folder, for a running server.
pub struct NoteFile {
    path: PathBuf,
    /// Once it has this run's length.
    open: Option<File>,
}

impl NoteFile {
    pub fn new(folder: &Path) -> NoteFile {
        NoteFile { path: folder.join(NOTE), open: None }
    }

    /// Only the first write is durable at once.
    pub fn write(&mut self, dirs: &DataDirs, note: &Note) -> io::Result<()> {
        if note.segment == SegmentId(0) {
            return Ok(()); // 0.1 would look for that file.
        }
        let segment = std::path::absolute(dirs.segment_path(note.segment))?;
        let bytes = [first_line(note).as_bytes(), b"\n", segment.as_os_str().as_bytes(), b"\n"].concat();
        if let Some(file) = &self.open {
            return file.write_all_at(&bytes, 0);
        }
        durable::replace(&self.path, &bytes)?;
        self.open = Some(File::options().write(true).open(&self.path)?);
        Ok(())
    }

    pub fn sync(&self) -> io::Result<()> {
        self.open.as_ref().map_or(Ok(()), |file| file.sync_data())
    }
}

fn first_line(Note { segment, through, accepted, current }: &Note) -> String {
    let reached = through.unwrap_or(Zxid::NONE).0;
    let fields = format!("reached={reached:016x} accepted={accepted:08x} current={current:08x}");
    let crc = crc32c::crc32c_append(crc32c::crc32c(fields.as_bytes()), &segment.0.to_be_bytes());
    format!("{fields} crc={crc:08x}")
}

fn parse(text: &str) -> Option<Note> {
    let segment = SegmentId::from_file_name(text.trim_end().rsplit('/').next()?)?;
    if text.starts_with('/') {
        return Some(Note { segment, ..Note::default() });
    }
    let line = text.lines().next()?;
    let mut numbers = line.split(' ').map(|field| Some(u64::from_str_radix(field.split_once('=')?.1, 16).ok()? as i64));
    let through = Some(Zxid(numbers.next()??)).filter(|zxid| *zxid != Zxid::NONE);
    let note = Note { segment, through, accepted: numbers.next()??, current: numbers.next()?? };
    (first_line(&note) == line).then_some(note)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_is_read_as_it_was_written_or_not_at_all() {
        for through in [None, Some(Zxid::ZERO), Some(Zxid(3 << 32 | 7))] {
            let note = Note { segment: SegmentId(0x12), through, accepted: 4, current: 3 };
            let text = format!("{}\n/log/ringkeeper/{}\n", first_line(&note), note.segment.file_name());
            assert_eq!(parse(&text), Some(note));
            assert_eq!(Path::new(text.trim_end()).file_name().unwrap(), &*note.segment.file_name(), "as 0.1 reads it");
            for at in 0..text.len() {
                let changed = format!("{}5{}", &text[..at], &text[at + 1..]);
                assert!([&changed, &text[..at]].iter().all(|text| parse(text).is_none_or(|read| read == note)), "{at}");
            }
        }
    }

    #[test]
    fn a_note_of_0_1_names_a_file() {
        let note = parse("/log/ringkeeper/journal.0000000000000002\n");
        assert_eq!(note, Some(Note { segment: SegmentId(2), ..Note::default() }));
    }
}
