//! Sums and ranks the load on paths for the console's hot paths. Many rarely used siblings are shown as one row.

use std::collections::BTreeMap;
use std::iter::{Sum, successors};
use std::ops::AddAssign;

use ringkeeper_wire::base::path;
use serde::{Deserialize, Serialize};

/// A parent's rarely used (*minor*) children are grouped into one row if there are at least this many.
const GROUP_MIN: usize = 8;
/// A child is minor if it has at most this many samples (a create, a read, a write, a delete), or at most `MINOR_SHARE`
/// of its parent's samples.
const MINOR_SAMPLES: f64 = 4.0;
const MINOR_SHARE: f64 = 0.02;
/// A child with a larger share of its parent's bytes is never minor.
const MINOR_BYTES_SHARE: f64 = 0.25;
/// Deeper ancestors form no group, which bounds the work for one path.
const DEPTH_MAX: usize = 16;

/// The reads, writes and bytes per second on a path, estimated from sampled requests.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Load {
    pub reads: f64,
    pub writes: f64,
    pub bytes: f64,
    /// The number of sampled requests behind the estimate.
    pub samples: f64,
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Load) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.bytes += other.bytes;
        self.samples += other.samples;
    }
}

impl Sum for Load {
    fn sum<I: Iterator<Item = Load>>(loads: I) -> Load {
        let mut total = Load::default();
        loads.for_each(|load| total += load);
        total
    }
}

impl Load {
    pub(crate) fn scaled(self, factor: f64) -> Load {
        Load { reads: self.reads * factor, writes: self.writes * factor, bytes: self.bytes * factor, ..self }
    }

    fn requests(self) -> f64 {
        self.reads + self.writes
    }
}

/// Sums the loads by key, and sorts the busiest first. A key is ranked by its share of all requests or its share of all
/// bytes, whichever is larger.
fn ranked<K: Ord>(loads: impl Iterator<Item = (K, Load)>) -> Vec<(K, Load)> {
    let mut sums = Vec::from_iter(summed(loads));
    let total: Load = sums.iter().map(|it| it.1).sum();
    let share = |it: Load| (it.requests() / total.requests()).max(it.bytes / total.bytes);
    sums.sort_by(|one, other| share(other.1).total_cmp(&share(one.1)));
    sums
}

fn summed<K: Ord>(loads: impl Iterator<Item = (K, Load)>) -> BTreeMap<K, Load> {
    let mut sums = BTreeMap::<K, Load>::new();
    loads.for_each(|(key, load)| *sums.entry(key).or_default() += load);
    sums
}

/// Shortens the list to at most `max` entries with the same total load, for sending to another member.
/// The busiest `max / 2` paths stay as they are. The rest are sorted by path and merged in equal groups, each under its
/// first path. Neighbours in that order usually share a parent, so the load stays in about the right subtree.
pub(super) fn merge_least_busy<'a>(loads: impl Iterator<Item = (&'a str, Load)>, max: usize) -> Vec<(&'a str, Load)> {
    let mut busiest = ranked(loads);
    let mut rest = busiest.split_off(busiest.len().min(max / 2));
    rest.sort_by_key(|it| it.0);
    let groups = rest.chunks(rest.len().div_ceil(max / 2).max(1));
    // A merged entry keeps the sample count of one path, so that `grouped` still treats it as minor.
    busiest.extend(
        groups.map(|group| (group[0].0, Load { samples: group[0].1.samples, ..group.iter().map(|it| it.1).sum() })),
    );
    busiest
}

/// The root, then the path's other ancestors, then the path.
fn from_root(path: &str) -> impl Iterator<Item = &str> {
    let all = Vec::from_iter(successors(Some(path), |it| path::parent(it)));
    all.into_iter().rev().take(DEPTH_MAX)
}

fn parent_if_sequential(path: &str) -> Option<&str> {
    path::parent(path).filter(|_| path.bytes().rev().take_while(u8::is_ascii_digit).count() >= 10)
}

/// Builds the rows, busiest first. Each has a path, whether it is a group of znodes below that path, and the load.
/// For example, single reads of `/jobs/x1/state` to `/jobs/x16/state` become one row
/// for `/jobs`, while a busy `/jobs/hot` keeps its own row.
///
/// A path is grouped under the highest ancestor that has at least `GROUP_MIN` minor children, if the path leads through
/// one of those children. Failing that, a sequential znode is grouped under its parent.
pub(super) fn grouped<'a>(loads: impl Iterator<Item = (&'a str, Load)>) -> impl Iterator<Item = (&'a str, bool, Load)> {
    let paths = summed(loads);
    let subtrees = summed(paths.iter().flat_map(|(path, load)| from_root(path).map(|it| (it, *load))));
    let parent_if_minor = |child: &'a str| {
        let parent = path::parent(child)?;
        let (child_load, parent_load) = (subtrees[child], subtrees[parent]);
        let is_rare = child_load.samples <= MINOR_SAMPLES.max(MINOR_SHARE * parent_load.samples);
        (is_rare && child_load.bytes <= MINOR_BYTES_SHARE * parent_load.bytes).then_some(parent)
    };
    let mut minor_child_counts = BTreeMap::<&str, usize>::new();
    subtrees
        .keys()
        .filter_map(|it| parent_if_minor(it))
        .for_each(|parent| *minor_child_counts.entry(parent).or_default() += 1);
    let key = |path: &'a str| {
        let group = from_root(path).filter_map(parent_if_minor).find(|parent| minor_child_counts[parent] >= GROUP_MIN);
        group.or_else(|| parent_if_sequential(path)).map_or((path, false), |parent| (parent, true))
    };
    let rows = ranked(paths.iter().filter(|(_, load)| load.requests() > 0.0).map(|(path, load)| (key(path), *load)));
    rows.into_iter().map(|((path, is_family), load)| (path, is_family, load))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads(count: f64, bytes: f64) -> Load {
        Load { reads: count, writes: 0.0, bytes: count * bytes, samples: count }
    }

    fn rows<'a>(loads: impl Iterator<Item = (&'a str, Load)>) -> Vec<(&'a str, bool, f64)> {
        grouped(loads).map(|(path, is_group, load)| (path, is_group, load.reads)).collect()
    }

    #[test]
    fn rare_names_are_grouped_and_busy_or_heavy_siblings_are_not() {
        let random = Vec::from_iter((0..16).map(|it| format!("/jobs/x{it}/state")));
        let fixed =
            [("/calm", 9.0, 9.0), ("/jobs/hot", 90.0, 9.0), ("/jobs/big", 1.0, 9e5), ("/q/n-0000000001", 2.0, 9.0)];
        let fixed = fixed.map(|(path, count, bytes)| (path, reads(count, bytes)));
        assert_eq!(
            rows(random.iter().map(|it| (&**it, reads(1.0, 9.0))).chain(fixed)),
            [
                ("/jobs/big", false, 1.0),
                ("/jobs/hot", false, 90.0),
                ("/jobs", true, 16.0),
                ("/calm", false, 9.0),
                ("/q", true, 2.0)
            ]
        );
    }

    #[test]
    fn thinning_keeps_the_load_of_a_group() {
        let random = Vec::from_iter((0..5000).map(|it| format!("/jobs/x{it}")));
        let few =
            merge_least_busy(random.iter().map(|it| (&**it, reads(1.0, 9.0))).chain([("/z", reads(50.0, 9.0))]), 100);
        assert!(few.len() <= 100);
        assert_eq!(rows(few.into_iter()), [("/jobs", true, 5000.0), ("/z", false, 50.0)]);
    }
}
