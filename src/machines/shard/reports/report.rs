//! Collects a shard's statistics for a survey. The `admin` module formats the report.

use ringkeeper_state::mail::{ConnReport, ShardReport, SurveyKind, TreeReport};
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::ShardId;
use ringkeeper_wire::codec::opcode::OpCode;

use crate::shard::clients::conn::{Conn, Phase};
use crate::shard::clients::{Clients, idle_deadline_ms};
use crate::shard::committed::Committed;
use crate::shard::{Lists, Settings, Shard};

impl Shard {
    /// The tree of committed znodes.
    pub fn tree(&self) -> &Tree {
        &self.committed.tree
    }

    /// Collects the numbers for a survey of this kind. The reset kinds clear their counters first.
    pub(crate) fn survey_part(&mut self, kind: SurveyKind) -> ShardReport {
        let mut lists = Lists::begin(self, kind);
        while let Some(cursor) = lists.cursor() {
            lists.add(cursor.copy_slice(self));
        }
        lists.finish()
    }

    /// The counters of a report, without the lists of connections, watches and ephemerals. For `crst` and `srst`,
    /// resets the counters first.
    pub(crate) fn report_without_lists(&mut self, kind: SurveyKind) -> ShardReport {
        match kind {
            SurveyKind::ResetConnections { secure } => {
                self.clients.conns.iter_mut().filter(|c| c.tls.on_secure_port() == secure).for_each(Conn::reset_stats);
            }
            SurveyKind::ResetServer => {
                self.counters.stats = Default::default();
                self.counters.metrics.reset();
            }
            _ => {}
        }
        let mut report = ShardReport {
            latency_ms: self.counters.stats.latency_ms,
            packets_received: self.counters.stats.received,
            packets_sent: self.counters.stats.sent,
            response_sizes: self.counters.stats.response_sizes,
            connection_count: self.clients.conns.conn_count() as u64,
            outstanding_count: self.clients.outstanding.requests as u64,
            connection_drop_probability: self.gate.bucket.lock().drop_probability(),
            auth_failed: self.counters.stats.auth_failed,
            recent_refusals: self
                .clients
                .access
                .enforcer
                .as_ref()
                .and_then(|it| it.recent_refusals())
                .unwrap_or_default(),
            watch_count: self.clients.watches.watch_count() as u64,
            client_memory_bytes: (self.clients.memory() + self.committed.listings.memory()) as u64,
            client_turn_nanos_max: self.clients.budget.turn_cost_max(),
            // All shards have the same tree, so only the first reports it.
            tree: (self.settings.shard == ShardId(0)).then(|| self.committed.tree_report()),
            metrics: (kind == SurveyKind::Metrics).then(|| Box::new(self.counters.metrics.clone())),
            ..ShardReport::default()
        };
        if kind == SurveyKind::Metrics {
            report.tls_handshakes = self.clients.conns.iter().filter(|c| c.tls.in_handshake()).count() as u64;
        }
        report
    }
}

impl Committed {
    fn tree_report(&self) -> TreeReport {
        TreeReport {
            znode_count: self.tree.znode_count() as u64,
            ephemeral_count: self.tree.ephemeral_count() as u64,
            approximate_data_size_bytes: self.tree.approximate_data_size(),
            ..TreeReport::default()
        }
    }
}

impl Clients {
    pub(crate) fn conn_report(&self, settings: &Settings, c: &Conn) -> ConnReport {
        // Java's `SelectionKey.OP_READ` and `OP_WRITE`, which `cons` shows.
        const READ: u8 = 1;
        const WRITE: u8 = 4;
        ConnReport {
            peer: c.peer,
            is_secure: c.tls.on_secure_port(),
            interest_ops: if self.may_read(c) { READ } else { 0 } | if c.has_unsent() { WRITE } else { 0 },
            queued_count: c.queue.len() as u64,
            received_count: c.stats.received,
            sent_count: c.stats.sent,
            session: (c.phase == Phase::Live).then_some(c.session),
            last_op: c.stats.last_op.map_or("NA", op_token),
            established: c.stats.established,
            timeout_ms: c.timeout_ms,
            last_cxid: c.stats.last_cxid.into(),
            last_zxid: c.stats.last_zxid,
            last_response_ms: c.stats.last_response_ms,
            last_latency_ms: c.last_latency_ms.into(),
            latency_ms: c.stats.latency_ms,
            expires_ms: idle_deadline_ms(c, settings.sessionless_timeout_ms),
        }
    }
}

/// ZooKeeper's name for the operation in `cons` (parity FL-44).
fn op_token(op: OpCode) -> &'static str {
    match op {
        OpCode::Ping => "PING",
        OpCode::CreateSession => "SESS",
        OpCode::Multi => "MULT",
        OpCode::MultiRead => "MLTR",
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => "CREA",
        OpCode::Delete | OpCode::DeleteContainer => "DELE",
        OpCode::SetData => "SETD",
        OpCode::Reconfig => "RECO",
        OpCode::SetAcl => "SETA",
        OpCode::CloseSession => "CLOS",
        OpCode::Sync => "SYNC",
        OpCode::Check => "CHEC",
        OpCode::Exists => "EXIS",
        OpCode::GetData => "GETD",
        OpCode::SetWatches => "SETW",
        OpCode::SetWatches2 => "STW2",
        OpCode::AddWatch => "ADDW",
        OpCode::GetAcl => "GETA",
        OpCode::GetChildren | OpCode::GetChildren2 => "GETC",
        OpCode::GetAllChildrenNumber => "GETACN",
        OpCode::CheckWatches => "CHKW",
        OpCode::RemoveWatches => "REMW",
        OpCode::WhoAmI => "HOMI",
        OpCode::GetEphemerals => "GETE",
        OpCode::Error | OpCode::Auth | OpCode::Sasl => "NA",
    }
}
