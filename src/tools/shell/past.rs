//! The shell's options `--at` and `--data-dir`. They read znodes from the history, and return the same [`Visit`]s as a
//! walk of the current tree.

use std::path::PathBuf;

use clap::Args;
use ringkeeper_wire::base::path::depth_first;

use crate::error::{CommandError, Kind, Outcome};
use crate::history::source::{Source, moment, point, print_caveats};
use crate::znodes::context::Context;
use crate::znodes::paths::within;
use crate::znodes::walk::Visit;

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct When {
    /// Read the state at this time: 2026-03-01T03:00:00Z, '2h ago', a zxid, or 'before ZXID'
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
    /// Read offline from a data directory, a zoo.cfg's data directory, or a backup
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// A past state of a subtree. Its paths are relative to the client's chroot.
pub(crate) struct PastSubtree {
    /// In depth-first order, with children sorted by name. Empty if the root did not exist.
    pub visits: Vec<Visit>,
    /// The subtrees that ACLs or `ringkeeper.historyForget` hide. Never includes the root.
    pub hidden: Vec<String>,
    /// The zxid and time of this state, for messages.
    point: String,
}

impl When {
    pub(crate) fn is_past(&self) -> bool {
        self.at.is_some() || self.data_dir.is_some()
    }

    pub(crate) fn read(&self, shell: &Context, root: &str, depth: Option<usize>) -> Outcome<PastSubtree> {
        let (at, top) = (self.at.as_deref().map(moment).transpose()?, shell.options.server_path(root));
        let past = Source::open(shell, self.data_dir.as_deref())?.past(&top, at, depth)?;
        print_caveats(&past.known);
        if past.hidden.iter().any(|hidden| within(hidden, &top).is_some()) {
            return Err(hidden(root));
        }
        let (point, to_client_path) = (point(&past), |path: &str| shell.options.client_path(path).to_owned());
        let visit = |it: ringkeeper_history::answers::Znode| {
            let depth = within(&top, &it.path)?.trim_end_matches('/').bytes().filter(|byte| *byte == b'/').count();
            let data = it.value.map(Into::into);
            Some(Visit { path: to_client_path(&it.path), depth, stat: it.stat, data, acl: it.acl, ..Visit::default() })
        };
        let mut visits: Vec<Visit> = past.znodes.into_iter().filter_map(visit).collect();
        visits.sort_by(|a, b| depth_first(&a.path, &b.path));
        // Going backwards, the first child that is seen of each parent is the last of its siblings. The stack has the
        // depths at which a child of the present ancestors has been seen.
        let mut seen_depths = Vec::new();
        for visit in visits.iter_mut().rev() {
            while seen_depths.pop_if(|depth| *depth > visit.depth).is_some() {}
            visit.is_last = seen_depths.last() != Some(&visit.depth);
            seen_depths.extend(visit.is_last.then_some(visit.depth));
        }
        Ok(PastSubtree { visits, hidden: past.hidden.iter().map(|path| to_client_path(path)).collect(), point })
    }

    /// Fails if the root did not exist.
    pub(crate) fn read_existing(&self, shell: &Context, root: &str, depth: Option<usize>) -> Outcome<PastSubtree> {
        match self.read(shell, root, depth)? {
            PastSubtree { visits, point, .. } if visits.is_empty() => {
                Err(Kind::NoNode.because(format!("{root}: no such znode at {point}")))
            }
            former => Ok(former),
        }
    }

    pub(crate) fn znode(&self, shell: &Context, path: &str) -> Outcome<Visit> {
        Ok(self.read_existing(shell, path, Some(0))?.visits.swap_remove(0))
    }
}

pub(super) fn hidden(path: &str) -> CommandError {
    Kind::Denied.because(format!("{path}: an ACL or ringkeeper.historyForget hides its history from you"))
}
