//! Names the znode with which `lock` and `elect` queue, so that the other contenders see it at its place in the queue.
//!
//! | library | how it finds a contender's number |
//! |---|---|
//! | kazoo | takes the digits after `__lock__`, and ignores other names |
//! | Curator | sorts by the text after `lock-`, `latch-` or `__WRIT__`. It sorts by the whole name if that word is missing |
//! | Go | takes the digits after the last `-`. Without a dash, recent versions take those after the last `__` |
//!
//! The *shared* name suits all three: `RANK_ID__WRIT__RANK_shell__lock__NUMBER`. The server appends NUMBER, so Curator
//! cannot sort by it. Curator sorts by RANK instead, the highest number in the queue before the create. The two orders
//! agree unless another library's contender has queued in between. The shell then deletes its znode and queues again.
//!
//! Other clients see only names that end with `lock-` and a number, and no such name suits kazoo. If the queue does not
//! show who shares the path, `lock` therefore creates a second znode with such a name, the *alias*.

use clap::ValueEnum;
use ringkeeper_machines::admin::recipes::ALIAS_STEM_END;

use crate::error::{Kind, Outcome};
use crate::text;
use crate::znodes::paths;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Library {
    Curator,
    Kazoo,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    Lock,
    Election,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Style {
    Shared,
    /// Ends with `__lock__`.
    Kazoo,
    /// Ends with `lock-`.
    Lock,
    /// Ends with `latch-`.
    Latch,
}

/// The styles that the contender with this name sees. `None` if its library is unknown.
fn styles_seen_by(name: &str) -> Option<&'static [Style]> {
    let stem = name.get(..name.len().checked_sub(paths::SEQUENCE_DIGITS)?)?;
    let ends_with = |words: &[&str]| words.iter().any(|word| stem.ends_with(word));
    // Curator's names start with `_c_` and a UUID. The Go client's id has no dashes.
    let is_curator = stem.starts_with("_c_") && stem.as_bytes().get(11) == Some(&b'-');
    Some(match () {
        () if is_shared(name) => &[Style::Shared, Style::Kazoo, Style::Lock, Style::Latch],
        () if ends_with(&["__lock__", "__rlock__"]) => &[Style::Shared, Style::Kazoo],
        () if ends_with(&["__READ__", "__WRIT__"]) => &[Style::Shared],
        () if ends_with(&["latch-"]) => &[Style::Shared, Style::Latch],
        () if ends_with(&["lock-"]) && is_curator => &[Style::Shared, Style::Lock],
        // Old Go clients and many copies of ZooKeeper's recipe know only their own names.
        () if ends_with(&["lock-"]) => &[Style::Lock],
        () => return None,
    })
}

fn is_shared(name: &str) -> bool {
    name.contains("_shell__lock__") || name.contains("_elect__lock__")
}

/// The name for a contender's znode, without the sequence number.
pub(super) struct Name {
    pub prefix: String,
    /// The name for its alias, also without the number.
    pub alias: Option<String>,
    /// The rank in a shared name.
    rank: Option<u32>,
}

impl Name {
    /// A new name that the contenders in `queue` see. `like` is the user's choice.
    pub(super) fn choose(queue: &[String], purpose: Purpose, like: Option<Library>) -> Outcome<Name> {
        let known = || queue.iter().filter_map(|name| Some((name, styles_seen_by(name)?)));
        let blind_to = |style| known().find(|(_, styles)| !styles.contains(&style)).map(|(name, _)| name);
        let has_only_shells = queue.iter().all(|name| is_shared(name));
        let style = match (like, purpose) {
            (Some(Library::Kazoo), _) => Style::Kazoo,
            (Some(Library::Curator), Purpose::Lock) => Style::Lock,
            (Some(Library::Curator), Purpose::Election) => Style::Latch,
            (None, _) if !has_only_shells && blind_to(Style::Lock).is_none() => Style::Lock,
            // If the contenders have no style in common, each is configured to see the others, or they already fail to
            // exclude each other.
            (None, _) => Style::Shared,
        };
        if let Some(other) = like.and_then(|_| blind_to(style)) {
            return Err(Kind::Usage.because(format!("the contender {other} would not see this one; omit --like")));
        }
        if let Some(other) = queue.iter().find(|name| like.is_none() && styles_seen_by(name).is_none()) {
            return Err(Kind::Usage.because(format!(
                "the contender {other} comes from an unknown library, which may not see this one; if that library \
                 orders all children by their numbers, pass --like curator"
            )));
        }
        let (uuid, rank) = (text::unique_name(), queue.iter().filter_map(|name| paths::sequence(name)).max());
        let (id, rank) = (uuid.replace('-', ""), rank.unwrap_or(0));
        let prefix = match (style, purpose) {
            (Style::Shared, Purpose::Lock) => format!("{rank:010}_{id}__WRIT__{rank:010}_shell__lock__"),
            (Style::Shared, Purpose::Election) => format!("{rank:010}_{id}__WRIT__{rank:010}_elect__lock__"),
            (Style::Kazoo, _) => format!("{id}__lock__"),
            (Style::Lock, _) => format!("_c_{uuid}-lock-"),
            (Style::Latch, _) => format!("_c_{uuid}-latch-"),
        };
        // With `_c_`, Curator's other recipes sort the alias last.
        let alias = (has_only_shells && (style, purpose) == (Style::Shared, Purpose::Lock))
            .then(|| format!("_c_{uuid}{ALIAS_STEM_END}"));
        Ok(Name { prefix, alias, rank: (style == Style::Shared).then_some(rank) })
    }

