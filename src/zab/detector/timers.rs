//! The timers of `links.md`, in the order of its table. `distance_ms` is what a timer adds for a far peer: see
//! `round_trip.rs`.

// The quantities from which most timers derive.

/// A leader pings so often.
pub const PING_MS: u64 = 50;
/// Linux sends a lost segment again after at least this time, and doubles the time with each loss.
pub const RETRANSMIT_MS: u64 = 200;
/// Linux sends a lost SYN again after this time.
pub const SYN_RETRY_MS: u64 = 1_000;
/// A healthy peer nearby is silent for no longer, even if a packet is lost.
pub const QUIET_MS: u64 = PING_MS + RETRANSMIT_MS;

// A learner and its leader.

/// One tick adds no more to a peer's silence. The rest was a pause of this server.
pub const OWN_PAUSE_MS: u64 = 3 * PING_MS;
/// Late pings raise the leader's timeout no higher.
pub const LATE_PINGS_TIMEOUT_MS: u64 = 4 * QUIET_MS;
/// A leader that is heard so soon after it was left has caused a false alarm.
pub const FALSE_ALARM_WITHIN_MS: u64 = 5_000;
/// A false alarm raises the leader's timeout for so long.
pub const FALSE_ALARM_MEMORY_MS: u64 = 600_000;
/// A learner that suspects its leader asks the voters so often.
pub const QUESTION_INTERVAL_MS: u64 = 2 * PING_MS;
/// Another voter's suspicion counts for so long (rule S1).
pub const SUSPICION_VALID_MS: u64 = 3 * QUESTION_INTERVAL_MS;

/// The *recovery time*: how long TCP gets to deliver again once the network works (rules S1 and S3).
pub fn recovery_ms(distance_ms: u64, round_trip_ms: u64) -> u64 {
    RETRANSMIT_MS + distance_ms.max(4 * round_trip_ms)
}

/// After a cut of four retransmissions, TCP's next attempt is seconds away (rule S3).
pub const LONG_CUT_MS: u64 = (1 + 2 + 4 + 8) * RETRANSMIT_MS;
/// A silent leader is probed so often before UPTODATE (rule S5).
pub const PROBE_INTERVAL_MS: u64 = RETRANSMIT_MS;

/// How long those probes may go unanswered.
pub fn probing_ms(leader_timeout_ms: u64, distance_ms: u64) -> u64 {
    (leader_timeout_ms + PROBE_INTERVAL_MS + QUIET_MS).max(4 * PROBE_INTERVAL_MS) + distance_ms
}

/// All attempts at one observer master take no longer: there are others, and a host without power does not even refuse.
pub const MASTER_DIAL_MS: u64 = SYN_RETRY_MS + RETRANSMIT_MS;

// A leader and its voters.

/// How long an elected server waits for its quorum: its voters may have found a better candidate since.
pub fn gather_ms(failed_terms: u32, distance_ms: u64) -> u64 {
    doubled(SYN_RETRY_MS, failed_terms, 16) + 2 * distance_ms
}

/// How much of an election that server then leaves to the others (rule P4). It may be the only one that can lead, so
/// the time does not grow far.
pub fn step_back_ms(earlier_failures: u32, distance_ms: u64) -> u64 {
    doubled(2 * QUIET_MS, earlier_failures, 4) + distance_ms
}

/// How long that server claims no priority (rule P4).
pub fn no_priority_ms(earlier_failures: u32) -> u64 {
    doubled(30_000, earlier_failures, 7)
}

/// How long a leader waits for a quorum that has been silent for [`QUIET_MS`] (rule S6).
pub const QUORUM_WAIT_MS: u64 = 4 * QUIET_MS;
/// A learner that is silent for longer, or leaves a proposal unacknowledged for longer, is not in step.
pub const IN_STEP_MS: u64 = 4 * QUIET_MS;
/// A leader dials each voter's ports so often (rule P5).
pub const PORT_CHECK_INTERVAL_MS: u64 = 10_000;
/// The time for such a dial, beside the distance. Also the interval of checks that fail.
pub const PORT_CHECK_MS: u64 = SYN_RETRY_MS + 2 * QUIET_MS;

// The election ports.

/// A candidate that hears no quorum for so long withdraws (rule P1).
pub const WITHDRAW_AFTER_MS: u64 = 4 * QUIET_MS;
/// A voter is asked after so long a silence. One that has not been heard in this election is asked after [`QUIET_MS`].
pub const ASK_AGAIN_MS: u64 = 4 * QUIET_MS;

/// How long a voter has for its answer, before it is dialled anew.
pub const fn answer_ms(redials: u32, distance_ms: u64) -> u64 {
    doubled(2 * QUIET_MS, redials, 2) + distance_ms
}

/// Every running voter nearby is heard within this time.
pub const HEARD_WITHIN_MS: u64 = ASK_AGAIN_MS + answer_ms(u32::MAX, 0);

/// How long a peer with a larger id may take to dial back, before it is asked again.
pub fn dial_back_ms(distance_ms: u64) -> u64 {
    SYN_RETRY_MS + distance_ms
}

/// Two dials within this time may have crossed. A larger peer that has closed gets as long to come back by itself.
pub fn crossing_ms(distance_ms: u64) -> u64 {
    QUIET_MS + distance_ms
}

/// Another dial begins beside one that hangs for so long, sooner than the kernel would try again.
pub const PARALLEL_DIAL_MS: u64 = 2 * RETRANSMIT_MS;

/// The pause after a dial on which the peer has not spoken.
pub fn redial_pause_ms(last_pause_ms: u64) -> u64 {
    (2 * last_pause_ms).clamp(PING_MS, SYN_RETRY_MS)
}

/// How long clients wait while a majority refuses dials: long enough for a quick restart, and longer with a long hold.
pub fn restart_wait_ms(hold_ms: u64) -> u64 {
    /// The part of a hold that is meant for silent peers, whose network may come back at any moment.
    const FOR_SILENCE_MS: u64 = 8_000;
    hold_ms.saturating_sub(FOR_SILENCE_MS).max(2 * SYN_RETRY_MS)
}

const fn doubled(ms: u64, times: u32, times_max: u32) -> u64 {
    ms << if times < times_max { times } else { times_max }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_shorter_hold_never_waits_longer_for_a_dead_majority() {
        assert_eq!([5_000, 9_999, 10_000, 80_000].map(super::restart_wait_ms), [2_000, 2_000, 2_000, 72_000]);
    }

    #[test]
    fn the_page_lists_the_same_timers_in_the_same_order() {
        let items = include_str!("timers.rs").lines().filter(|line| line.starts_with("pub "));
        let names = items.filter_map(|line| line.split([':', '(']).next()?.rsplit(' ').next());
        let table = include_str!("../links.md").split("\n## ").find(|section| section.starts_with("Timers")).unwrap();
        let listed = table.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next());
        assert_eq!(Vec::from_iter(names), Vec::from_iter(listed));
    }
}
