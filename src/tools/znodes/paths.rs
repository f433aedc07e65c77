//! Helpers for znode paths: resolving relative paths, joining, and testing for subtrees.

use ringkeeper_wire::base::path;

use crate::error::{Kind, Outcome};

/// The absolute path, without `.`, `..` and spare slashes.
pub(crate) fn resolve(cwd: &str, typed: &str) -> Outcome<String> {
    let mut names = Vec::new();
    for name in if typed.starts_with('/') { "" } else { cwd }.split('/').chain(typed.split('/')) {
        match name {
            "" | "." => {}
            ".." => names.truncate(names.len().saturating_sub(1)),
            name => names.push(name),
        }
    }
    // An empty path is most often a script's variable that was not set.
    let resolved = Some(format!("/{}", names.join("/"))).filter(|path| !typed.is_empty() && path::is_valid(path));
    resolved.ok_or_else(|| Kind::Usage.because(format!("{typed:?} cannot be the path of a znode")))
}

/// `below` is a name, or a path that starts at `parent`.
pub(crate) fn join(parent: &str, below: &str) -> String {
    match below.trim_start_matches('/') {
        "" => parent.to_owned(),
        below => [parent.trim_end_matches('/'), "/", below].concat(),
    }
}

/// `path` as it would be if `root` were `/`. `None` if it is not in that subtree.
pub(crate) fn within<'a>(root: &str, path: &'a str) -> Option<&'a str> {
    match path.strip_prefix(root.trim_end_matches('/'))? {
        "" => Some("/"),
        rest => rest.starts_with('/').then_some(rest),
    }
}

/// The znodes between the root and `path`, from the top.
pub(crate) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').skip(1).map(|(at, _)| &path[..at])
}

pub(crate) const SEQUENCE_DIGITS: usize = 10;

/// The number at the end of a sequential znode's name.
pub(crate) fn sequence(name: &str) -> Option<u32> {
    name.get(name.len().checked_sub(SEQUENCE_DIGITS)?..)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_resolve_as_in_a_file_system() {
        for (typed, expected) in [(".", "/a/b"), ("../c/", "/a/c"), ("../../..", "/"), ("//x/./y", "/x/y")] {
            assert_eq!(resolve("/a/b", typed).unwrap(), expected);
        }
        assert!(resolve("/a", "").is_err() && resolve("/a", "\x1b").is_err());
        assert_eq!(["/a", "/a/b", "/ab"].map(|path| within("/a", path)), [Some("/"), Some("/b"), None]);
        assert_eq!(ancestors("/a/b/c").collect::<Vec<_>>(), ["/a", "/a/b"]);
    }
}
