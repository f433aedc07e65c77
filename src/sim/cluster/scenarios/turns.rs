//! Scripted simulations of work that a server splits over several turns of its event loop. Splitting must not reorder
//! watch events and replies, or the packets of a synchronization.

use super::script::{read, set, watch};
use super::*;

/// A shard postpones a watch event, and gets a read from the same client. The event must precede the reply.
/// Without the marked branch, invariant 9 fails (a watch event precedes later replies).
#[test]
fn a_read_comes_while_its_clients_event_is_deferred() {
    scenario(&Plan { first_slice: 0, ..fault_free_plan() }, "deferred events precede a request", Invariant(9), |s| {
        let [leader, attached] = s.roles();
        s.send_handshake(0, leader, 40_000)?;
        s.connect_to(attached)?;
        s.wait_ms(50)?;
        s.request(watch())?;
        // The shard then finds the commit and the read in one turn.
        let until = s.now_us + 20_000;
        s.members[attached].server.as_mut().unwrap().paused_until[0] = until;
        s.send_requests(0, vec![set(b"fires the watch")]);
        s.request(read())
    });
}

/// A follower gets a long DIFF in several steps, under load. NEWLEADER must come last. Without the marked branch,
/// packets are out of order (invariant 28), or the follower serves an old state (invariant 7).
#[test]
fn a_follower_lacks_several_chunks_of_transactions_while_writes_go_on() {
    // The leader has 200 missed transactions in memory. For 700, it must first read older ones from its journal.
    for (count, violated_without_mark) in [(200, 28), (700, 7)] {
        scenario(
            &Plan { first_slice: 2, ..fault_free_plan() },
            "a long DIFF precedes NEWLEADER",
            Invariant(violated_without_mark),
            |s| {
                s.make_leader(2)?; // With this plan, member 2 processes only a few items per step.
                let [_, follower] = s.connect_to_leader()?;
                s.write(b"before")?;
                s.wait_ms(50)?;
                s.stop(follower);
                (0..count).for_each(|_| s.send_request(set(b"missed")));
                s.write(b"last")?;
                s.restart(follower)?;
                (0..100).try_for_each(|_| s.write(b"meanwhile"))?;
                s.await_all_serving()
            },
        );
    }
}
