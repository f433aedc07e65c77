//! ringkeeper's additions to Zab that travel as comments in a list of servers, where Apache ZooKeeper ignores them.
//!
//! [`VoteText`] is the text of an election notification. [`SyncText`] is that of DIFF, TRUNC and NEWLEADER. No other
//! file reads or writes these comments. An unknown or malformed comment stays in the list, whose parser skips it, so a
//! later release can add one.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::epoch_ends::EpochEnds;
use super::trust::Trust;
use crate::base::ServerId;

const WITHDRAWN: &str = "#withdrawn";
const PREPARED: &str = "#prepared";
const STANDS: &str = "#stands ";
const AWAITS: &str = "#awaits ";
const INVITES: &str = "#invites ";
const KEY: &str = "#key ";
const EPOCH_ENDS: &str = "#epoch-ends=";
const TREE: &str = "#tree=";
const SESSION_SECRET: &str = "#session-secret";

/// The text of an election notification. The comments precede the list. `Display` encodes it, and `From` decodes it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VoteText {
    /// The sender votes for itself but does not stand, so others must not adopt this vote.
    pub is_withdrawn: bool,
    /// The sender's data is restored from a backup, and has been in no epoch since.
    pub is_prepared: bool,
    /// The sender's own `server.N` line, if it is a candidate that only the next list makes a voter.
    pub stands: Option<String>,
    /// The servers that only the next list makes voters. The sender needs their votes, and an observer may not know
    /// that it is one of them.
    pub awaits: Vec<ServerId>,
    /// The `server.N` lines of the servers that must connect before a requested `reconfig` can go ahead.
    pub invites: Vec<String>,
    /// The sender's committed list of servers, not validated.
    pub list: String,
}

impl VoteText {
    pub fn of_list(list: &str) -> VoteText {
        VoteText { list: list.to_owned(), ..VoteText::default() }
    }

    /// The length of the `server.N` lines and the list, which the receiver parses.
    pub fn parsed_bytes(&self) -> usize {
        self.stands.iter().chain(&self.invites).chain([&self.list]).map(String::len).sum()
    }

    /// Whether the text is this list, without any comment.
    pub fn is_only(&self, list: &str) -> bool {
        let VoteText { is_withdrawn, is_prepared, stands, awaits, invites, list: own_list } = self;
        own_list == list && !is_withdrawn && !is_prepared && stands.is_none() && awaits.is_empty() && invites.is_empty()
    }
}

impl From<&str> for VoteText {
    fn from(mut rest: &str) -> VoteText {
        let mut text = VoteText::default();
        while let Some((line, after)) = rest.split_once('\n') {
            if line == WITHDRAWN {
                text.is_withdrawn = true;
            } else if line == PREPARED {
                text.is_prepared = true;
            } else if let Some(server) = line.strip_prefix(STANDS) {
                text.stands = Some(server.to_owned());
            } else if let Some(id) = line.strip_prefix(AWAITS).and_then(|id| id.parse().ok()) {
                text.awaits.push(ServerId(id));
            } else if let Some(server) = line.strip_prefix(INVITES) {
                text.invites.push(server.to_owned());
            } else if line.starts_with('#') {
                text.list.extend([line, "\n"]);
            } else {
                break;
            }
            rest = after;
        }
        text.list.push_str(rest);
        text
    }
}

impl fmt::Display for VoteText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Release 0.8.0 looks for WITHDRAWN, STANDS and INVITES at fixed places, so the order matters.
        if self.is_withdrawn {
            writeln!(f, "{WITHDRAWN}")?;
        }
        if self.is_prepared {
            writeln!(f, "{PREPARED}")?;
        }
        self.stands.iter().try_for_each(|server| writeln!(f, "{STANDS}{server}"))?;
        self.awaits.iter().try_for_each(|id| writeln!(f, "{AWAITS}{id}"))?;
        self.invites.iter().try_for_each(|server| writeln!(f, "{INVITES}{server}"))?;
        f.write_str(&self.list)
    }
}

/// The membership key, a secret with which a member signs its hosts.
pub type Key = [u8; 32];

/// The key's line in NEWLEADER, and the content of the key's file.
pub fn key_line(key: &Key) -> String {
    format!("{KEY}{}\n", STANDARD.encode(key))
}

/// The key in the first line of `text`.
pub fn key_in(text: &str) -> Option<Key> {
    STANDARD.decode(text.lines().next()?.strip_prefix(KEY)?).ok()?.try_into().ok()
}

/// What a leader says about its tree, once the learner has been sent everything that the tree contains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeadersTree {
    pub digest: i64,
    pub trust: Trust,
    /// How many uncommitted proposals the digest includes. An observer does not get those.
    pub proposals: usize,
}

impl LeadersTree {
    fn parse(text: &str) -> Option<LeadersTree> {
        let mut fields = text.split(' ');
        let (digest, trust) = (fields.next()?.parse().ok()?, Trust::of_letter(fields.next()?.as_bytes())?);
        Some(LeadersTree { digest, trust, proposals: fields.next()?.parse().ok()? })
    }
}

