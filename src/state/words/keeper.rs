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

/// A set of feature flags. The first flag is the highest bit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeeperFlags(u16);

impl KeeperFlags {
    pub fn offered(has_writes: bool) -> KeeperFlags {
        KeeperFlags(keeper_flags(has_writes).iter().fold(0, |bits, (_, is_on)| bits << 1 | u16::from(*is_on)))
    }

    /// Names in any case with commas or blanks between them, or `all`. `None` if one is no flag.
    pub fn parse(list: &str) -> Option<KeeperFlags> {
        let mut names = list.split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_ascii_lowercase);
        names.try_fold(KeeperFlags(0), |flags, name| match &*name {
            "all" | "*" => Some(KeeperFlags(u16::MAX)),
            name => Some(KeeperFlags(flags.0 | 0x8000 >> flags.each().position(|(known, _)| known == name)?)),
        })
    }

    pub fn without(self, others: KeeperFlags) -> KeeperFlags {
        KeeperFlags(self.0 & !others.0)
    }

    pub fn to_bytes(self) -> [u8; 2] {
        self.0.to_be_bytes()
    }

    /// Each flag's name, and whether it is in the set.
    pub fn each(self) -> impl Iterator<Item = (&'static str, bool)> {
        keeper_flags(true).into_iter().enumerate().map(move |(at, (name, _))| (name, self.0 & 0x8000 >> at != 0))
    }

    /// For clients that read no flags: 1 stands for the first flag, and 2 for the first two.
    pub fn api_version(self) -> &'static str {
        ["0", "1", "2"][self.0.leading_ones().min(2) as usize]
    }
}

/// Each flag in the order of its bit, and whether it is announced. `has_writes`: every voter could order Keeper's writes.
fn keeper_flags(has_writes: bool) -> [(&'static str, bool); 16] {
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
