//! The paths of one row of refusals. A client can name millions of paths, so they are merged into common ancestors.
//!
//! Paths are never merged into `/`. A rule that is written from them can therefore not open a top-level subtree that
//! the client has never used.

use ringkeeper_wire::base::path;

use super::Action;

/// The bounds of one row: the number of its paths, and their total length.
pub const PATHS_MAX: usize = 64;
pub(crate) const PATHS_BYTES_MAX: usize = 4096;
/// A longer path is truncated. It is not replaced by an ancestor, which could cover other applications' znodes too.
const PATH_BYTES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RefusedPath {
    /// For a sequential create, the prefix that the client sent.
    pub path: String,
    /// This stands for `path` and for unknown paths below it.
    pub is_subtree: bool,
    actions: u16,
    pub count: u64,
}

impl RefusedPath {
    pub fn actions(&self) -> impl Iterator<Item = Action> + use<> {
        let bits = self.actions;
        Action::ALL.into_iter().filter(move |action| bits & bit(*action) != 0)
    }

    /// The same path with only these actions.
    pub(super) fn with_actions(&self, actions: impl Iterator<Item = Action>) -> RefusedPath {
        RefusedPath { actions: actions.fold(0, |all, action| all | bit(action)), ..self.clone() }
    }

    #[inline]
    fn covers(&self, path: &[u8]) -> bool {
        match path.strip_prefix(self.path.as_bytes()) {
            Some([]) => true,
            Some([b'/', ..]) => self.is_subtree,
            _ => false,
        }
    }

    pub(super) fn includes(&self, other: &RefusedPath) -> bool {
        self.covers(other.path.as_bytes())
            && (self.is_subtree || !other.is_subtree)
            && other.actions & !self.actions == 0
    }

    fn absorb(&mut self, other: &RefusedPath) {
        self.actions |= other.actions;
        self.count += other.count;
    }
}

#[inline]
fn bit(action: Action) -> u16 {
    1 << action as u16
}

/// Sorted name by name, so that the paths of one subtree are adjacent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RefusedPaths(Vec<RefusedPath>);

impl RefusedPaths {
    pub fn as_slice(&self) -> &[RefusedPath] {
        &self.0
    }

    /// Returns false if the path cannot be kept: it is invalid, or the row is full of other top-level znodes.
    #[inline]
    pub(super) fn add(&mut self, action: Action, path: &[u8]) -> bool {
        let Some(known) = self.0.iter_mut().find(|known| known.covers(path)) else { return self.add_new(action, path) };
        known.actions |= bit(action);
        known.count += 1;
        true
    }

    #[cold]
    fn add_new(&mut self, action: Action, path: &[u8]) -> bool {
        let is_subtree = path.len() > PATH_BYTES_MAX;
        let Ok(path) = str::from_utf8(path) else { return false };
        let path = if is_subtree { cut_off(path) } else { path };
        let is_valid = match action {
            Action::CreateSequential if !is_subtree => path::is_valid(&format!("{path}0")),
            _ => path::is_valid(path),
        };
        is_valid && self.insert(RefusedPath { path: path.to_owned(), is_subtree, actions: bit(action), count: 1 })
    }

    /// As [`RefusedPaths::add`], for a path of another row.
    pub(super) fn insert(&mut self, mut new: RefusedPath) -> bool {
        if new.is_subtree {
            let top = new.clone();
            self.0.extract_if(.., |known| top.covers(known.path.as_bytes())).for_each(|known| new.absorb(&known));
        }
        if let Some(known) = self.0.iter_mut().find(|known| known.covers(new.path.as_bytes())) {
            known.absorb(&new);
            return true;
        }
        let (at, new_path) =
            (self.0.partition_point(|it| it.path.split('/').lt(new.path.split('/'))), new.path.clone());
        self.0.insert(at, new);
        while self.0.len() > PATHS_MAX || self.0.iter().map(|it| it.path.len()).sum::<usize>() > PATHS_BYTES_MAX {
            if !self.merge_closest() {
                // Dropping the new path is enough: the row was within its bounds before, and merging only shrinks it.
                self.0.retain(|known| !known.covers(new_path.as_bytes()));
                return false;
            }
        }
        true
    }

