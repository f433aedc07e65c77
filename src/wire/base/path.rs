//! Paths of znodes: validation, and their parts.

use std::cmp::Ordering;

/// ZooKeeper's own subtree, and the znodes in it that can never be deleted.
pub const ZOOKEEPER: &str = "/zookeeper";
pub const QUOTA: &str = "/zookeeper/quota";
pub const CONFIG: &str = "/zookeeper/config";

/// Whether `path` may name a znode in a write (parity ZN-20..22).
///
/// As in ZooKeeper, each UTF-16 unit is checked by itself. So every character beyond U+FFFF is refused, because its
/// surrogates lie in the forbidden range U+D800..U+F8FF. ZK: PathUtils.validatePath.
pub fn is_valid(path: &str) -> bool {
    let bytes = path.as_bytes();
    match bytes {
        [] => return false,
        [b'/'] => return true,
        [b'/', .., b'/'] => return false,
        [b'/', ..] => {}
        _ => return false,
    }
    is_ordinary(bytes)
        || (bytes[1..].split(|b| *b == b'/').all(|name| !matches!(name, b"" | b"." | b".."))
            && path.chars().all(is_legal_char))
}

/// The fast check for common paths: all bytes are printable ASCII, and no name is empty or begins with a dot. A path
/// that fails here may still be valid, and gets the full check.
fn is_ordinary(path: &[u8]) -> bool {
    const WINDOW: usize = 16;
    let is_odd = |(byte, next): (&u8, &u8)| {
        !(0x20..0x7f).contains(next) | ((*byte == b'/') & ((*next == b'/') | (*next == b'.')))
    };
    // The loop does not end early, so the compiler checks a window in a few instructions.
    let has_odd = |bytes: &[u8]| bytes.iter().zip(&bytes[1..]).fold(false, |odd, pair| odd | is_odd(pair));
    // Each window has 16 pairs of adjacent bytes. The last window ends at the path's end, and may overlap another.
    let Some(last) = path.len().checked_sub(WINDOW + 1) else { return !has_odd(path) };
    !(0..last).step_by(WINDOW).chain([last]).any(|at| has_odd(&path[at..at + WINDOW + 1]))
}

pub fn is_legal_char(c: char) -> bool {
    !matches!(u32::from(c), 0..=0x1f | 0x7f..=0x9f | 0xd800..=0xf8ff | 0xfff0..)
}

/// The parent's path; `None` for "/" and for a string without a slash.
pub fn parent(path: &str) -> Option<&str> {
    parent_of_bytes(path.as_bytes()).map(|parent| &path[..parent.len()])
}

/// As [`parent`], for a path as bytes.
#[inline]
pub fn parent_of_bytes(path: &[u8]) -> Option<&[u8]> {
    let at = last_slash(path).filter(|_| path != b"/")?;
    Some(&path[..at.max(1)])
}

/// The last component; empty for "/".
pub fn name(path: &str) -> &str {
    last_slash(path.as_bytes()).map_or(path, |at| &path[at + 1..])
}

#[inline]
fn last_slash(path: &[u8]) -> Option<usize> {
    memchr::memrchr(b'/', path)
}

/// The first component without its slash: the namespace of the metrics (parity Q-14).
pub fn namespace(path: &str) -> &str {
    let name = path.strip_prefix('/').unwrap_or(path);
    let end = name.bytes().position(|byte| byte == b'/').unwrap_or(name.len());
    &name[..end]
}

/// Whether [`namespace`] is `name`, which must not be empty. This is cheaper than to compute the namespace.
#[inline]
pub fn is_in_namespace(path: &[u8], name: &str) -> bool {
    let path = path.strip_prefix(b"/").unwrap_or(path);
    path.strip_prefix(name.as_bytes()).is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
}

/// Whether `path` is a descendant of `top`.
pub fn is_below(path: &[u8], top: &[u8]) -> bool {
    path.len() > top.len() && path.starts_with(top) && (top == b"/" || path[top.len()] == b'/')
}

/// The order of a walk. It differs from the order of bytes in that a slash comes first: `/a/x` precedes `/a-b`.
#[inline]
pub fn depth_first(one: &str, other: &str) -> Ordering {
    let common = one.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count();
    let rank = |path: &str| path.as_bytes().get(common).map(|byte| (*byte != b'/', *byte));
    rank(one).cmp(&rank(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtree_directly_follows_its_top() {
        let walked = ["/", "/a", "/a/x", "/a/x/y", "/a/x y", "/a b", "/a-b", "/a-b/x", "/a0", "/b", "/é"];
        for (at, one) in walked.iter().enumerate() {
            assert!(walked.iter().enumerate().all(|(to, other)| depth_first(one, other) == at.cmp(&to)), "{one}");
        }
    }

    #[test]
    fn a_fault_is_found_at_every_place_of_a_long_path() {
        for length in 1..70 {
            for at in 0..=length {
                let with = |part: &str| format!("/{}{part}{}", "a".repeat(at), "a".repeat(length - at));
                let faults = ["\0", "\u{1f}", "\u{7f}", "\u{9f}", "//", "/./", "/../"];
                assert!(!faults.iter().any(|fault| is_valid(&with(fault))), "{length} {at}");
                assert!(["a/.a", "\u{e4}", "~", " "].iter().all(|part| is_valid(&with(part))), "{length} {at}");
            }
        }
    }

    #[test]
    fn legal_and_illegal_paths_are_told_apart() {
        for good in ["/", "/a", "/a/b", "/ ", "/...", "/a..b", "/é", "/\u{fdf0}", "/a/.b"] {
            assert!(is_valid(good), "{good:?}");
        }
        for bad in [
            "",
            "a",
            "/a/",
            "//",
            "/a//b",
            "/.",
            "/..",
            "/a/./b",
            "/a/..",
            "/\0",
            "/\u{1f}",
            "/\u{7f}",
            "/\u{9f}",
            "/\u{e000}",
            "/\u{fff0}",
            "/\u{1f600}",
        ] {
            assert!(!is_valid(bad), "{bad:?}");
        }
    }

    #[test]
    fn a_path_comes_apart_at_its_last_slash() {
        assert_eq!(parent("/a/b"), Some("/a"));
        assert_eq!(parent("/a"), Some("/"));
        assert_eq!(parent("/"), None);
        assert_eq!(parent("a"), None);
        assert_eq!(name("/a/b"), "b");
        assert_eq!(name("/"), "");
        assert_eq!(namespace("/a/b"), "a");
        for (path, name) in [("/a/b", "a"), ("/a", "a"), ("/ab", "a"), ("/ab/a", "a"), ("/", "a"), ("a", "a")] {
            assert_eq!(is_in_namespace(path.as_bytes(), name), namespace(path) == name, "{path}");
        }
    }
}