    /// Whether all libraries agree on the place of this name's znode, which is at index `at` of `queue`.
    pub(super) fn is_in_place(&self, queue: &[String], at: usize) -> bool {
        let Some(rank) = self.rank else { return true };
        let is_after_rank = |name: &String| paths::sequence(name) > Some(rank);
        // The rank is too high if the parent was created anew before the create.
        paths::sequence(&queue[at]) >= Some(rank) && queue[..at].iter().all(|it| !is_after_rank(it) || is_shared(it))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURATOR: &str = "_c_5bde209b-bd3a-780c-f909-bddf7fbf3ecb-lock-";
    const GO: &str = "_c_5bde209bbd3a780cf909bddf7fbf3ecb-lock-";
    const KAZOO: &str = "5bde209bbd3a780cf909bddf7fbf3ecb__lock__";

    fn numbered(prefix: &str, number: u32) -> String {
        format!("{prefix}{number:010}")
    }

    fn beside(others: &[&str], like: Option<Library>) -> Outcome<Name> {
        Name::choose(&Vec::from_iter(others.iter().map(|prefix| numbered(prefix, 4))), Purpose::Lock, like)
    }

    #[test]
    fn every_library_finds_the_place_of_a_shared_name() {
        let own = numbered(&beside(&[CURATOR, KAZOO], None).unwrap().prefix, 7);
        assert!(own.ends_with("__lock__0000000007") && !own.contains('-'));
        for curator_word in ["lock-", "latch-", "__WRIT__"] {
            let key = own.rsplit(curator_word).next().unwrap();
            assert!("0000000004" < key && key < "0000000008", "{key}");
        }
    }

    #[test]
    fn a_shared_name_is_out_of_place_behind_a_later_contender_or_under_a_new_parent() {
        let name = beside(&[KAZOO], None).unwrap();
        let behind = |other: &str, number| name.is_in_place(&[numbered(other, number), numbered(&name.prefix, 7)], 1);
        assert!(behind(CURATOR, 4) && !behind(CURATOR, 5));
        assert!(behind(&beside(&[], None).unwrap().prefix, 5));
        assert!(!name.is_in_place(&[numbered(&name.prefix, 0)], 0));
    }

    #[test]
    fn a_lock_has_an_alias_unless_the_queue_shows_who_shares_the_path() {
        let first = beside(&[], None).unwrap();
        assert!(first.alias.is_some_and(|alias| alias.ends_with("-lock-")));
        assert!(beside(&[&first.prefix], None).unwrap().alias.is_some());
        assert_eq!(beside(&[KAZOO], None).unwrap().alias, None);
        assert_eq!(beside(&[], Some(Library::Kazoo)).unwrap().alias, None);
        let beside_curator = beside(&[CURATOR], None).unwrap();
        assert!(beside_curator.prefix.ends_with("-lock-") && beside_curator.alias.is_none());
    }

    #[test]
    fn the_name_suits_the_present_contenders_or_is_refused() {
        assert!(beside(&[GO, CURATOR], None).unwrap().prefix.ends_with("-lock-"));
        assert!(beside(&["lock-"], None).unwrap().prefix.ends_with("-lock-"));
        assert!(beside(&[GO, KAZOO], None).unwrap().prefix.ends_with("__lock__"));
        assert!(beside(&[KAZOO], Some(Library::Curator)).is_err() && beside(&[CURATOR], Some(Library::Kazoo)).is_err());
        assert!(beside(&["n_"], None).is_err() && beside(&["n_"], Some(Library::Curator)).is_ok());
    }
}
