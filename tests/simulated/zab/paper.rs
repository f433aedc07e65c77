//! The properties of Zab, as its paper states them, judged on a list of deeds.
//!
//! Source: Junqueira, Reed, Serafini: Zab: High-performance broadcast for primary-backup systems (DSN 2011), sections III and
//! IV. A primary is a leader; of two primaries the one of the lower epoch comes first.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::Zxid;

use crate::deeds::{Deed, Deeds, Process, Txn};

type Verdict = Result<(), String>;

/// All of them.
pub(crate) fn judge(deeds: &Deeds) -> Verdict {
    integrity(&deeds.list)?;
    total_order(&deeds.list)?;
    agreement(&deeds.list)?;
    local_primary_order(&deeds.list)?;
    global_primary_order(&deeds.list)?;
    primary_integrity(&deeds.list)?;
    one_leader_in_an_epoch(&deeds.list)?;
    promises_are_kept(&deeds.list)?;
    a_quorum_has_it_on_disk(deeds)
}

/// What each process delivers, in its order.
fn deliveries(deeds: &[Deed]) -> BTreeMap<Process, Vec<Txn>> {
    let mut found: BTreeMap<Process, Vec<Txn>> = BTreeMap::new();
    for deed in deeds {
        if let Deed::Deliver { by, txn } = deed {
            found.entry(*by).or_default().push(*txn);
        }
    }
    found
}

/// What each primary broadcasts, in its order.
fn broadcasts(deeds: &[Deed]) -> BTreeMap<Process, Vec<Txn>> {
    let mut found: BTreeMap<Process, Vec<Txn>> = BTreeMap::new();
    for deed in deeds {
        if let Deed::Broadcast { by, txn } = deed {
            found.entry(*by).or_default().push(*txn);
        }
    }
    found
}

/// If some process delivers a transaction, some process has broadcast it.
pub(crate) fn integrity(deeds: &[Deed]) -> Verdict {
    let mut sent = BTreeSet::new();
    for deed in deeds {
        match deed {
            Deed::Broadcast { txn, .. } => _ = sent.insert(*txn),
            Deed::Deliver { by, txn } if !sent.contains(txn) => {
                return Err(format!("{by:?} delivers {txn:?}, which nobody has broadcast"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// If some process delivers one transaction before another, whoever delivers the second delivers the first before it.
pub(crate) fn total_order(deeds: &[Deed]) -> Verdict {
    let all = deliveries(deeds);
    for (one, first) in &all {
        for (other, second) in &all {
            // Each is a list without gaps from the beginning, so one must begin with the other.
            let common = first.len().min(second.len());
            if let Some(at) = (0..common).find(|at| first[*at] != second[*at]) {
                return Err(format!("{one:?} delivers {:?} where {other:?} delivers {:?}", first[at], second[at]));
            }
        }
    }
    Ok(())
}

/// Of two transactions that two processes deliver, one of the two processes delivers both.
pub(crate) fn agreement(deeds: &[Deed]) -> Verdict {
    let all = deliveries(deeds).into_iter().map(|(by, list)| (by, BTreeSet::from_iter(list)));
    let all: BTreeMap<Process, BTreeSet<Txn>> = all.collect();
    for (one, first) in &all {
        for (other, second) in &all {
            let mine = first.difference(second).next();
            let theirs = second.difference(first).next();
            if let (Some(mine), Some(theirs)) = (mine, theirs) {
                return Err(format!("only {one:?} delivers {mine:?}, and only {other:?} delivers {theirs:?}"));
            }
        }
    }
    Ok(())
}

/// Whoever delivers a transaction of a primary delivers all that this primary broadcast before it, in that order.
pub(crate) fn local_primary_order(deeds: &[Deed]) -> Verdict {
    let sent = broadcasts(deeds);
    for (by, delivered) in deliveries(deeds) {
        for (primary, sent) in &sent {
            let all: BTreeSet<&Txn> = sent.iter().collect();
            let theirs: Vec<Txn> = delivered.iter().copied().filter(|txn| all.contains(txn)).collect();
            if theirs[..] != sent[..theirs.len()] {
                return Err(format!("{by:?} delivers {theirs:?} of {primary:?}, which broadcast {sent:?}"));
            }
        }
    }
    Ok(())
}

/// Whoever delivers transactions of two primaries delivers those of the earlier one first.
pub(crate) fn global_primary_order(deeds: &[Deed]) -> Verdict {
    for (by, delivered) in deliveries(deeds) {
        if let Some(pair) = delivered.windows(2).find(|pair| pair[0].0.epoch() > pair[1].0.epoch()) {
            return Err(format!("{by:?} delivers {:?} before {:?} of an earlier primary", pair[0], pair[1]));
        }
    }
    Ok(())
}

/// Before a primary broadcasts anything it has delivered whatever anybody ever delivers of earlier primaries.
pub(crate) fn primary_integrity(deeds: &[Deed]) -> Verdict {
    let (all, mut begun) = (deliveries(deeds), BTreeSet::new());
    for (at, deed) in deeds.iter().enumerate() {
        let Deed::Broadcast { by, txn } = deed else { continue };
        // What holds for its first one in an epoch holds for the others.
        if !begun.insert((by, txn.0.epoch())) {
            continue;
        }
        let earlier = all.values().flatten().filter(|known| known.0.epoch() < txn.0.epoch());
        for known in earlier {
            if !deeds[..at].contains(&Deed::Deliver { by: *by, txn: *known }) {
                return Err(format!("{by:?} broadcasts {txn:?} and has not delivered {known:?}"));
            }
        }
    }
    Ok(())
}

/// At most one process leads an epoch (the paper's discovery phase sees to it).
pub(crate) fn one_leader_in_an_epoch(deeds: &[Deed]) -> Verdict {
    let mut leaders = BTreeMap::new();
    for deed in deeds {
        let Deed::Lead { by, epoch } = deed else { continue };
        let known = leaders.entry(*epoch).or_insert(*by);
        if known != by {
            return Err(format!("{known:?} and {by:?} both lead epoch {epoch}"));
        }
    }
    Ok(())
}

/// A member that has promised an epoch to a leader never promises an earlier one, nor the same again.
pub(crate) fn promises_are_kept(deeds: &[Deed]) -> Verdict {
    let mut promised = BTreeMap::new();
    for deed in deeds {
        match deed {
            Deed::Promise { member, epoch } => {
                if let Some(last) = promised.insert(*member, *epoch).filter(|last| last >= epoch) {
                    return Err(format!("member {member} promises epoch {epoch} after {last}"));
                }
            }
            Deed::Lose { member } => _ = promised.remove(member),
            _ => {}
        }
    }
    Ok(())
}

/// When a transaction is delivered for the first time, a quorum of voters has it on disk.
pub(crate) fn a_quorum_has_it_on_disk(deeds: &Deeds) -> Verdict {
    let (mut disks, mut delivered) = (BTreeMap::new(), Zxid::ZERO);
    for deed in &deeds.list {
        match deed {
            Deed::Disk { member, last } if *member <= deeds.voters => _ = disks.insert(*member, *last),
            Deed::Lose { member } => _ = disks.remove(member),
            Deed::Deliver { by, txn } if txn.0 > delivered => {
                delivered = txn.0;
                let count = disks.values().filter(|last| **last >= txn.0).count();
                if 2 * count <= deeds.voters {
                    return Err(format!("{by:?} delivers {txn:?}, which {count} of {} disks hold", deeds.voters));
                }
            }
            _ => {}
        }
    }
    Ok(())
}
