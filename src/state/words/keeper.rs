//! Defines the four-letter words of ClickHouse Keeper that this server supports, and Keeper's feature flags. ClickHouse
//! reads the flags to find out which additional operations it may use.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeeperWord {
    /// Shows the API version.
    Apiv,
    /// Shows the feature flags.
    Ftfl,
    /// Shows information about the log.
    Lgif,
    /// Creates a snapshot.
    Csnp,
    /// Requests leadership.
    Rqld,
    /// Yields leadership.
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

    /// Whether the word changes the server's state. Four-letter words need no login, so `*` in the whitelist does not
    /// allow these.
    pub(crate) fn acts(self) -> bool {
        matches!(self, KeeperWord::Csnp | KeeperWord::Rqld | KeeperWord::Ydld)
    }
}

/// A set of feature flags. The first flag is the highest bit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeeperFlags(u16);

impl KeeperFlags {
    /// The flags that this server announces. `has_writes` is true if every voter supports Keeper's additional writes.
    pub fn offered(has_writes: bool) -> KeeperFlags {
        KeeperFlags(keeper_flags(has_writes).iter().fold(0, |bits, (_, is_on)| bits << 1 | u16::from(*is_on)))
    }

    /// Parses `all`, or flag names separated by commas or spaces, ignoring case. `None` if a name is unknown.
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

    /// The API version, for clients that do not read the flags. 1 means `filtered_list`, and 2 adds `multi_read`.
    pub fn api_version(self) -> &'static str {
        ["0", "1", "2"][self.0.leading_ones().min(2) as usize]
    }
}

/// Each flag in bit order, and whether it is announced. `has_writes` is true if every voter supports Keeper's writes.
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
        // This flag, `create_ttl` and `create_container` are off, as by default in Keeper. ClickHouse needs none of
        // them.
        ("create_with_stats", false),
        ("try_remove", has_writes),
        ("list_with_stat_and_data", true),
        ("get_children_recursive", true),
        ("create_ttl", false),
        ("create_container", false),
        ("max_request_size", true),
        // Not announced, because this flag also promises a recursive option, which this server does not support.
        ("list_with_options", false),
    ]
}
