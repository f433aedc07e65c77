//! What happens on the stage in the words of the Zab paper: who broadcasts, who delivers, in which order.
//!
//! A process of the paper is one life of a member: one that comes back delivers everything anew, from the beginning. It
//! delivers what it shows to clients.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::journal::record_zxid;
use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::codec::peer::{Packet, PacketKind};

/// A member, and which of its lives.
pub(crate) type Process = (usize, u32);

/// A transaction: its zxid, and a checksum of what it does.
pub(crate) type Txn = (Zxid, u32);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Deed {
    /// It has acknowledged never to follow a leader of an earlier epoch.
    Promise {
        member: usize,
        epoch: i64,
    },
    /// A leader asks others to follow it.
    Lead {
        by: Process,
        epoch: i64,
    },
    Broadcast {
        by: Process,
        txn: Txn,
    },
    Deliver {
        by: Process,
        txn: Txn,
    },
    /// A disk was lost, and all that its member has promised and acknowledged.
    Lose {
        member: usize,
    },
    /// A disk holds its member's history up to here.
    Disk {
        member: usize,
        last: Zxid,
    },
}

pub(crate) struct Deeds {
    pub voters: usize,
    pub list: Vec<Deed>,
    /// What each member was told, by zxid.
    told: BTreeMap<usize, BTreeMap<Zxid, u32>>,
    /// What was broadcast.
    sent: BTreeSet<Txn>,
    /// Who led each epoch first.
    leaders: BTreeMap<i64, Process>,
    /// The last transaction that each process has delivered.
    delivered: BTreeMap<Process, Zxid>,
}

impl Deeds {
    pub(crate) fn new(voters: usize) -> Deeds {
        let (told, sent, leaders, delivered) = Default::default();
        Deeds { voters, list: Vec::new(), told, sent, leaders, delivered }
    }

    pub(crate) fn push(&mut self, deed: Deed) {
        self.list.push(deed);
    }

    /// A member goes on with a history that ends here. It may have heard more, and refused it.
    pub(crate) fn on_start(&mut self, member: usize, last: Zxid) {
        self.told.entry(member).or_default().retain(|zxid, _| *zxid <= last);
    }

    /// `by` writes this record to its journal. A leader may do so before it can tell anybody.
    pub(crate) fn on_logged(&mut self, by: Process, leads: bool, record: &[u8]) {
        let Some(zxid) = record_zxid(record) else { return };
        let txn = (zxid, crc32c::crc32c(record));
        self.told.entry(by.0).or_default().insert(zxid, txn.1);
        if leads && self.leaders.get(&zxid.epoch()) == Some(&by) && self.sent.insert(txn) {
            self.push(Deed::Broadcast { by, txn });
        }
    }

    /// `by` sends this. A follower that has observers to teach sends them the same packets as a leader.
    pub(crate) fn on_packet(&mut self, by: Process, leads: bool, packet: &Packet) {
        match packet.kind {
            PacketKind::NewLeader if leads => {
                let epoch = packet.zxid.epoch();
                let deed = Deed::Lead { by, epoch };
                if !self.list.contains(&deed) {
                    self.leaders.entry(epoch).or_insert(by);
                    let on_disk = |deed: &Deed| match deed {
                        Deed::Disk { member, last } if *member == by.0 => Some(*last),
                        _ => None,
                    };
                    let last = self.list.iter().rev().find_map(on_disk);
                    last.into_iter().for_each(|last| self.on_start(by.0, last));
                    self.push(deed);
                }
            }
            PacketKind::AckEpoch if packet.zxid >= Zxid::ZERO => self.on_start(by.0, packet.zxid),
            PacketKind::Proposal | PacketKind::Inform => {
                let txn = (packet.zxid, checksum(packet));
                // A transaction that its leader could tell nobody is first heard of when another leader does.
                let leader = self.leaders.get(&packet.zxid.epoch()).copied().unwrap_or(by);
                if self.sent.insert(txn) {
                    self.told.entry(leader.0).or_default().insert(txn.0, txn.1);
                    self.push(Deed::Broadcast { by: leader, txn });
                }
            }
            _ => {}
        }
    }

    /// `member` hears this of `from`.
    pub(crate) fn on_heard(&mut self, member: usize, from: usize, packet: &Packet) {
        let zxid = packet.zxid;
        let teacher = match packet.kind {
            PacketKind::Snap => self.told.entry(from).or_default().clone(),
            _ => BTreeMap::new(),
        };
        let told = self.told.entry(member).or_default();
        match packet.kind {
            PacketKind::Proposal | PacketKind::Inform => {
                told.split_off(&zxid);
                told.insert(zxid, checksum(packet));
            }
            PacketKind::Trunc => told.retain(|known, _| *known <= zxid),
            PacketKind::Snap => *told = teacher.into_iter().filter(|(known, _)| *known <= zxid).collect(),
            _ => {}
        }
    }

    /// Clients of this process see everything up to here.
    pub(crate) fn on_serving(&mut self, by: Process, through: Zxid) {
        let last = self.delivered.insert(by, through);
        let told = self.told.entry(by.0).or_default();
        let news = told.range(last.map_or(Zxid::ZERO, Zxid::next)..).take_while(|(zxid, _)| **zxid <= through);
        self.list.extend(news.map(|(zxid, value)| Deed::Deliver { by, txn: (*zxid, *value) }));
    }
}

fn checksum(packet: &Packet) -> u32 {
    crc32c::crc32c(packet.data.as_deref().unwrap_or_default())
}
