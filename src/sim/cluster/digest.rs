//! Hashes all packets, replies and disk requests of a simulation run, each with its time and member.
//!
//! Compare the digests before and after a refactoring of the state machines. If behaviour is unchanged, every seed
//! keeps its digest.

use std::hash::{DefaultHasher, Hash, Hasher};

use ringkeeper_machines::replica::{Effects, PeerEffect, ReadEffect};
use ringkeeper_state::journal::DiskEffect;

/// Hashes nothing unless `RINGKEEPER_DIGESTS` is set.
pub(super) struct RunDigest(Option<DefaultHasher>);

impl RunDigest {
    pub(super) fn from_environment() -> RunDigest {
        RunDigest(std::env::var_os("RINGKEEPER_DIGESTS").map(|_| DefaultHasher::new()))
    }

    pub(super) fn add_effects(&mut self, now: u64, member: usize, effects: &Effects) {
        let Some(hasher) = &mut self.0 else { return };
        (now, member, effects.mail.len()).hash(hasher);
        for effect in &effects.peer {
            match effect {
                PeerEffect::Send { link, bytes } => (link, bytes).hash(hasher),
                other => format!("{other:?}").hash(hasher),
            }
        }
        // These may come at any place in their lists.
        let (mut succession, mut rewind, mut room, mut ranges, mut reload) = (None, None, None, Vec::new(), None);
        for effect in &effects.disk {
            match effect {
                DiskEffect::WriteBatch(batch) => (batch.segment.0, batch.offset, &batch.bytes).hash(hasher),
                DiskEffect::Preserve(it) => succession = Some(it),
                DiskEffect::Rewind(it) => rewind = Some(it),
                DiskEffect::Measure(it) => room = Some(it),
                DiskEffect::SnapshotChunk { bytes } => bytes.hash(hasher),
                other => format!("{other:?}").hash(hasher),
            }
        }
        for effect in &effects.reads {
            match effect {
                ReadEffect::JournalRange(it) => ranges.push(it),
                ReadEffect::Reload(it) => reload = Some(it.what),
            }
        }
        format!("{succession:?}{rewind:?}{room:?}{ranges:?}{reload:?}").hash(hasher);
    }

    pub(super) fn add_replies(&mut self, now: u64, connection: u64, bytes: &[u8]) {
        if let Some(hasher) = &mut self.0 {
            (now, connection, bytes).hash(hasher);
        }
    }

    pub(super) fn print(&self, test: &str, seed: u64) {
        if let Some(hasher) = &self.0 {
            println!("digest {test} {seed} {:016x}", hasher.finish());
        }
    }
}
