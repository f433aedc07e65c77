//! A trivial stand-in for the replica, used to test the simulated network and disks themselves.
//!
//! Each member connects to all others, sends consecutive numbers, and logs the numbers that it receives. It panics if a
//! stream skips or repeats a number, or continues after it was closed. The zxids in its journal and its epochs are
//! consecutive too, so the next start detects a lost write.

use std::collections::BTreeMap;

use ringkeeper_machines::replica::{Effects, EpochFile, PeerEffect, PeerNews};
use ringkeeper_state::journal::{DiskNews, Journal, Recovery};
use ringkeeper_state::mail::ToReplica;
use ringkeeper_state::tree::{Tree, TreeRules};
use ringkeeper_wire::base::{Instant, LinkId, Now, PeerAddress, SessionId, WallMs, Xid, Zxid};
use ringkeeper_wire::codec::txn::{self, Txn, TxnHeader};

use super::machine::{Booted, Machine, Start};
use super::peers::{ELECTION_PORT, host};
use crate::failure::Failure;

pub(super) struct Flood {
    member: usize,
    members: usize,
    tree: Tree,
    journal: Journal,
    /// How many numbers have arrived in total. Also the last zxid in the journal.
    received: i64,
    /// The last epoch that is written, and the last whose write was requested.
    epoch: i64,
    epoch_asked: i64,
    /// The number of connection attempts so far.
    connect_count: u64,
    /// The outgoing connections, by member.
    outgoing: BTreeMap<usize, LinkId>,
    streams: BTreeMap<LinkId, Stream>,
    /// The earliest time for the next connection attempt.
    next_connect: Instant,
}

#[derive(Default)]
struct Stream {
    open: bool,
    sent: u32,
    received: u32,
    partial: Vec<u8>,
}

impl Machine for Flood {
    const IS_REAL_REPLICA: bool = false;

    fn boot(start: &Start<'_>, now: Now) -> Result<Booted<Flood>, Failure> {
        let ensemble = start.settings.ensemble.as_ref().expect("it is not alone");
        let member = ensemble.me.0 as usize - 1;
        let mut recovery = Recovery::new(Zxid::ZERO, 1 + member as u64);
        let mut count = 0;
        for segment in start.disk.segment_ids() {
            let mut bytes = start.disk.segment(segment).cloned().unwrap_or_default();
            crate::disk::unpack(segment, &mut bytes);
            let replay = |zxid: Zxid, _: &[u8]| {
                count += 1;
                if zxid.0 == count { Ok(()) } else { Err(format!("{zxid} is the {count}th")) }
            };
            recovery.segment(segment, &bytes, replay).map_err(|damage| damage.to_string())?;
        }
        let position = recovery.finish().map_err(|damage| damage.to_string())?;
        let received = position.last_zxid.0;
        let report = format!("epochs {:?}", start.epochs);
        let mut machine = Flood {
            member,
            members: ensemble.view.members.len(),
            tree: Tree::new(TreeRules::default()),
            journal: Journal::new(position, start.settings.segment_bytes),
            received,
            epoch: start.epochs.accepted.unwrap_or(0),
            epoch_asked: start.epochs.accepted.unwrap_or(0),
            connect_count: 0,
            outgoing: BTreeMap::new(),
            streams: BTreeMap::new(),
            next_connect: now.mono,
        };
        let mut effects = Effects::default();
        machine.journal.next_batch(&mut effects.disk);
        Ok(Booted { machine, effects, zxid: received, report })
    }

    fn tree(&self) -> &Tree {
        &self.tree
    }

    fn applied(&self) -> Option<i64> {
        None
    }

    fn sessions(&self) -> Option<Vec<(i64, i32)>> {
        None
    }

    fn may_serve(&self) -> bool {
        false
    }

    fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut Effects) {
        match news {
            PeerNews::Accepted { link, .. } => {
                let before = self.streams.insert(link, Stream { open: true, ..Stream::default() });
                assert!(before.is_none(), "{link:?} is accepted twice");
            }
            PeerNews::Connected { link } => {
                let stream = self.streams.get_mut(&link).expect("the connection was requested");
                assert!(!stream.open, "{link:?} is connected twice");
                stream.open = true;
            }
            PeerNews::Bytes { link, bytes } => self.on_bytes(link, bytes),
            PeerNews::Drained { link } => panic!("{link:?} drained, which nobody asked about"),
            PeerNews::Closed { link } => {
                self.streams.remove(&link).expect("the connection exists");
                self.outgoing.retain(|_, call| *call != link);
                self.next_connect = self.next_connect.max(now.mono.plus_ms(50));
            }
            PeerNews::ListsWritten | PeerNews::OracleSays { .. } => panic!("an event that was not requested"),
            PeerNews::EpochWritten { file, epoch } => {
                assert_eq!((file, epoch), (EpochFile::Accepted, self.epoch + 1), "epochs are written in order");
                self.epoch = epoch;
            }
        }
        self.on_turn_end(now, out);
    }

    fn on_mail(&mut self, _: ToReplica, _: Now, _: &mut Effects) {}

    fn on_turn_end(&mut self, _: Now, out: &mut Effects) {
        self.journal.next_batch(&mut out.disk);
    }

    fn on_tick(&mut self, now: Now, out: &mut Effects) {
        for acceptor in (0..self.members).filter(|acceptor| *acceptor != self.member) {
            if !self.outgoing.contains_key(&acceptor) && self.next_connect <= now.mono {
                self.connect_count += 1;
                // Outgoing connections have even ids, and accepted connections have odd ids.
                let link = LinkId(2 * self.connect_count);
                let to = vec![PeerAddress { host: host(acceptor), port: ELECTION_PORT }];
                out.peer.push(PeerEffect::Dial { link, to, timeout_ms: 300 });
                self.outgoing.insert(acceptor, link);
                self.streams.insert(link, Stream::default());
            }
        }
        for (link, stream) in self.streams.iter_mut().filter(|(_, stream)| stream.open) {
            let mut bytes = Vec::new();
            for _ in 0..3 {
                stream.sent += 1;
                bytes.extend(stream.sent.to_be_bytes());
            }
            out.peer.push(PeerEffect::Send { link: *link, bytes: bytes.into() });
        }
        // From time to time it closes a link.
        if let Some(link) = self.streams.iter().find(|(_, stream)| stream.sent > 90).map(|(link, _)| *link) {
            self.streams.remove(&link);
            self.outgoing.retain(|_, call| *call != link);
            out.peer.push(PeerEffect::Close { link });
        }
        // Write an epoch at arbitrary moments, one at a time.
        if self.epoch_asked == self.epoch && self.received % 7 == 3 {
            self.epoch_asked += 1;
            out.peer.push(PeerEffect::WriteEpoch { file: EpochFile::Accepted, epoch: self.epoch_asked });
        }
        self.on_turn_end(now, out);
    }

    fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects) {
        match news {
            DiskNews::Landed(batch) => _ = self.journal.landed(batch),
            DiskNews::SegmentReady(segment) => self.journal.segment_ready(segment),
            DiskNews::Failed(what) => out.halt = Some(ringkeeper_machines::replica::Halt(what)),
            _ => {}
        }
        self.on_turn_end(now, out);
    }
}

impl Flood {
    fn on_bytes(&mut self, link: LinkId, bytes: &[u8]) {
        let stream = self.streams.get_mut(&link).expect("no bytes arrive after the close");
        assert!(stream.open, "no bytes arrive before the connection is open");
        stream.partial.extend_from_slice(bytes);
        while let Some(word) = stream.partial.first_chunk::<4>() {
            let number = u32::from_be_bytes(*word);
            assert_eq!(number, stream.received + 1, "member {}, {link:?}", self.member);
            stream.received = number;
            stream.partial.drain(..4);
            self.received += 1;
            // The number is written as a transaction, because recovery refuses shorter records.
            let header =
                TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid: Zxid(self.received), time: WallMs(0) };
            let txn = Txn::Error { code: number as i32 };
            self.journal.append(header.zxid, |record| txn::encode(record, &header, &txn, None));
        }
    }
}
