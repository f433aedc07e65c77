//! Tests which requests are sampled for the histograms of latencies, and which times they get.

use ringkeeper_state::mail::{RequestKind, TimedRequest, ToReplica};
use ringkeeper_wire::base::ConnId;

use super::rig::*;

fn sampling() -> (Rig, ConnId) {
    let mut rig = Rig::with(|settings| settings.samples_requests = true);
    rig.commit(&create("/n", &[7; 1000]));
    let conn = rig.connect();
    (rig, conn)
}

/// Ends a turn in which the socket takes up to `bytes`. Sending begins 5 us after `rig.now`, and takes 3 us.
fn flush(rig: &mut Rig, conn: ConnId, bytes: usize) {
    let output = rig.shard.output(conn);
    output.drain(..bytes.min(output.len()));
    rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    let [answered, sent] = [5, 8].map(|micros| ringkeeper_wire::base::Instant(rig.now.mono.0 + micros));
    rig.shard.time_samples(answered, sent);
}

fn samples(rig: &mut Rig) -> Vec<TimedRequest> {
    rig.tick();
    rig.mail().into_iter().flat_map(|mail| if let ToReplica::Timed(all) = mail { all } else { Vec::new() }).collect()
}

fn times(sample: &TimedRequest) -> (RequestKind, u64, u64, u64) {
    (sample.kind, sample.weight, sample.answered.micros_since(sample.arrived), sample.sent.micros_since(sample.arrived))
}

#[test]
fn a_quiet_shard_times_every_read_and_write_but_no_ping() {
    let (mut rig, conn) = sampling();
    rig.send(conn, &[ping(), get_data(1, "/n", false), delete_request(2, "/n"), exists(3, "/", false)].concat());
    flush(&mut rig, conn, usize::MAX);
    rig.pass_ms(2);
    rig.answer(conn, ok(2));
    flush(&mut rig, conn, usize::MAX);
    assert_eq!(
        Vec::from_iter(samples(&mut rig).iter().map(times)),
        [(RequestKind::Read, 1, 5, 8), (RequestKind::Write, 1, 2005, 2008), (RequestKind::Read, 1, 2005, 2008)]
    );
}

#[test]
fn a_reply_is_timed_until_its_last_byte_has_left_whatever_follows_it() {
    let (mut rig, conn) = sampling();
    rig.send(conn, &get_data(1, "/n", false));
    flush(&mut rig, conn, 600);
    assert_eq!(samples(&mut rig), []);
    rig.pass_ms(30);
    rig.send(conn, &ping());
    flush(&mut rig, conn, 0);
    let rest = rig.shard.output(conn).len() - 1;
    flush(&mut rig, conn, rest);
    assert_eq!(Vec::from_iter(samples(&mut rig).iter().map(times)), [(RequestKind::Read, 1, 5, 30_008)]);
}

#[test]
fn few_samples_stand_for_many_requests_and_a_later_request_only_for_itself() {
    let (mut rig, conn) = sampling();
    let mut all = Vec::new();
    for _ in 0..20 {
        for _ in 0..2000 {
            rig.send(conn, &exists(1, "/n", false));
            flush(&mut rig, conn, usize::MAX);
            rig.end_turn();
        }
        all.extend(samples(&mut rig));
    }
    let weight: u64 = all.iter().map(|sample| sample.weight).sum();
    assert!(all.len() < 700 && (39_000..=40_000).contains(&weight), "{} samples weigh {weight}", all.len());
    (0..10).for_each(|_| assert_eq!(samples(&mut rig), []));
    rig.send(conn, &exists(1, "/n", false));
    flush(&mut rig, conn, usize::MAX);
    assert_eq!(Vec::from_iter(samples(&mut rig).iter().map(times)), [(RequestKind::Read, 1, 5, 8)]);
}

#[test]
fn a_client_that_never_reads_does_not_stop_the_sampling_of_others() {
    let (mut rig, stuck) = sampling();
    for _ in 0..300 {
        rig.send(stuck, &exists(1, "/n", false));
        flush(&mut rig, stuck, 0);
        rig.end_turn();
        assert_eq!(samples(&mut rig), []);
    }
    let other = rig.connect();
    rig.send(other, &exists(1, "/n", false));
    flush(&mut rig, other, usize::MAX);
    assert_eq!(samples(&mut rig).len(), 1);
}
