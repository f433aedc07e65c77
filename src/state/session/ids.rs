//! New session ids: the lowest byte of the server's id on top, as in ZooKeeper, then a count of 56 bits.
//!
//! A server that has its byte to itself *counts* from the wall clock, and never at or below an id with that byte that
//! it has seen, be it in its own snapshot or journal or in what a leader sends. (ZooKeeper counts from a clock that
//! restarts with the machine, so that ids can come again.)
//!
//! Servers that share a byte and count like that fall into step. No list of members tells who shares one: learners need
//! not be listed, and local sessions are not announced. So a server that cannot be sure of its byte *scatters*: each
//! run begins at a random place of [`SCATTERED`], where nobody counts, and follows nobody. Two runs of a million
//! sessions each meet once in 9 billion times.
//!
//! ```text
//!   0                   2^54                2^55                                  2^56
//!   | ZooKeeper: uptime  |     scattered     |  counted: the years 2022 to 2039      |
//! ```

use std::collections::BTreeMap;
use std::ops::Range;

use ringkeeper_wire::base::{SessionId, SplitMix64};

const COUNT_MASK: u64 = (1 << 56) - 1;

/// The counts of servers that scatter. Earlier releases count above them, so they do not follow them either.
const SCATTERED: Range<u64> = 1 << 54..1 << 55;

/// More ids than any run issues.
const RUN_MAX: u64 = 1 << 44;

/// Below the top byte 0xff, a lower count is the owner of a TTL node (parity ZN-13).
const TTL_COUNTS: u64 = 1 << 40;

fn count_of(id: SessionId) -> u64 {
    id.0 as u64 & COUNT_MASK
}

fn is_counted(id: SessionId) -> bool {
    id != SessionId::NONE && !SCATTERED.contains(&count_of(id))
}

/// The highest counted session id seen of each server.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct HighestIds(BTreeMap<u8, SessionId>);

impl HighestIds {
    pub fn note(&mut self, seen: SessionId) {
        if is_counted(seen) {
            let highest = self.0.entry(seen.server()).or_insert(seen);
            *highest = (*highest).max(seen);
        }
    }

    /// `SessionId::NONE` for none.
    pub fn of(&self, server: u8) -> SessionId {
        self.0.get(&server).copied().unwrap_or(SessionId::NONE)
    }
}

/// The source of session ids of one server.
#[derive(Debug)]
pub struct SessionIds {
    server: u8,
    /// The low 56 bits of the next id.
    next: u64,
    /// The counts from here to `next` were given by this run, one after the other.
    first: u64,
    last: SessionId,
    /// How many ids to skip after an id of an earlier run.
    gap: u64,
    /// Where this run begins if it scatters.
    place: u64,
    scatters: bool,
}

fn draw_place(rng: &mut SplitMix64) -> u64 {
    SCATTERED.start + rng.below(SCATTERED.end - SCATTERED.start - RUN_MAX)
}

impl SessionIds {
    /// `server_id` is 1 on a standalone server (parity SE-02). `seen`: as [`SessionIds::note_all`].
    pub fn new(wall_ms: i64, server_id: u8, seen: &HighestIds) -> SessionIds {
        let (last, place) = (SessionId::NONE, draw_place(&mut SplitMix64(wall_ms as u64)));
        let mut ids = SessionIds { server: server_id, next: 0, first: 0, last, gap: 0, place, scatters: false };
        ids.count_from(((wall_ms as u64) << 24) >> 8);
        ids.note_all(seen);
        ids
    }

    /// Not every id is in this server's log: those of local sessions, and those from before its disk was lost. If the
    /// clock has gone back, a run that continued right behind the last logged id would give them again, and their old
    /// clients could take the new sessions. So each run leaves out a random number of ids. `rng` must be different for
    /// each run of each server.
    pub fn leave_gap(&mut self, rng: &mut SplitMix64) {
        (self.gap, self.place) = (rng.below(1 << 36), draw_place(rng));
        self.count_from(self.next);
    }

    /// Other servers may have the same byte: from now on this run scatters.
    pub fn scatter(&mut self) {
        if !std::mem::replace(&mut self.scatters, true) {
            (self.first, self.next) = (self.place, self.place);
        }
    }

    /// Continues the count behind `count`, after a gap.
    fn count_from(&mut self, count: u64) {
        if self.scatters {
            return;
        }
        let count = if self.server == 0xff { count.max(TTL_COUNTS) } else { count };
        let is_in_the_way = SCATTERED.contains(&count) || SCATTERED.contains(&(count + self.gap));
        self.next = if is_in_the_way { SCATTERED.end } else { count } + self.gap;
        self.first = self.next;
    }

    /// Whether this server's counter has yet to reach `id`.
    fn is_ahead(&self, id: SessionId) -> bool {
        id.server() == self.server && is_counted(id) && count_of(id) >= self.next
    }

    /// Notes an id that exists or existed: this server will not give it. Ids with another byte cannot collide with
    /// ours.
    pub fn note(&mut self, seen: SessionId) {
        if self.is_ahead(seen) {
            self.count_from(count_of(seen) + 1);
        }
        if seen.server() == self.server && is_counted(seen) && count_of(seen) >= count_of(self.last) {
            self.last = seen;
        }
    }

    /// Notes an id that was given just now. If it is ahead of this server's count, another server counts with the same
    /// byte.
    pub fn note_new(&mut self, seen: SessionId) {
        if self.is_ahead(seen) {
            self.scatter();
        }
        self.note(seen);
    }

    /// Whether this run has issued the id since it last skipped ids.
    pub fn has_given(&self, id: SessionId) -> bool {
        id.server() == self.server && (self.first..self.next).contains(&count_of(id))
    }

