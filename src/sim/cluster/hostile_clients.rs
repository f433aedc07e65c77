//! Strangers at the clients' port: four-letter words, and bytes that are no client's.

use super::super::protocol::{Hello, framed};
use super::super::rng::Rng;
use super::machine::Machine;
use super::world::{Cluster, Happening};

const WORDS: [&str; 16] = [
    "ruok", "srvr", "mntr", "stat", "cons", "dump", "wchs", "wchc", "wchp", "conf", "envi", "dirs", "crst", "srst",
    "isro", "hash",
];

const NOBODY: Hello = Hello { last_zxid_seen: 0, timeout_ms: 1000, session: 0, password: [0; 16], old: false };

impl<M: Machine> Cluster<M> {
    /// Somebody connects to a member who is no client.
    pub(super) fn intrude(&mut self, member: usize) -> Result<(), String> {
        if !self.is_open(member) {
            return Ok(());
        }
        let (bytes, word) = nonsense(&mut self.stranger_dice);
        let id = self.open_visit(None, "127.0.0.9", member, NOBODY)?;
        self.note(|| format!("a stranger sends member {member} {} bytes, {word:?}, by link {id}", bytes.len()));
        if let Some(visit) = self.visits.get_mut(&id) {
            visit.link.word = word;
        }
        self.send(id, bytes);
        if word.is_none() {
            // It goes some day, as everybody does.
            let stays = self.stranger_dice.below(500_000);
            self.plan_in(stays, Happening::EndAtServer { link: id });
        }
        Ok(())
    }

    /// Whoever asked a server whether it is well, and has waited since the faults ended, has been told.
    pub(super) fn must_be_well(&self) -> Result<(), String> {
        for (id, visit) in &self.visits {
            let link = &visit.link;
            let is_heard = link.at_client && link.at_server && !link.severed;
            if is_heard && link.word == Some("ruok") && link.collected != b"imok" {
                return Err(format!("link {id}: ruok was answered {:?}", link.collected));
            }
        }
        Ok(())
    }
}

fn nonsense(rng: &mut Rng) -> (Vec<u8>, Option<&'static str>) {
    let random = |rng: &mut Rng, count: u64| (0..count).map(|_| rng.next() as u8).collect::<Vec<u8>>();
    let hello = NOBODY.frame();
    match rng.below(7) {
        0 | 1 => {
            let word = *rng.pick(&WORDS);
            (word.as_bytes().to_vec(), Some(word))
        }
        2 => {
            let count = rng.between(1, 200);
            (random(rng, count), None)
        }
        // A length that no frame may have.
        3 => (vec![0x7f, 0xff, 0xff, 0xff, 0, 0], None),
        4 => {
            let count = rng.between(0, 44);
            (framed(&random(rng, count)), None)
        }
        // A handshake that breaks off.
        5 => {
            let end = rng.index(hello.len());
            (hello[..end].to_vec(), None)
        }
        // A session, and then frames too short for any request.
        _ => {
            let count = rng.between(0, 7);
            ([hello, framed(&random(rng, count))].concat(), None)
        }
    }
}
