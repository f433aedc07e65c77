//! Answers ClickHouse Keeper's four-letter words `lgif` (log information) and `csnp` (create a snapshot).

use ringkeeper_state::mail::{AnswerKind, Body};
use ringkeeper_wire::base::{Epoch, Origin, Xid, Zxid};

use super::Core;
use crate::admin::KeeperWord;
use crate::replica::Effects;

impl Core {
    /// Reports a zxid where Keeper reports a Raft log index, and an epoch where Keeper reports a term.
    pub(crate) fn on_keeper_word(&mut self, origin: Origin, word: [u8; 4], out: &mut Effects) {
        let (last_logged_zxid, snapshot_zxid) =
            (self.storage.journal.last_appended(), self.storage.snapshots.newest().unwrap_or(Zxid::ZERO));
        let text = match KeeperWord::from_bytes(word) {
            Some(KeeperWord::Lgif) => format!(
                "last_log_idx\t{}\nlast_log_term\t{}\nlast_committed_log_idx\t{}\nlast_snapshot_idx\t{}\n",
                last_logged_zxid.0,
                Epoch::of(last_logged_zxid).0,
                self.zxids.committed.min(last_logged_zxid).0,
                snapshot_zxid.0
            ),
            Some(KeeperWord::Csnp) if self.zxids.proposed == last_logged_zxid => {
                self.storage.snapshots.is_requested |= snapshot_zxid < last_logged_zxid;
                last_logged_zxid.0.to_string()
            }
            // A snapshot can only be completed if its zxid is in the journal.
            Some(KeeperWord::Csnp) => {
                "Failed to schedule snapshot creation task: nothing is logged in this epoch.".into()
            }
            // The other words move the leadership. A member handles them before they get here.
            _ => "This server is standalone.\n".into(),
        };
        self.answer_four_letter_word(origin, text, out);
    }

    pub(crate) fn answer_four_letter_word(&mut self, origin: Origin, text: String, out: &mut Effects) {
        let body = Body::Encoded(text.into());
        self.answer_now(origin, AnswerKind::Reply { xid: Xid::default(), error: None, body }, out);
    }
}
