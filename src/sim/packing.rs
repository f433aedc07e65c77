//! Closed segments are packed on a simulated disk, too. Whatever befalls a file later befalls the packed one.

use std::collections::BTreeMap;

use ringkeeper_state::journal::packing::Packing;
use ringkeeper_state::journal::{SegmentId, packed};
use ringkeeper_wire::base::limits;

/// Packs two in three of the segments before `open`, so that packed ones and others follow each other in every order.
///
/// `is_hasty` is the sabotage: the packer sees only the first half of a segment, as if it had not waited until it was
/// closed, and does not ask whether the next one continues it.
pub fn pack_closed(files: &mut BTreeMap<u64, Vec<u8>>, open: u64, is_hasty: bool) {
    let closed: Vec<u64> = files.range(..open).map(|(id, _)| *id).filter(|id| id % 3 != 0).collect();
    for id in closed {
        let (file, Some(next)) = (&files[&id], files.get(&(id + 1))) else { continue };
        if !file.len().is_multiple_of(limits::BLOCK_BYTES) {
            continue;
        }
        let mut next_front = Vec::new();
        let read = packed::read(SegmentId(id + 1), next, 0, limits::BLOCK_BYTES, &mut next_front);
        let packing = read.ok().and_then(|()| Packing::begin(SegmentId(id), file.len() as u64, file, &next_front));
        let packed = packing.and_then(|packing| match is_hasty {
            true => packing.run(&file[..file.len() / 2].to_vec(), |packing| Ok(packing.ends())).ok(),
            false => packing.run(file, Packing::complete).ok(),
        });
        files.extend(packed.map(|packed| (id, packed)));
    }
}

/// As the journal's thread does before it writes to a segment.
pub fn unpack(segment: SegmentId, file: &mut Vec<u8>) {
    let mut bytes = Vec::new();
    if !file.len().is_multiple_of(limits::BLOCK_BYTES) && packed::read(segment, file, 0, usize::MAX, &mut bytes).is_ok()
    {
        *file = bytes;
    }
}
