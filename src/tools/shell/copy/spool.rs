//! Keeps JSON lines until a command knows that it has read everything.

use std::io::{BufRead, BufReader, BufWriter, IntoInnerError, Seek, Write};
use std::path::Path;

use serde::Serialize;
use tempfile::SpooledTempFile;

use crate::error::{Explain, Outcome};

/// More than this goes to a file without a name, which only this process can read.
const MEMORY_BYTES: usize = 8 << 20;
const BUFFER_BYTES: usize = 128 << 10;

pub(super) struct Spool {
    lines: BufWriter<SpooledTempFile>,
    /// Names the file in an error.
    place: String,
}

impl Spool {
    /// Without a `directory`, the file is in `TMPDIR`.
    pub(super) fn new(directory: Option<&Path>) -> Spool {
        let directory = directory.map_or_else(std::env::temp_dir, |directory| Path::new(".").join(directory));
        Spool {
            lines: BufWriter::with_capacity(BUFFER_BYTES, tempfile::spooled_tempfile_in(MEMORY_BYTES, &directory)),
            place: format!("a temporary file in {}", directory.display()),
        }
    }

    pub(super) fn push(&mut self, line: &impl Serialize) -> Outcome {
        let written = serde_json::to_writer(&mut self.lines, line).map_err(Into::into);
        written.and_then(|()| self.lines.write_all(b"\n")).about(&self.place)
    }

    pub(super) fn into_reader(self) -> Outcome<impl BufRead> {
        let mut file = self.lines.into_inner().map_err(IntoInnerError::into_error).about(&self.place)?;
        file.rewind().about(&self.place)?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, file))
    }
}
