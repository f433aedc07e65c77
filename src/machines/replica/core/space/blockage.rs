//! Tracks the server's wait for disk space, and tells the operator.
//!
//! The wait has two clocks. One counts all the time since a file first lacked space, and decides what is reported. The
//! other stands still while a purge makes progress, and decides whether a member gives up its role.
//!
//! ```text
//!   None --(a file lacks space)--> Brief --(1 s)--> AtReserve <--> Full --(1 s without a purge)--> Stuck
//! ```
//!
//! Every state returns to `None` when the file fits.

use ringkeeper_wire::base::{Instant, Throttle};
use ringkeeper_wire::marks::mark;

use super::DIRECTORIES;
use ringkeeper_state::room::Room;

/// A shorter wait is normal: a measurement and a deletion take some time.
const BRIEF_MS: u64 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SpaceWait {
    None,
    Brief,
    /// The disk has space, but the journal leaves it to a snapshot until the purge has freed more.
    AtReserve,
    /// The file does not fit. A purge is making progress, or has just ended.
    Full,
    /// Nothing is freeing space. A later purge does not end this state, so a member does not keep rejoining.
    Stuck,
}

/// A file that cannot be written for lack of space.
#[derive(Clone, Copy)]
pub(super) struct Blocked {
    /// For the log.
    pub what: &'static str,
    pub volume: usize,
    /// The file would fit into the reserve.
    pub is_at_reserve: bool,
}

pub(super) struct Blockage {
    pub wait: SpaceWait,
    blocked_since: Instant,
    /// When a purge last made progress, or `blocked_since` if that is later.
    progressed_at: Instant,
    reserve_log: Throttle,
    full_log: Throttle,
}

impl Blockage {
    pub(super) fn new() -> Blockage {
        let (never, log) = (Instant(0), || Throttle::new(1, 10_000));
        Blockage {
            wait: SpaceWait::None,
            blocked_since: never,
            progressed_at: never,
            reserve_log: log(),
            full_log: log(),
        }
    }

    pub(super) fn update(&mut self, blocked: Option<Blocked>, is_purging: bool, room: &Room, now: Instant) {
        let Some(blocked) = blocked else {
            if std::mem::replace(&mut self.wait, SpaceWait::None) > SpaceWait::Brief {
                tracing::info!("the disk has free space again");
            }
            return;
        };
        if self.wait == SpaceWait::None {
            (self.blocked_since, self.progressed_at) = (now, now);
        }
        if is_purging && self.wait != SpaceWait::Stuck && mark("a member keeps its role during a purge") {
            self.progressed_at = now;
        }
        let is_brief = now.millis_since(self.blocked_since) < BRIEF_MS;
        self.wait = if now.millis_since(self.progressed_at) >= BRIEF_MS {
            SpaceWait::Stuck
        } else if !is_brief && mark("a purge does not hide the wait for space") {
            if blocked.is_at_reserve { SpaceWait::AtReserve } else { SpaceWait::Full }
        } else {
            SpaceWait::Brief
        };
        self.log(blocked, room, now);
    }

    fn log(&mut self, Blocked { what, volume, .. }: Blocked, room: &Room, now: Instant) {
        let (disk, volume) = (DIRECTORIES[volume], &room.volumes[volume]);
        let (free_bytes, own_bytes, free_files) = (volume.free, volume.own, volume.scarce_files());
        let waited_ms = now.millis_since(self.blocked_since);
        if self.wait == SpaceWait::AtReserve && self.reserve_log.allow(now).is_some() {
            tracing::warn!(
                code = "RK2110",
                disk,
                free_bytes,
                own_bytes,
                free_files,
                waited_ms,
                "the disk is nearly full: writes wait until the server has verified a snapshot and deleted older files"
            );
        } else if self.wait >= SpaceWait::Full && self.full_log.allow(now).is_some() {
            let next = match self.wait {
                SpaceWait::Stuck => "free some space, and the server resumes automatically",
                _ => "the server is verifying a snapshot, so that it can delete older files and resume",
            };
            tracing::error!(
                code = "RK2112",
                disk,
                free_bytes,
                own_bytes,
                free_files,
                waited_ms,
                "the disk is full, or its quota is used up: no room for {what}. Nothing is lost; {next}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SpaceWait::{AtReserve, Brief, Full, Stuck};
    use super::*;

    /// The states after steps of 600 ms, during each of which a purge runs or not.
    fn waits<const N: usize>(is_at_reserve: bool, is_purging: [bool; N]) -> [SpaceWait; N] {
        let (mut blockage, room) = (Blockage::new(), Room { volumes: Default::default(), is_shared: true });
        let mut now = Instant(0);
        let waits = is_purging.map(|is_purging| {
            now = now.plus_ms(600);
            blockage.update(Some(Blocked { what: "", volume: 0, is_at_reserve }), is_purging, &room, now);
            blockage.wait
        });
        blockage.update(None, false, &room, now);
        assert_eq!(blockage.wait, SpaceWait::None);
        waits
    }

    #[test]
    fn a_purge_delays_only_the_last_state() {
        assert_eq!(waits(false, [false; 3]), [Brief, Brief, Stuck]);
        assert_eq!(waits(false, [true, true, true, false, false, true]), [Brief, Brief, Full, Full, Stuck, Stuck]);
        assert_eq!(waits(true, [true, true, true, false, false]), [Brief, Brief, AtReserve, AtReserve, Stuck]);
    }
}
