//! Announces the features that the ensemble currently supports, in the way of ClickHouse Keeper: through virtual znodes
//! below `/keeper`, and through Keeper's four-letter words.
//!
//! A real znode with the same path takes precedence. `/keeper` itself can be listed but does not exist, so an
//! application can still create its own znode of that name.

use ringkeeper_state::mail::ToReplica;
use ringkeeper_wire::base::{ConnId, Now, Stat};
use ringkeeper_wire::codec::extension::announced;

use crate::admin::{KeeperFlags, KeeperWord, Word};
use crate::shard::clients::conn::Phase;
use crate::shard::committed::Committed;
use crate::shard::handlers::WordHandler;
use crate::shard::{Effects, Settings};

/// The phase of a connection that waits for the replica's reply to one of Keeper's four-letter words. `Ruok` serves as
/// the placeholder, because a real `ruok` never waits.
pub(crate) const AWAITS_KEEPER_WORD: Phase = Phase::Asking(Word::Ruok);

/// When a connection read Keeper's feature flags. This shows whether the client expects multiRead to behave as in
/// Keeper or as in ZooKeeper.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum KeeperFlagsRead {
    /// A ZooKeeper client. Its multiReads set no watches unless they contain Keeper's operations.
    #[default]
    Never,
    /// After other requests, like a user who browses the tree. Its multiReads set watches.
    InLaterRequest,
    /// In its first request, like ClickHouse. Its multiReads set watches, and report errors in Keeper's encoding.
    InFirstRequest,
}

#[derive(Default)]
pub(crate) struct OfferedFlags {
    /// Whether every voter could execute Keeper's additional writes as the leader.
    pub has_keeper_writes: bool,
    /// The flags that `ringkeeper.withholdKeeperFlags` hides.
    pub withheld: KeeperFlags,
}

/// The virtual znodes for a set of feature flags.
#[derive(Clone, Copy)]
pub(crate) struct VirtualZnodes(KeeperFlags);

impl VirtualZnodes {
    /// The data and the stat of a virtual znode.
    pub(crate) fn get(self, path: &str) -> Option<(Vec<u8>, Stat)> {
        let data = match path {
            announced::API_VERSION => self.0.api_version().into(),
            announced::FEATURE_FLAGS => self.0.to_bytes().into(),
            // 0 announces no limit. ClickHouse would apply any limit to its multiReads too, although we accept
            // multiReads above `jute.maxbuffer`.
            announced::MAX_REQUEST_SIZE => "0".into(),
            announced::FEATURES => format!("{}\n{}\n", announced::CHILDREN_PAGES, announced::LINEARIZABLE).into_bytes(),
            _ => return None,
        };
        let stat = Stat { data_length: data.len() as i32, ..Stat::default() };
        Some((data, stat))
    }

    /// The paths of the children, if `path` is a virtual znode or their parent.
    pub(crate) fn children(path: &str) -> Option<&'static [&'static str]> {
        match path {
            announced::PARENT => Some(&announced::ALL),
            path => announced::ALL.contains(&path).then_some(&[]),
        }
    }
}

impl Committed {
    pub(crate) fn virtual_znodes(&self, settings: &Settings) -> VirtualZnodes {
        // `serves_from_start` means standalone, where no other voter could lack these operations.
        let has_keeper_writes = self.flags.has_keeper_writes || settings.serves_from_start;
        VirtualZnodes(KeeperFlags::offered(has_keeper_writes).without(self.flags.withheld))
    }
}

impl WordHandler<'_> {
    /// Answers one of Keeper's four-letter words. The shard knows the API version (`apiv`) and the flags (`ftfl`). The
    /// replica answers the words about the log, snapshots and leadership.
    pub(crate) fn on_keeper_word(
        &mut self,
        conn: ConnId,
        bytes: [u8; 4],
        word: KeeperWord,
        now: Now,
        out: &mut Effects,
    ) {
        self.counters.stats.received += 1;
        let text = match word {
            _ if !self.settings.words.allows_keepers(word) => {
                format!("{} is not executed because it is not in the whitelist.\n", String::from_utf8_lossy(&bytes))
            }
            KeeperWord::Apiv => self.committed.virtual_znodes(self.settings).0.api_version().to_owned(),
            KeeperWord::Ftfl => self
                .committed
                .virtual_znodes(self.settings)
                .0
                .each()
                .map(|(name, is_on)| format!("{name}\t{}\n", u8::from(is_on)))
                .collect(),
            KeeperWord::Lgif | KeeperWord::Csnp | KeeperWord::Rqld | KeeperWord::Ydld => {
                self.clients.conns.get_mut(conn).into_iter().for_each(|c| c.phase = AWAITS_KEEPER_WORD);
                return out.mail.push(ToReplica::KeeperWord { origin: self.clients.origin(conn), word: bytes });
            }
        };
        self.reply_to_words(&[conn], text, now, out);
    }
}
