//! Finds this process's descendants in `/proc`.

use std::collections::HashMap;
use std::{fs, io};

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};

use crate::signals::POLL_INTERVAL;

/// The children of each process.
struct Tree(HashMap<Pid, Vec<Pid>>);

impl Tree {
    fn read() -> io::Result<Tree> {
        let with_parent = |entry: fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            Some((pid, parent_in(&fs::read(entry.path().join("stat")).ok()?)?))
        };
        let mut children: HashMap<Pid, Vec<Pid>> = HashMap::new();
        for (pid, parent) in fs::read_dir("/proc")?.flatten().filter_map(with_parent) {
            children.entry(parent).or_default().push(pid);
        }
        Ok(Tree(children))
    }

    fn take_children(&mut self, parent: Pid) -> Vec<Pid> {
        self.0.remove(&parent).unwrap_or_default()
    }
}

/// `stat` is `PID (NAME) STATE PARENT ...`, where the name may contain any byte.
fn parent_in(stat: &[u8]) -> Option<Pid> {
    let fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
    Pid::from_raw(fields.split_whitespace().nth(1)?.parse().ok()?)
}

pub(super) fn children() -> io::Result<Vec<Pid>> {
    Ok(Tree::read()?.take_children(getpid()))
}

/// Parents come before their children. So a signal reaches a script before its current command ends, and the script
/// does not start its next command.
pub(super) fn descendants() -> Vec<Pid> {
    let Ok(mut tree) = Tree::read() else { return Vec::new() };
    let (mut found, mut visited) = (tree.take_children(getpid()), 0);
    while let Some(&parent) = found.get(visited) {
        found.extend(tree.take_children(parent));
        visited += 1;
    }
    found
}

/// Kills the children of this subreaper until only `spared` remain. Their descendants become its children in turn.
pub(super) fn kill_and_reap_all_but(spared: &[Pid]) {
    loop {
        let mut doomed = children().unwrap_or_default();
        doomed.retain(|pid| !spared.contains(pid));
        if doomed.is_empty() {
            return;
        }
        for pid in doomed {
            let _ = kill_process(pid, Signal::KILL);
            let _ = waitpid(Some(pid), WaitOptions::NOHANG);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_hide_the_parent() {
        assert_eq!(parent_in(b"7 (a\xff) S 1 (b) R 42 7 7 0\n"), Pid::from_raw(42));
        assert_eq!(parent_in(b"1 (init) S 0 1 1 0\n"), None);
    }
}
