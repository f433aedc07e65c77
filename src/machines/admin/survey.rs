//! Runs surveys: asks every shard for its statistics, and combines them into one report for a four-letter word.
//!
//! This code runs inside the replica. The replica adds its own part last, so all numbers in a report are from about the
//! same moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringkeeper_state::mail::{HostFacts, ReplicaReport, Report, ShardReport, SurveyKind, ToShard};
use ringkeeper_wire::base::{Origin, ShardId};

/// The default trace mask (ZK: ZooTrace).
const DEFAULT_TRACE_MASK: i64 = 306;

#[derive(Debug)]
pub struct Survey {
    shard_count: u16,
    /// The id of the next survey. It is higher than every key of `pending`.
    next_ticket: u64,
    /// The surveys that still wait for at least one shard, by id.
    pending: BTreeMap<u64, PendingSurvey>,
    host: Arc<HostFacts>,
    trace_mask: i64,
}

#[derive(Debug)]
struct PendingSurvey {
    /// The connection that gets the report.
    to: Origin,
    kind: SurveyKind,
    /// The parts received so far, at most one from each shard.
    parts: BTreeMap<ShardId, ShardReport>,
}

/// A survey that has the parts of all shards, but not yet the replica's.
#[derive(Debug)]
pub struct Gathered {
    pub to: Origin,
    pub kind: SurveyKind,
    shards: Vec<ShardReport>,
}

impl Gathered {
    /// The answer for the shard that asked.
    pub(crate) fn into_mail(self, replica: ReplicaReport) -> (ShardId, ToShard) {
        let report = Arc::new(Report { shards: self.shards, replica });
        (self.to.shard, ToShard::Report { conn: self.to.conn, kind: self.kind, report })
    }
}

impl Survey {
    pub fn new(shard_count: u16) -> Survey {
        Survey {
            shard_count,
            next_ticket: 1,
            pending: BTreeMap::new(),
            host: Arc::default(),
            trace_mask: DEFAULT_TRACE_MASK,
        }
    }

    /// Stores facts that the server's I/O code has measured, such as disk usage. All later reports contain them.
    pub(crate) fn set_host(&mut self, host: HostFacts) {
        self.host = Arc::new(host);
    }

    pub fn host(&self) -> &Arc<HostFacts> {
        &self.host
    }

    pub fn trace_mask(&self) -> i64 {
        self.trace_mask
    }

    /// Stores the new trace mask if the survey is for `stmk`.
    pub(crate) fn note_trace_mask(&mut self, kind: SurveyKind) {
        if let SurveyKind::TraceMask { set: Some(mask) } = kind {
            self.trace_mask = mask;
        }
    }

    /// Starts a survey for the connection `to`. Appends the questions for the shards to `mail`. If no shard is needed,
    /// the survey is complete at once and is returned.
    pub(crate) fn on_ask(
        &mut self,
        to: Origin,
        kind: SurveyKind,
        mail: &mut Vec<(ShardId, ToShard)>,
    ) -> Option<Gathered> {
        self.note_trace_mask(kind);
        if !kind.needs_shards() {
            return Some(Gathered { to, kind, shards: Vec::new() });
        }
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.pending.insert(ticket, PendingSurvey { to, kind, parts: BTreeMap::new() });
        mail.extend((0..self.shard_count).map(|shard| (ShardId(shard), ToShard::Survey { ticket, kind })));
        None
    }

    /// Takes the part of one shard. Returns the survey if this was the last part.
    pub(crate) fn on_surveyed(&mut self, ticket: u64, shard: ShardId, report: ShardReport) -> Option<Gathered> {
        let pending = self.pending.get_mut(&ticket)?;
        pending.parts.insert(shard, report);
        if pending.parts.len() < usize::from(self.shard_count) {
            return None;
        }
        let PendingSurvey { to, kind, parts } = self.pending.remove(&ticket)?;
        Some(Gathered { to, kind, shards: parts.into_values().collect() })
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::ConnId;

    use super::*;

    const ASKER: Origin = Origin { shard: ShardId(1), conn: ConnId { slot: 3, generation: 1 } };

    #[test]
    fn a_report_waits_for_every_shard_and_keeps_their_order() {
        let (mut survey, mut mail) = (Survey::new(2), Vec::new());
        assert!(survey.on_ask(ASKER, SurveyKind::Totals, &mut mail).is_none());
        assert_eq!(mail.iter().map(|(shard, _)| shard.0).collect::<Vec<_>>(), [0, 1]);
        let part = |count| ShardReport { connection_count: count, ..ShardReport::default() };
        assert!(survey.on_surveyed(1, ShardId(1), part(5)).is_none());
        assert!(survey.on_surveyed(9, ShardId(0), part(9)).is_none());
        let gathered = survey.on_surveyed(1, ShardId(0), part(4)).unwrap();
        let (shard, mail) = gathered.into_mail(ReplicaReport::default());
        let ToShard::Report { conn, report, .. } = mail else { panic!() };
        assert_eq!((shard, conn), (ASKER.shard, ASKER.conn));
        assert_eq!(report.shards.iter().map(|s| s.connection_count).collect::<Vec<_>>(), [4, 5]);
        assert!(survey.pending.is_empty());
    }

    #[test]
    fn the_trace_mask_is_one_for_the_server() {
        let mut survey = Survey::new(2);
        assert_eq!(survey.trace_mask(), 306);
        let mut mail = Vec::new();
        assert!(survey.on_ask(ASKER, SurveyKind::TraceMask { set: Some(7) }, &mut mail).is_some());
        assert!(mail.is_empty());
        assert_eq!(survey.trace_mask(), 7);
    }
}
