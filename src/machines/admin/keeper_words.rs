//! The four-letter words of ClickHouse Keeper that have a meaning here, and the feature flags that it announces.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeeperWord {
    Apiv,
    Ftfl,
    Lgif,
    Csnp,
    Rqld,
    Ydld,
}

impl KeeperWord {
    pub const ALL: [(KeeperWord, &'static str); 6] = [
        (KeeperWord::Apiv, "apiv"),
        (KeeperWord::Ftfl, "ftfl"),
        (KeeperWord::Lgif, "lgif"),
        (KeeperWord::Csnp, "csnp"),
        (KeeperWord::Rqld, "rqld"),
        (KeeperWord::Ydld, "ydld"),
    ];

    pub fn from_bytes(bytes: [u8; 4]) -> Option<KeeperWord> {
        KeeperWord::ALL.into_iter().find(|(_, name)| name.as_bytes() == bytes).map(|(word, _)| word)
    }

    /// Whether it makes the server do something. Anybody may send a word, so `*` in the whitelist does not allow these.
    pub fn acts(self) -> bool {
        matches!(self, KeeperWord::Csnp | KeeperWord::Rqld | KeeperWord::Ydld)
    }
}

/// For clients that read no flags: it stands for the first two.
pub const KEEPER_API_VERSION: &str = "2";

/// Each flag in the order of its bit, and whether it is announced. `has_writes`: every voter could order Keeper's writes.
pub fn keeper_flags(has_writes: bool) -> [(&'static str, bool); 16] {
    [
        ("filtered_list", true),
        ("multi_read", true),
        ("check_not_exists", has_writes),
        ("create_if_not_exists", has_writes),
        ("remove_recursive", has_writes),
        ("multi_watches", true),
        ("check_stat", has_writes),
        ("persistent_watches", true),
        // ClickHouse works without these three, and Keeper does not announce them by default either.
        ("create_with_stats", false),
        ("try_remove", has_writes),
        ("list_with_stat_and_data", true),
        ("get_children_recursive", true),
        ("create_ttl", false),
        ("create_container", false),
        ("max_request_size", true),
        // It promises recursive lists, too.
        ("list_with_options", false),
    ]
}
