//! The watches of a session. They end with a connection, so the client sets them again on the next one.

use std::collections::BTreeSet;

use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::EventKind;

/// One setWatches request holds about this many bytes of paths, which is far below `jute.maxbuffer`.
const BATCH_BYTES: usize = 128 << 10;

/// The kinds of watches, in the order of the lists of setWatches2.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Watch {
    Data,
    Exist,
    Child,
    Persistent,
    Recursive,
}

const ALL: [Watch; 5] = [Watch::Data, Watch::Exist, Watch::Child, Watch::Persistent, Watch::Recursive];

/// Which watches to remove (ZK: Watcher.WatcherType). Servers before 3.9 know only the first three.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WatchType {
    Children = 1,
    Data = 2,
    Any = 3,
    Persistent = 4,
    Recursive = 5,
}

/// The watches that are set. Their paths include the chroot.
#[derive(Default)]
pub(crate) struct Watches(BTreeSet<(String, Watch)>);

impl Watches {
    pub(crate) fn add(&mut self, path: String, watch: Watch) {
        self.0.insert((path, watch));
    }

    /// Returns the watches that were removed.
    pub(crate) fn remove(&mut self, path: &str, which: WatchType) -> Vec<Watch> {
        let kinds: &[Watch] = match which {
            WatchType::Children => &[Watch::Child],
            WatchType::Data => &[Watch::Data, Watch::Exist],
            WatchType::Any => &ALL,
            WatchType::Persistent => &[Watch::Persistent],
            WatchType::Recursive => &[Watch::Recursive],
        };
        kinds.iter().copied().filter(|kind| self.0.remove(&(path.to_owned(), *kind))).collect()
    }

    /// Removes the one-time watches that this event has triggered.
    pub(crate) fn fired(&mut self, path: &str, kind: EventKind) {
        if kind != EventKind::NodeChildrenChanged {
            self.remove(path, WatchType::Data);
        }
        if matches!(kind, EventKind::NodeChildrenChanged | EventKind::NodeDeleted) {
            self.remove(path, WatchType::Children);
        }
    }

    /// The requests that set all watches again. The server fires those whose znodes have changed after `last_zxid`.
    pub(crate) fn requests(&self, last_zxid: Zxid) -> Vec<(OpCode, Vec<u8>)> {
        let (mut requests, mut rest) = (Vec::new(), self.0.iter().peekable());
        while rest.peek().is_some() {
            let (mut lists, mut bytes) = (ALL.map(|_| Vec::new()), 0);
            while let Some((path, watch)) = rest.next_if(|_| bytes < BATCH_BYTES) {
                lists[*watch as usize].push(path);
                bytes += 4 + path.len();
            }
            // Without persistent or recursive watches, use the original request, which servers before 3.6 also know.
            let has_no_persistent = lists[3..].iter().all(Vec::is_empty);
            let (op, lists) =
                if has_no_persistent { (OpCode::SetWatches, &lists[..3]) } else { (OpCode::SetWatches2, &lists[..]) };
            let mut record = Vec::new();
            let mut w = Writer(&mut record);
            w.i64(last_zxid.0);
            for list in lists {
                w.i32(list.len() as i32);
                list.iter().for_each(|path| w.text(path));
            }
            requests.push((op, record));
        }
        requests
    }
}
