//! The simulator's reference model of `reconfig`. It computes the list of servers or the error that a request must
//! produce (invariant 36), with a parser that is independent of the server's.

use std::collections::BTreeMap;

use ringkeeper_wire::codec::txn::Txn;

use super::model::{CONFIG, Model};
use super::protocol::Op;
use super::write_model::{BAD_ARGUMENTS, NO_AUTH};
use crate::failure::{Failure, violation};

const NEW_CONFIG_NO_QUORUM: i32 = -13;
const RECONFIG_IN_PROGRESS: i32 = -14;
const BAD_VERSION: i32 = -103;

/// The lines `server.N=...` of a text, by N.
fn lines(text: &str) -> BTreeMap<usize, &str> {
    let id = |line: &str| line.strip_prefix("server.")?.split_once('=')?.0.parse().ok();
    text.split(['\n', ',']).filter_map(|line| Some((id(line)?, line))).collect()
}

/// The participants as a bit set. Bit 0 is server 1.
pub(crate) fn voters(text: &str) -> u64 {
    lines(text).iter().filter(|(_, line)| line.contains(":participant")).fold(0, |all, (id, _)| all | 1 << (id - 1))
}

/// Checks the transaction that a `reconfig` has become.
pub(crate) fn check(model: &Model, zxid: i64, op: &Op, txn: &Txn<'_>) -> Result<(), Failure> {
    let (Op::Reconfig { joining, leaving, members, version }, Some(node)) = (op, model.node(CONFIG)) else {
        return Err("there is no list of servers".into());
    };
    let before = String::from_utf8_lossy(node.data.as_deref().unwrap_or_default());
    let mut expected = lines(members.as_deref().unwrap_or(&before));
    expected.retain(|id, _| leaving.parse() != Ok(*id));
    expected.extend(lines(joining));
    let expected = format!("{}\nversion={zxid:x}", expected.into_values().collect::<Vec<_>>().join("\n"));
    // A list needs two voters, and an incremental change is not allowed with hierarchical quorums.
    let is_bad = voters(&expected).count_ones() < 2 || members.is_none() && before.contains("group.");
    let has_tls_port = |text: &str| text.lines().any(|line| line.matches(';').count() == 2);
    let is_bad = is_bad || model.has_older_member && has_tls_port(&expected) && !has_tls_port(&before);
    let is_stale = *version != -1 && *version != node.mzxid;
    let is_right = match txn {
        // The model cannot know whether another reconfig was still in progress. It checks only that the list was last
        // changed in the same epoch, which is the high 32 bits of a zxid.
        Txn::Error { code: RECONFIG_IN_PROGRESS } => node.mzxid >> 32 == zxid >> 32,
        Txn::Error { code: BAD_VERSION } => is_stale,
        _ if is_stale => false,
        Txn::Error { code } if is_bad => *code == BAD_ARGUMENTS,
        // Accept two errors that the model cannot predict. NEW_CONFIG_NO_QUORUM depends on which members are connected.
        // NO_AUTH occurs in the phases in which the simulator does not make the sender the super user.
        Txn::Error { code } => [NEW_CONFIG_NO_QUORUM, NO_AUTH].contains(code),
        Txn::Reconfig { data, .. } => !is_bad && data.as_deref() == Some(expected.as_bytes()),
        _ => false,
    };
    if is_right { Ok(()) } else { Err(violation!([36], "wrong result for {op:?} on {before:?}")) }
}