    /// Replaces the paths below the deepest common ancestor by that ancestor. Returns false if that is `/`.
    fn merge_closest(&mut self) -> bool {
        let ancestors = self.0.windows(2).map(|pair| common_ancestor(&pair[0].path, &pair[1].path));
        let deepest = ancestors.filter(|it| it.len() > 1).max_by_key(|it| it.matches('/').count());
        let Some(path) = deepest.map(str::to_owned) else { return false };
        let mut merged = RefusedPath { path, is_subtree: true, actions: 0, count: 0 };
        let first = self.0.partition_point(|it| it.path.split('/').lt(merged.path.split('/')));
        let end = first + self.0[first..].iter().take_while(|it| merged.covers(it.path.as_bytes())).count();
        self.0.drain(first..end).for_each(|known| merged.absorb(&known));
        self.0.insert(first, merged);
        true
    }
}

fn cut_off(path: &str) -> &str {
    path[..path.floor_char_boundary(PATH_BYTES_MAX)].trim_end_matches('/')
}

/// The longest path that is, or is an ancestor of, both. Empty for `/`.
fn common_ancestor<'a>(one: &'a str, other: &str) -> &'a str {
    let names = one.split('/').zip(other.split('/')).skip(1).take_while(|(one, other)| one == other);
    &one[..names.map(|(name, _)| name.len() + 1).sum()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(paths: &RefusedPaths) -> Vec<(&str, bool, u64)> {
        paths.0.iter().map(|it| (&*it.path, it.is_subtree, it.count)).collect()
    }

    #[test]
    fn many_paths_become_their_deepest_ancestor_and_the_others_stay() {
        let mut paths = RefusedPaths::default();
        for path in ["/apps", "/apps/a-b", "/apps/a/config"] {
            assert!(paths.add(Action::Exists, path.as_bytes()));
        }
        assert!((0..100_000).all(|n| paths.add(Action::Delete, format!("/apps/a/locks/{}/{n}", n % 977).as_bytes())));
        assert_eq!(
            listed(&paths),
            [
                ("/apps", false, 1),
                ("/apps/a/config", false, 1),
                ("/apps/a/locks", true, 100_000),
                ("/apps/a-b", false, 1)
            ]
        );
        assert_eq!(Vec::from_iter(paths.0[2].actions()), [Action::Delete]);
    }

    #[test]
    fn nothing_is_merged_into_the_root() {
        let mut paths = RefusedPaths::default();
        assert!(paths.add(Action::Read, b"/"));
        assert_eq!((0..1000).filter(|n| paths.add(Action::Read, format!("/{n}/x").as_bytes())).count(), PATHS_MAX - 1);
        assert!(paths.add(Action::Read, b"/7/y") && paths.0.iter().any(|it| it.path == "/7" && it.is_subtree));
        assert_eq!((paths.0.len(), listed(&paths)[0]), (PATHS_MAX, ("/", false, 1)));
    }

    #[test]
    fn a_long_path_is_shortened_and_an_invalid_one_is_left_out() {
        let (mut paths, long) = (RefusedPaths::default(), "é".repeat(200));
        for invalid in [&b""[..], b"a", b"/a//b", b"/\xff", b"/a\n", &[b'/'; 300]] {
            assert!(!paths.add(Action::Read, invalid));
        }
        assert!(
            paths.add(Action::CreateSequential, b"/q/") && paths.add(Action::Read, format!("/a/{long}").as_bytes())
        );
        assert_eq!(listed(&paths), [(&*format!("/a/{}", &long[..252]), true, 1), ("/q/", false, 1)]);
    }
}
