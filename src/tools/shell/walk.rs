//! Reads a subtree depth-first, with children sorted by name. Requests are pipelined, and no watch is set.

use ringkeeper_client::{Client, Error, Node, Pending};
use ringkeeper_convert::progress::Progress;
use ringkeeper_wire::base::{Acl, Stat, path};

use super::failure::Kind;
use super::output::start_progress;
use super::{paths, signals, text};
use crate::error::{Explain, Form, Outcome};

/// How many of the upcoming znodes have their requests in flight.
const PREFETCH_ZNODES: usize = 48;

/// The data to read besides names and stats.
#[derive(Clone, Copy, Default)]
pub(crate) struct WalkOptions {
    pub depth: Option<usize>,
    pub data: bool,
    pub acl: bool,
    /// Leave out `/zookeeper`, unless the walk starts there.
    pub skips_system: bool,
}

#[derive(Default)]
pub(crate) struct Visit {
    pub path: String,
    pub depth: usize,
    /// Whether this znode is the last of its siblings.
    pub is_last: bool,
    pub stat: Stat,
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl>,
}

struct PendingReads {
    children: Pending<(Vec<String>, Stat)>,
    data: Option<Pending<Node>>,
    acl: Option<Pending<(Vec<Acl>, Stat)>>,
}

pub(crate) struct Walk<'a> {
    client: &'a Client,
    walk_options: WalkOptions,
    /// The znodes still to visit, each with its requests if they have been sent.
    stack: Vec<(Visit, Option<Box<PendingReads>>)>,
    count: usize,
    progress: Progress,
    /// The znodes so far that could not be read for lack of a permission.
    pub denied: Vec<String>,
}

/// Calls `each` for every readable znode. Reports the znodes that may not be read, and fails at the end if there were
/// any.
pub(crate) fn each_readable(
    visits: impl Iterator<Item = Outcome<Visit>>,
    mut each: impl FnMut(Visit) -> Outcome,
) -> Outcome {
    let mut denied = 0;
    for visit in visits {
        match visit {
            Err(failure) if failure.is(Kind::Denied) => {
                failure.report(Form::Text);
                denied += 1;
            }
            visit => each(visit?)?,
        }
    }
    match denied {
        0 => Ok(()),
        _ => Err(Kind::Denied.because(format!("the result lacks {}", text::plural(denied, "subtree")))),
    }
}

impl Walk<'_> {
    pub(crate) fn new<'a>(client: &'a Client, root: &str, walk_options: WalkOptions) -> Walk<'a> {
        let stack = vec![(Visit { path: root.to_owned(), ..Visit::default() }, None)];
        Walk { client, walk_options, stack, count: 0, progress: start_progress(), denied: Vec::new() }
    }

    pub(crate) fn each_readable(self, each: impl FnMut(Visit) -> Outcome) -> Outcome {
        each_readable(self, each)
    }

    fn prefetch(&mut self) {
        for (Visit { path, .. }, reads) in
            self.stack.iter_mut().rev().take(PREFETCH_ZNODES).filter(|(_, reads)| reads.is_none())
        {
            *reads = Some(Box::new(PendingReads {
                children: self.client.children(path, false),
                data: self.walk_options.data.then(|| self.client.get(path, false)),
                acl: self.walk_options.acl.then(|| self.client.acl(path)),
            }));
        }
    }

    /// Waits for the replies about one znode, stores them in `visit`, and pushes the znode's children onto the stack.
    fn fill(&mut self, visit: &mut Visit, reads: PendingReads) -> Result<(), Error> {
        let mut names;
        (names, visit.stat) = reads.children.wait()?;
        if let Some(node) = reads.data.map(Pending::wait).transpose()? {
            (visit.data, visit.stat) = (node.data, node.stat);
        }
        visit.acl = reads.acl.map(Pending::wait).transpose()?.unwrap_or_default().0;
        if self.walk_options.depth == Some(visit.depth) {
            return Ok(());
        }
        names.sort_unstable();
        for (at, name) in names.iter().rev().enumerate() {
            // `cp` uses these names as file names, so they must not lead out of the target directory.
            if matches!(name.as_str(), "" | "." | "..") || name.contains('/') {
                return Err(Error::Protocol(format!("the server lists the impossible child {name:?}")));
            }
            let path = paths::join(&visit.path, name);
            if !(self.walk_options.skips_system && self.client.options().server_path(&path) == path::ZOOKEEPER) {
                self.stack.push((Visit { path, depth: visit.depth + 1, is_last: at == 0, ..Visit::default() }, None));
            }
        }
        Ok(())
    }
}

impl Iterator for Walk<'_> {
    type Item = Outcome<Visit>;

    fn next(&mut self) -> Option<Outcome<Visit>> {
        loop {
            self.prefetch();
            let (mut visit, reads) = self.stack.pop()?;
            self.count += 1;
            self.progress.report_if_due(|| format!("{} znodes read, now at {}", self.count, visit.path));
            match self.fill(&mut visit, *reads?).about(&visit.path) {
                // The znode was deleted after its parent was read.
                Err(failure) if failure.is(Kind::NoNode) && visit.depth > 0 => {}
                outcome => {
                    if outcome.as_ref().is_err_and(|failure| failure.is(Kind::Denied)) {
                        self.denied.push(visit.path.clone());
                    }
                    return Some(signals::check().and(outcome).map(|()| visit));
                }
            }
        }
    }
}