    /// Notes all ids in a lineage that was read.
    pub fn note_all(&mut self, seen: &HighestIds) {
        self.note(seen.of(self.server));
    }

    /// The highest counted id of this server that was given or seen; `SessionId::NONE` for none.
    pub fn last(&self) -> SessionId {
        self.last
    }

    /// A new id. Never 0, nor a number that marks a container or a TTL node.
    #[allow(clippy::should_implement_trait, reason = "ids do not end; there is nothing to iterate over")]
    pub fn next(&mut self) -> SessionId {
        loop {
            if self.next > COUNT_MASK {
                self.scatter(); // The count is used up.
            } else if self.next == SCATTERED.start {
                self.count_from(self.next);
            }
            let id = SessionId((u64::from(self.server) << 56 | self.next) as i64);
            self.next += 1;
            if id != SessionId::NONE && id.0 != i64::MIN {
                self.note(id);
                return id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(wall_ms: i64, server_id: u8) -> SessionIds {
        SessionIds::new(wall_ms, server_id, &HighestIds::default())
    }

    #[test]
    fn ids_carry_the_server_and_rise() {
        let mut ids = new(0x12_3456_789a, 1);
        assert_eq!(ids.next(), SessionId(0x0112_3456_789a_0000));
        assert_eq!(ids.next(), SessionId(0x0112_3456_789a_0001));
        assert_eq!(new(0, 0x80).next(), SessionId(i64::MIN + 1));
        assert_eq!(new(0, 0).next(), SessionId(1));
    }

    #[test]
    fn an_id_seen_is_never_given_again_even_if_the_clock_went_back() {
        let seen = SessionId(0x01ff_0000_0000_0007);
        let mut highest = HighestIds::default();
        // Whatever others have given, and in whatever order they were seen.
        [0x01ff_0000_0000_0003, seen.0, 0x0200_0000_0000_0000].into_iter().for_each(|id| highest.note(SessionId(id)));
        let mut ids = SessionIds::new(5, 1, &highest);
        assert_eq!(ids.last(), seen);
        assert_eq!(ids.next(), SessionId(0x01ff_0000_0000_0008));
        assert_eq!(ids.last(), SessionId(0x01ff_0000_0000_0008));
        ids.note(SessionId(0x0200_0000_0000_0000 | 0xfff_ffff_ffff));
        ids.note(SessionId(0x0100_0000_0000_0003));
        assert_eq!(ids.next(), SessionId(0x01ff_0000_0000_0009));
    }

    /// A run that begins at the same time as all others.
    fn run(byte: u8, seed: u64) -> SessionIds {
        let mut ids = new(1_800_000_000_000, byte);
        ids.leave_gap(&mut SplitMix64(seed));
        ids
    }

    fn scattering_run(byte: u8, seed: u64) -> SessionIds {
        let mut ids = run(byte, seed);
        ids.scatter();
        ids
    }

    #[test]
    fn servers_with_one_byte_never_give_the_same_id_whatever_ids_they_see() {
        for (byte, counting) in [0, 10, 0x80, 0xff].into_iter().flat_map(|byte| [0, 1, 3].map(|it| (byte, it))) {
            let mut servers: Vec<_> =
                (0..4).map(|at| if at < counting { run(byte, at) } else { scattering_run(byte, at) }).collect();
            let mut given = std::collections::BTreeSet::new();
            for round in 0..1000 {
                let ids: Vec<_> = servers.iter_mut().map(SessionIds::next).collect();
                for (at, id) in ids.into_iter().enumerate() {
                    assert!(given.insert(id) && id.server() == byte, "{id} in round {round}");
                    assert!((0..4).all(|other| servers[other].has_given(id) == (other == at) || round == 0), "{id}");
                    servers.iter_mut().for_each(|server| server.note_new(id));
                }
            }
            assert_eq!(servers.iter().filter(|it| !it.scatters).count(), counting.min(1) as usize);
        }
    }

    #[test]
    fn a_scattered_id_hides_no_counted_one_and_leads_no_count_astray() {
        let (scattered, counted) = (scattering_run(1, 1).next(), new(5, 1).next());
        let mut highest = HighestIds::default();
        [counted, scattered].into_iter().for_each(|id| highest.note(id));
        let mut ids = SessionIds::new(0, 1, &highest);
        ids.note(scattered);
        assert_eq!(ids.next(), SessionId(counted.0 + 1));
    }

    #[test]
    fn no_clock_makes_a_count_scattered_or_the_owner_of_a_ttl_node() {
        let edge = (SCATTERED.start >> 16) as i64;
        for wall_ms in [-1, 0, 1, 1 << 40, (1 << 40) - 1, edge - 1, edge, 2 * edge - 1] {
            let mut ids = new(wall_ms, 0xff);
            let given: Vec<u64> = (0..70_000).map(|_| count_of(ids.next())).collect();
            assert!(given.iter().all(|count| *count >= TTL_COUNTS), "{wall_ms}");
            // Only a count that is used up goes back.
            let counted = given.iter().take_while(|count| !SCATTERED.contains(count));
            assert!(counted.clone().is_sorted_by(|one, next| one < next), "{wall_ms}");
            assert!(counted.count() == given.len() || given.contains(&COUNT_MASK), "{wall_ms}");
        }
    }

    #[test]
    fn a_count_that_is_used_up_does_not_begin_again() {
        let mut highest = HighestIds::default();
        highest.note(SessionId(0x01ff_ffff_ffff_ffff));
        let [one, other] = [5, 6].map(|wall_ms| SessionIds::new(wall_ms, 1, &highest).next());
        assert!(one != other && !is_counted(one) && one.server() == 1);
    }
}