/// The text of NEWLEADER. DIFF and TRUNC have only `epoch_ends`. It has no `Debug`, because the key is a secret.
#[derive(PartialEq, Eq, Default)]
pub struct SyncText {
    pub key: Option<Key>,
    /// The sender's newest list of servers, not validated.
    pub list: String,
    pub epoch_ends: Option<EpochEnds>,
    pub tree: Option<LeadersTree>,
    /// The sender asks for notices about the session secret.
    pub asks_for_notices: bool,
}

impl SyncText {
    pub fn encode(&self) -> String {
        let mut text = self.key.as_ref().map(key_line).unwrap_or_default() + &self.list;
        // The list does not end its last line. `tree` is never sent without `epoch_ends`, which ends it.
        text.extend(self.epoch_ends.map(|ends| format!("\n{EPOCH_ENDS}{ends}\n")));
        text.extend(
            self.tree.map(|it| format!("{TREE}{} {} {}\n", it.digest, char::from(it.trust.letter()), it.proposals)),
        );
        text.extend(self.asks_for_notices.then(|| format!("\n{SESSION_SECRET}\n")));
        text
    }

    pub fn decode(bytes: &[u8]) -> SyncText {
        let whole = String::from_utf8_lossy(bytes);
        let mut text = SyncText { key: key_in(&whole), ..SyncText::default() };
        for line in whole.split('\n').skip(text.key.is_some().into()) {
            if let Some(ends) = line.strip_prefix(EPOCH_ENDS).and_then(EpochEnds::parse) {
                text.epoch_ends.get_or_insert(ends);
            } else if let Some(tree) = line.strip_prefix(TREE).and_then(LeadersTree::parse) {
                text.tree.get_or_insert(tree);
            } else if line == SESSION_SECRET {
                text.asks_for_notices = true;
            } else {
                text.list.extend([line, "\n"]);
            }
        }
        text.list.truncate(text.list.trim_end_matches('\n').len());
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Epoch, Zxid};

    const LIST: &str = "server.1=a:1:2:participant\nversion=f";

    #[test]
    fn the_comments_of_a_vote_have_these_bytes() {
        let (plain, server) = (|| VoteText::of_list(LIST), || "server.4=d:1:2".to_owned());
        for (comments, text) in [
            ("", plain()),
            ("#withdrawn\n#prepared\n", VoteText { is_withdrawn: true, is_prepared: true, ..plain() }),
            (
                "#withdrawn\n#stands server.4=d:1:2\n",
                VoteText { is_withdrawn: true, stands: Some(server()), ..plain() },
            ),
            (
                "#prepared\n#awaits 4\n#awaits 5\n",
                VoteText { is_prepared: true, awaits: vec![ServerId(4), ServerId(5)], ..plain() },
            ),
            ("#invites server.4=d:1:2\n", VoteText { invites: vec![server()], ..plain() }),
        ] {
            let bytes = format!("{comments}{LIST}");
            assert_eq!((&text.to_string(), &VoteText::from(&*bytes)), (&bytes, &text));
            assert_eq!(text.is_only(LIST), comments.is_empty());
        }
    }

    #[test]
    fn the_comments_of_a_synchronization_have_these_bytes() {
        let epoch_ends = Some(EpochEnds::default().with(Zxid(0x1_0000_0007), Epoch(3), 0xab));
        let unused = "0000000000000000-00000000-0000,".repeat(7);
        let ends = format!("\n#epoch-ends={unused}0000000100000007-00000003-00ab\n");
        let tree = Some(LeadersTree { digest: -5, trust: Trust::Unconfirmed, proposals: 2 });
        let key = "#key BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=\n";
        let all = SyncText { key: Some([7; 32]), list: LIST.into(), epoch_ends, tree, asks_for_notices: true };
        for (bytes, text) in [
            (LIST.to_owned(), SyncText { list: LIST.into(), ..SyncText::default() }),
            (ends.clone(), SyncText { epoch_ends, ..SyncText::default() }),
            (format!("{key}{LIST}{ends}#tree=-5 u 2\n\n#session-secret\n"), all),
        ] {
            assert_eq!(text.encode(), bytes);
            assert!(SyncText::decode(bytes.as_bytes()) == text, "{bytes}");
            (0..bytes.len()).for_each(|end| drop(SyncText::decode(&bytes.as_bytes()[..end])));
        }
    }

    #[test]
    fn unknown_and_malformed_comments_stay_in_the_list() {
        let vote = VoteText::from("#later\n#awaits x\n#prepared\nversion=0");
        assert_eq!(vote, VoteText { is_prepared: true, ..VoteText::of_list("#later\n#awaits x\nversion=0") });
        let list = "#key c2hvcnQ=\n#epoch-ends=é\n#tree=1 x 0\n#tree=\n#later";
        assert!(SyncText::decode(list.as_bytes()) == SyncText { list: list.into(), ..SyncText::default() });
    }
}
