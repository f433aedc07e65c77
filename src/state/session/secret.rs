//! The session secret that servers generate themselves, and the sessions to which it does not apply
//! (`zab/sessions.md`, "Session passwords").

use std::fmt::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use ringkeeper_wire::base::SessionId;

/// The random bytes of a generated secret.
pub type SecretBytes = [u8; 24];

/// Ids that are at most this far apart share a range.
const GAP_MIN: u64 = 1 << 32;

/// Keeps a secret's text within the 4 KiB that a leader accepts from a learner that is still synchronizing.
const RANGES_MAX: usize = 64;

/// A superset of some session ids, as ascending ranges. A process issues consecutive ids, so all its sessions need one
/// range, and no later id falls into that range (`ids.rs`).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IdRanges(Vec<(u64, u64)>);

impl IdRanges {
    pub fn contains(&self, id: SessionId) -> bool {
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&(id.0 as u64)))
    }

    pub fn add(&mut self, ids: impl Iterator<Item = SessionId>) {
        self.add_ranges(ids.map(|id| (id.0 as u64, id.0 as u64)));
    }

    fn add_ranges(&mut self, ranges: impl Iterator<Item = (u64, u64)>) {
        self.0.extend(ranges);
        self.0.sort_unstable();
        let mut gap = GAP_MIN;
        loop {
            self.0.dedup_by(|next, kept| {
                let is_near = next.0.saturating_sub(kept.1) <= gap;
                if is_near {
                    kept.1 = kept.1.max(next.1);
                }
                is_near
            });
            if self.0.len() <= RANGES_MAX {
                return;
            }
            gap = gap.saturating_mul(2);
        }
    }
}

/// A generated secret and its state. By default there is none.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret {
    pub bytes: Option<SecretBytes>,
    /// `Some` while the secret is in force. Holds the sessions that existed at that moment, which have ZooKeeper's
    /// passwords. While this is `None`, all sessions have those.
    pub older_sessions: Option<IdRanges>,
    /// Of two states, the one with the higher version counts.
    pub version: i64,
}

impl Secret {
    pub fn is_in_force(&self) -> bool {
        self.older_sessions.is_some()
    }

    /// Takes another server's state into account (rule W4). The result is the same on both servers.
    pub fn merge(&mut self, other: &Secret) {
        // In a tie, prefer the state that accepts more passwords.
        let rank = |it: &Secret| (it.version, !it.is_in_force(), it.bytes);
        let bytes = if rank(other) > rank(self) { other.bytes.or(self.bytes) } else { self.bytes.or(other.bytes) };
        if rank(other) > rank(self) {
            self.clone_from(other);
        } else if rank(other) == rank(self)
            && let (Some(own), Some(more)) = (&mut self.older_sessions, &other.older_sessions)
        {
            own.add_ranges(more.0.iter().copied());
        }
        self.bytes = bytes;
    }

    /// The secret in the form of `ringkeeper.sessionSecret`.
    pub(crate) fn phrase(&self) -> Option<String> {
        self.bytes.map(|bytes| BASE64_STANDARD.encode(bytes))
    }

    /// The text of the file `session-secret`, which members also send each other.
    pub fn to_text(&self) -> String {
        let mut text = format!("{}\nversion {}\n", self.phrase().unwrap_or_default(), self.version);
        match &self.older_sessions {
            None => text.push_str("suspended\n"),
            Some(ranges) => ranges.0.iter().for_each(|(first, last)| {
                let _ = writeln!(text, "{first:x}-{last:x}");
            }),
        }
        text
    }

