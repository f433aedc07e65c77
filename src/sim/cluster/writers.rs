//! Simulates the files of writer notes.
//!
//! Some writes of notes are lost on purpose. A member may then not know the writer of a transaction, but it must never
//! name the wrong client (invariant 56).

use std::collections::BTreeSet;

use ringkeeper_state::writers::{HEADER, Record, Unsaved, Writers};
use ringkeeper_wire::base::{SessionId, Zxid};

use super::Sabotage;
use super::machine::Machine;
use super::world::Cluster;
use crate::commit::SentWrite;
use crate::failure::{Failure, violation};
use crate::protocol::Op;

/// On average, one of this many writes of notes is lost.
const LOSS_STEPS: u64 = 16;

#[derive(Default)]
pub(super) struct WriterFiles {
    files: Vec<Vec<u8>>,
    /// Whether notes may be appended to the last file. False after a loss or a restart.
    is_open: bool,
}

impl WriterFiles {
    /// Appends encoded notes. Drops them if a new file is needed, and they have no offset at which a file can start.
    fn append(&mut self, Unsaved { records, chain_at, through }: Unsaved) {
        // A new file can start only at offset `chain_at`, from which the records are readable without earlier records.
        let from = match (self.is_open, chain_at) {
            (true, _) => 0,
            (false, None) => return,
            (false, Some(at)) => {
                self.files.push(HEADER.to_vec());
                at
            }
        };
        self.is_open = true;
        let file = self.files.last_mut().expect("one is open");
        file.extend_from_slice(&records[from..]);
        // Marks the zxid up to which the notes are complete.
        Record::Through(through).put(file);
    }
}

impl<M: Machine> Cluster<M> {
    /// Enables the notes on a starting member, in simulation runs with an odd seed. About one member in nine leaves
    /// them off, so that the others also meet leaders that send no notes.
    pub(super) fn begin_writer_notes(&mut self, member: usize) {
        let (seed, sabotage) = (self.options.seed, self.options.sabotage);
        let is_on = sabotage.map_or(seed % 2 == 1, |it| it == Sabotage::HidesLostNotes);
        let this = &mut self.members[member];
        let replica = this.server.as_mut().and_then(|server| server.machine.replica());
        let Some(replica) = replica.filter(|_| is_on && !(seed / 2 + member as u64).is_multiple_of(9)) else { return };
        replica.note_writers(this.clock.now(self.now_us));
        let mut file = HEADER.to_vec();
        // Invalidate old notes beyond the recovered zxid, because their transactions were lost.
        Record::Truncate(replica.last_proposed()).put(&mut file);
        this.writer_files.files.push(file);
        this.writer_files.is_open = false;
    }

    /// Writes the replica's new notes, or sometimes loses them. A loss closes the file, so that the start of the next
    /// file shows the gap. The sabotage `HidesLostNotes` keeps the file open instead.
    pub(super) fn save_writer_notes(&mut self, member: usize) {
        let hides = self.is_sabotaged(Sabotage::HidesLostNotes);
        let this = &mut self.members[member];
        let Some(replica) = this.server.as_mut().and_then(|server| server.machine.replica()) else { return };
        // For a new file, the argument asks the replica to repeat its notes from a point at which a file can start.
        match replica.take_writer_notes(!this.writer_files.is_open) {
            Some(_) if self.summary.steps.is_multiple_of(LOSS_STEPS) => this.writer_files.is_open &= hides,
            Some(unsaved) => this.writer_files.append(unsaved),
            None => {}
        }
    }

    /// Looks up every committed write in each member's notes, and compares the result with the true client.
    pub(super) fn check_writer_notes(&mut self) -> Result<(), Failure> {
        let commits = &self.ground_truth.commits;
        for this in self.members.iter_mut().filter(|it| !it.writer_files.files.is_empty()) {
            let replica = this.server.as_mut().and_then(|server| server.machine.replica());
            let newest = replica.map(|replica| replica.newest_writer_notes());
            let mut writers = Writers::default();
            if !this.writer_files.files.iter().chain(&newest).all(|file| writers.add(file)) {
                return Err(violation!([56], "member {} has notes that cannot be read", this.id));
            }
            for (key @ (session, _), zxid) in &commits.write_zxids {
                let Some(writer) = writers.of(SessionId(*session), Zxid(*zxid)) else { continue };
                let SentWrite { op, ids, .. } = &commits.sent[key];
                let address = writer.address.iter().map(|address| ("ip", &**address));
                // Simulated clients use only digest logins, whose user names are claimed rather than proven.
                let users = writer.users.iter().filter(|user| !user.is_proven).map(|it| (&*it.scheme, &*it.name));
                let expected_value = ids.iter().map(|id| (&*id.scheme, id.id.split(':').next().unwrap_or_default()));
                // The simulator submits a `reconfig` as the super user, so its identities differ from the client's.
                if address.chain(users).collect::<BTreeSet<_>>() != expected_value.collect()
                    && !matches!(op, Op::Reconfig { .. })
                {
                    return Err(violation!([56], "member {} attributes {zxid:#x} of {ids:?} to {writer:?}", this.id));
                }
            }
        }
        Ok(())
    }
}
