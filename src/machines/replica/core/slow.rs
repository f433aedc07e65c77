//! Logs slow requests with the time spent in each stage of the write path, and keeps the most recent of them.

use std::collections::VecDeque;

use ringkeeper_state::mail::{RequestKind, Slow, SlowRequestFacts, TimedRequest};
use ringkeeper_wire::base::{Instant, Throttle, limits};
use ringkeeper_wire::codec::opcode::OpCode;

use super::stages::{OrderedBy, Stages, lengths};

pub(crate) struct SlowLog {
    /// The recent slow requests, oldest first.
    pub last: VecDeque<Slow>,
    log_throttle: Throttle,
}

impl Default for SlowLog {
    fn default() -> SlowLog {
        SlowLog { last: VecDeque::new(), log_throttle: Throttle::new(10, 10_000) }
    }
}

impl SlowLog {
    /// Logs these requests with the time of each stage, and keeps the last ones.
    pub(crate) fn record(
        &mut self,
        requests: Vec<SlowRequestFacts>,
        stages: &Stages,
        ordered_by: OrderedBy,
        now: Instant,
    ) {
        for request in requests {
            let SlowRequestFacts { op, zxid, arrived, answered, sent, .. } = request;
            let kind = if op == OpCode::Sync { RequestKind::Sync } else { RequestKind::Write };
            let ends = stages.ends(&TimedRequest { kind, weight: 1, zxid, arrived, answered, sent }, ordered_by);
            let slow = Slow { stages_ms: lengths(ends.map(|micros| micros / 1000)), request };
            if let Some(left_out) = self.log_throttle.allow(now) {
                let SlowRequestFacts { op, path, session, peer, .. } = &slow.request;
                // `judge` is the stage that validates the request.
                let [queue, judge, disk, quorum, apply, send] = slow.stages_ms;
                let (path, total_ms, stage) = (path.as_deref(), slow.total_ms(), slow.stage());
                tracing::warn!(
                    code = "RK6010", %op, path, total_ms, stage, queue, judge, disk, quorum, apply, send, %session, %peer, left_out,
                    "a slow request"
                );
            }
            if self.last.len() == limits::SLOW_REQUESTS {
                self.last.pop_front();
            }
            self.last.push_back(slow);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::{SessionId, WallMs, Zxid};

    use super::*;

    fn ms(ms: u64) -> Instant {
        Instant(0).plus_ms(ms)
    }

    fn slow_request(zxid: i64) -> SlowRequestFacts {
        SlowRequestFacts {
            op: OpCode::SetData,
            path: None,
            error: None,
            session: SessionId(1),
            peer: "127.0.0.1:1".parse().unwrap(),
            zxid: Zxid(zxid),
            wall: WallMs(0),
            arrived: ms(100),
            answered: ms(131),
            sent: ms(163),
        }
    }

    #[test]
    fn memory_is_bounded() {
        let (mut log, mut stages) = (SlowLog::default(), Stages::default());
        (1..20_000).for_each(|zxid| stages.on_begun(Zxid(zxid), ms(zxid as u64)));
        log.record((1..=1500).map(slow_request).collect(), &stages, OrderedBy::ThisServer, ms(0));
        assert_eq!((log.last.len(), log.last[0].request.zxid), (1000, Zxid(501)));
        assert!(log.last.iter().all(|slow| slow.total_ms() == 63));
    }
}