    /// Also reads the file of earlier releases, which has one hexadecimal id on each line after the first.
    pub fn parse(text: &str) -> Option<Secret> {
        let mut lines = text.lines();
        let bytes = match lines.next()? {
            "" => None,
            line => Some(BASE64_STANDARD.decode(line).ok()?.try_into().ok()?),
        };
        let (mut version, mut is_in_force, mut ranges) = (0, true, Vec::new());
        for line in lines {
            if let Some(number) = line.strip_prefix("version ") {
                version = number.parse().ok()?;
            } else if line == "suspended" {
                is_in_force = false;
            } else {
                let (first, last) = line.split_once('-').unwrap_or((line, line));
                ranges.push((u64::from_str_radix(first, 16).ok()?, u64::from_str_radix(last, 16).ok()?));
            }
        }
        let mut older = IdRanges::default();
        older.add_ranges(ranges.into_iter());
        (bytes.is_some() || !is_in_force).then(|| Secret {
            bytes,
            older_sessions: is_in_force.then_some(older),
            version,
        })
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "secret of version {:x}, older sessions {:x?}", self.version, self.older_sessions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::Passwords;

    fn state(byte: Option<u8>, older: Option<&[i64]>, version: i64) -> Secret {
        let ranges = |ids: &[i64]| {
            let mut ranges = IdRanges::default();
            ranges.add(ids.iter().copied().map(SessionId));
            ranges
        };
        Secret { bytes: byte.map(|byte| [byte; 24]), older_sessions: older.map(ranges), version }
    }

    #[test]
    fn any_number_of_sessions_fits_a_packet_and_later_ids_stay_outside() {
        let mut ranges = IdRanges::default();
        ranges.add((1..=5).flat_map(|server| (0..20_000).map(move |n| SessionId(server << 56 | 1 << 55 | (n * 7)))));
        assert_eq!(ranges.0.len(), 5);
        assert!(!ranges.contains(SessionId(3 << 56 | 1 << 55 | 140_000)));
        let scattered = || (0..5_000).map(|n: i64| SessionId(n.wrapping_mul(0x1234_5678_9abc_def1)));
        ranges.add(scattered());
        assert!(scattered().all(|id| ranges.contains(id)));
        assert!(Secret { older_sessions: Some(ranges), ..state(Some(1), None, i64::MAX) }.to_text().len() < 2_300);
    }

    #[test]
    fn two_servers_reach_the_same_state_and_lose_no_secret() {
        let mut states = vec![];
        for version in 0..3 {
            states.extend([None, Some(1), Some(2)].map(|byte| state(byte, None, version)));
            states.extend([(1, 5), (1, 9 << 56), (2, 5)].map(|(byte, id)| state(Some(byte), Some(&[id]), version)));
        }
        for (one, other) in states.iter().flat_map(|one| states.iter().map(move |other| (one, other))) {
            let (mut here, mut there) = (one.clone(), other.clone());
            here.merge(other);
            there.merge(one);
            assert_eq!(here, there);
            assert_eq!(here.version, one.version.max(other.version));
            assert_eq!(here.bytes.is_some(), one.bytes.or(other.bytes).is_some());
            assert_eq!(Secret::parse(&here.to_text()), Some(here));
        }
    }

    #[test]
    fn the_file_of_an_earlier_release_is_read_and_a_damaged_one_is_not() {
        let phrase = state(Some(1), None, 0).phrase().unwrap();
        assert_eq!(Secret::parse(&format!("{phrase}\n1f\n")), Some(state(Some(1), Some(&[0x1f]), 0)));
        for text in ["", "\n", "damaged\n", &format!("{phrase}\nversion x\n")] {
            assert_eq!(Secret::parse(text), None, "{text}");
        }
    }

    #[test]
    fn only_older_sessions_have_zookeepers_password_while_the_secret_is_in_force() {
        let (old, new, zookeeper) = (SessionId(5), SessionId(6), Passwords::default());
        let in_force = Passwords::of_member(&state(Some(1), Some(&[5]), 1));
        assert_eq!(in_force.of(old), zookeeper.of(old));
        assert!(in_force.opens(new, &in_force.of(new)) && !in_force.opens(new, &zookeeper.of(new)));
        let suspended = Passwords::of_member(&state(Some(1), None, 2));
        assert_eq!(suspended.of(new), zookeeper.of(new));
        assert!(suspended.opens(new, &in_force.of(new)));
        assert!(Passwords::of_member(&state(Some(1), Some(&[6]), 3)).opens(new, &in_force.of(new)));
    }
}
