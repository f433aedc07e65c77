//! Reads the quorum oracle of a two-voter ensemble (`oraclePath`). This externally maintained file starts with `1` if
//! this server may continue without the other voter. A helper thread reads it, because its file system may hang.
//!
//! ZK: QuorumOracleMaj.askOracle.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::executor::helper::Helper;
use crate::executor::wake::Wake;

/// Reads the file anew for each request.
pub(crate) type Oracle = Helper<(), bool>;

/// Starts the thread that reads the file; see [`Helper::start`].
pub(crate) fn start(path: PathBuf, asker: Arc<Wake>) -> io::Result<Oracle> {
    Helper::start("oracle", asker, move |mut questions, answers| {
        while questions.blocking_recv().is_some() {
            answers.send([says_yes(&path)]);
        }
    })
}

/// A file that cannot be read says no.
fn says_yes(path: &Path) -> bool {
    let mut first = [0];
    match File::open(path).and_then(|mut file| file.read_exact(&mut first)) {
        Ok(()) => first[0] == b'1',
        Err(error) => {
            tracing::warn!(
                code = "RK3107",
                path = %path.display(),
                %error,
                "the quorum oracle cannot be read (oraclePath): this member cannot continue alone"
            );
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_file_that_begins_with_a_one_says_yes() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("oracle");
        for (text, yes) in [("1", true), ("1\n", true), ("0", false), ("", false), (" 1", false)] {
            fs::write(&path, text).unwrap();
            assert_eq!(says_yes(&path), yes, "{text:?}");
        }
        fs::write(&path, "1").unwrap();
        let wake = Wake::new().unwrap();
        let oracle = start(path.clone(), wake).unwrap();
        oracle.submit(());
        let mut answers = Vec::new();
        while answers.is_empty() {
            answers = oracle.take_news();
            std::thread::yield_now();
        }
        assert_eq!(answers, [true]);
        fs::remove_file(&path).unwrap();
        assert!(!says_yes(&path));
    }
}
