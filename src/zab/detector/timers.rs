//! The timeouts of failure detection and elections, in the order of the table in `links.md`.
//!
//! `distance_ms` is the extra time allowed for a distant peer: four times its shortest round trip (`round_trip.rs`).

// The quantities from which most timers derive.

/// The interval between a leader's pings.
pub const PING_MS: u64 = 50;
/// Linux sends a lost segment again after at least this time, and doubles the time with each loss.
pub(crate) const RETRANSMIT_MS: u64 = 200;
/// Linux sends a lost SYN again after this time.
pub(crate) const SYN_RETRY_MS: u64 = 1_000;
/// The longest silence of a healthy nearby peer, even if one packet is lost.
pub(crate) const QUIET_MS: u64 = PING_MS + RETRANSMIT_MS;

// A learner and its leader.

/// The most that one tick adds to a peer's silence. Any further time counts as a pause of this server.
pub const OWN_PAUSE_MS: u64 = 3 * PING_MS;
/// Late pings raise a learner's timeout for its leader up to this limit.
pub(crate) const LATE_PINGS_TIMEOUT_MS: u64 = 4 * QUIET_MS;
/// If a silent leader sends something within this time after a learner left it, leaving was a false alarm.
pub(crate) const FALSE_ALARM_WITHIN_MS: u64 = 5_000;
/// How long a false alarm keeps the timeout for the leader raised.
pub(crate) const FALSE_ALARM_MEMORY_MS: u64 = 600_000;
/// How often a learner that suspects its leader asks the voters about it.
pub(crate) const QUESTION_INTERVAL_MS: u64 = 2 * PING_MS;
/// How long another voter's suspicion counts. A learner leaves a leader that a quorum suspects (rule S1).
pub(crate) const SUSPICION_VALID_MS: u64 = 3 * QUESTION_INTERVAL_MS;

/// The *recovery time*: how long a learner lets TCP resume delivery once the network works again, before it gives up
/// its link (rules S1 and S3).
pub fn recovery_ms(distance_ms: u64, round_trip_ms: u64) -> u64 {
    RETRANSMIT_MS + distance_ms.max(4 * round_trip_ms)
}

/// After an outage this long (four retransmissions), TCP's next attempt is seconds away. The learner then reconnects
/// without waiting for the recovery time (rule S3).
pub(crate) const LONG_CUT_MS: u64 = (1 + 2 + 4 + 8) * RETRANSMIT_MS;
/// How often a learner that has not received UPTODATE asks a silent leader whether it still leads (rule S5).
pub const PROBE_INTERVAL_MS: u64 = RETRANSMIT_MS;

/// How long those probes may go unanswered before the learner gives up. For a nearby leader, the default is 800 ms.
pub fn probing_ms(leader_timeout_ms: u64, distance_ms: u64) -> u64 {
    (leader_timeout_ms + PROBE_INTERVAL_MS + QUIET_MS).max(4 * PROBE_INTERVAL_MS) + distance_ms
}

/// The total time for connecting to one observer master, before the next is tried. A host without power does not even
/// refuse connections.
pub const MASTER_DIAL_MS: u64 = SYN_RETRY_MS + RETRANSMIT_MS;

// A leader and its voters.

/// Lengthens a wait of an election for the failed attempts (rule V4). It doubles with every second failure, so that two
/// faulty candidates in a row cost no more than twice one.
pub(crate) fn backed_off_ms(ms: u64, failed_attempts: u32) -> u64 {
    doubled(ms, failed_attempts / 2, 4)
}

/// How long an elected server waits for a quorum to connect, before the back-off and the distance. The wait is short,
/// because the voters may have chosen a better candidate meanwhile.
pub(crate) const GATHER_MS: u64 = SYN_RETRY_MS;

/// How long a server gives up its `ringkeeper.leaderPriority`, if no quorum has connected to it (rule P2).
pub fn no_priority_ms(earlier_failures: u32) -> u64 {
    doubled(30_000, earlier_failures, 7)
}

/// Once its quorum has been silent for [`QUIET_MS`], a leader waits this much longer and then steps down (rule S6).
pub(crate) const QUORUM_WAIT_MS: u64 = 4 * QUIET_MS;
/// A learner that is silent for longer, or leaves a proposal unacknowledged for longer, is not in sync.
pub(crate) const IN_STEP_MS: u64 = 4 * QUIET_MS;
/// How often a leader checks that it can connect to each voter's ports (rule P1).
pub const PORT_CHECK_INTERVAL_MS: u64 = 10_000;
/// The timeout of such a check, before the distance is added. Also the interval at which a failed check is repeated.
pub const PORT_CHECK_MS: u64 = SYN_RETRY_MS + 2 * QUIET_MS;

// The election ports.

/// A candidate withdraws if it has received nothing from a quorum for this long, plus the distance (rule V2).
pub(crate) const WITHDRAW_AFTER_MS: u64 = 4 * QUIET_MS;
/// A voter that is silent for this long is asked for its vote. If it has sent nothing in this election, it is asked
/// after [`QUIET_MS`].
pub const ASK_AGAIN_MS: u64 = 4 * QUIET_MS;

/// How long a voter has for its answer, before its connection is replaced.
pub(crate) const fn answer_ms(redials: u32, distance_ms: u64) -> u64 {
    doubled(2 * QUIET_MS, redials, 2) + distance_ms
}

/// Every running nearby voter sends something within this time.
pub(crate) const HEARD_WITHIN_MS: u64 = ASK_AGAIN_MS + answer_ms(u32::MAX, 0);

/// How long a peer with a larger id may take to dial back, before it is asked again.
pub(crate) fn dial_back_ms(distance_ms: u64) -> u64 {
    SYN_RETRY_MS + distance_ms
}

/// Two peers that connect to each other within this time may have done so simultaneously. A peer with a larger id that
/// has closed its connection also gets this long to reconnect by itself.
pub(crate) fn crossing_ms(distance_ms: u64) -> u64 {
    QUIET_MS + distance_ms
}

/// If a dial hangs for this long, another one starts in parallel. That is sooner than the kernel's own retry.
pub(crate) const PARALLEL_DIAL_MS: u64 = 2 * RETRANSMIT_MS;

/// The pause before the next dial, if the peer sent nothing after the last one.
pub(crate) fn redial_pause_ms(last_pause_ms: u64) -> u64 {
    (2 * last_pause_ms).clamp(PING_MS, SYN_RETRY_MS)
}

/// How long a member without a leader keeps its clients, if a majority of the voters refuses connections. Those
/// processes are down, so the member waits only long enough for a restart.
///
/// `hold_ms` (`ringkeeper.electionHoldMs`) is the longer wait for voters that are merely silent. The default of 10 s
/// gives 2 s here, and 80 s gives 72 s.
pub fn restart_wait_ms(hold_ms: u64) -> u64 {
    /// How much longer the member waits for silent voters, whose network may come back at any moment.
    const FOR_SILENCE_MS: u64 = 8_000;
    hold_ms.saturating_sub(FOR_SILENCE_MS).max(2 * SYN_RETRY_MS)
}

/// Doubles `ms` the given number of `times`, but at most `times_max` times.
const fn doubled(ms: u64, times: u32, times_max: u32) -> u64 {
    ms << if times < times_max { times } else { times_max }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_shorter_grace_period_never_waits_longer_for_a_dead_majority() {
        assert_eq!([5_000, 9_999, 10_000, 80_000].map(super::restart_wait_ms), [2_000, 2_000, 2_000, 72_000]);
    }

    #[test]
    fn the_page_lists_the_same_timers_in_the_same_order() {
        let items = include_str!("timers.rs").lines().filter(|line| line.starts_with("pub"));
        let names = items.filter_map(|line| line.split_once(' ')?.1.split([':', '(']).next()?.rsplit(' ').next());
        let table = include_str!("../links.md").split("\n## ").find(|section| section.starts_with("Timers")).unwrap();
        let listed = table.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next());
        assert_eq!(Vec::from_iter(names), Vec::from_iter(listed));
    }
}
