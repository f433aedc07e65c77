//! Handles the write operations that ClickHouse Keeper adds to ZooKeeper's protocol.
//!
//! Each such write is sent to the replica inside a multi. Even a leader that does not know the operation answers a
//! multi, at least with an error. The result comes back in terms of ZooKeeper's operations, and this file converts it
//! for the client.
//!
//! [`WriteForm`] records what the client sent, so that the reply gets the same form.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringkeeper_state::mail::{Body, Service};
use ringkeeper_wire::base::{ConnId, ErrorCode, Xid, Zxid};
use ringkeeper_wire::codec::extension::{self, Done, Extension, Write};
use ringkeeper_wire::codec::request::{RequestHeader, multi_fault};
use ringkeeper_wire::codec::{Malformed, Reader, Writer, reply};

use crate::shard::Shard;
use crate::shard::clients::conn::Conn;
use crate::shard::clients::queue::WriteForm;

/// The bodies of each connection's unanswered multis that are not of [`WriteForm::Plain`], oldest first. No queue is
/// empty. Their bytes count as outstanding.
pub(crate) type KeeperRequests = BTreeMap<ConnId, VecDeque<Bytes>>;

impl Shard {
    /// The form of the reply to a multi. `None` if the shard rejects the multi itself, so that it gets no zxid, as in
    /// ZooKeeper.
    #[inline(never)]
    pub(crate) fn form_of_multi(&mut self, record: Reader<'_>) -> Option<WriteForm> {
        match multi_fault(record.clone()) {
            None => Some(WriteForm::Plain),
            Some(Malformed::NULL_ACL) => None,
            // ZooKeeper could not decode this multi. Either it has Keeper's operations, or it is malformed and the
            // replica rejects it.
            Some(_) => Some(match Write::decode_multi(record) {
                Ok(ops) => {
                    ops.iter().filter_map(Write::extension).for_each(|it| self.counters.metrics.count_extra(it));
                    WriteForm::KeeperMulti
                }
                Err(_) => WriteForm::Plain,
            }),
        }
    }

    /// Validates a Keeper write that arrived outside a multi. On failure, returns the error code for the client.
    #[inline(never)]
    pub(crate) fn validate_single_keeper_op(
        &mut self,
        header: RequestHeader,
        mut record: Reader<'_>,
    ) -> Result<(), ErrorCode> {
        if self.gate.service == Service::ReadOnly {
            return Err(ErrorCode::NotReadOnly);
        }
        let write = Write::decode(header.op, &mut record).map_err(|_| ErrorCode::MarshallingError)?;
        write.extension().into_iter().for_each(|extension| self.counters.metrics.count_extra(extension));
        Ok(())
    }
}

/// Encodes a validated request as a multi for the replica, and keeps a copy for building the reply.
#[cold]
#[inline(never)]
pub(crate) fn encode_and_remember(
    requests: &mut KeeperRequests,
    conn: ConnId,
    form: WriteForm,
    payload: &[u8],
) -> Bytes {
    let multi = Bytes::from(encode_as_multi(form, payload));
    requests.entry(conn).or_default().push_back(multi.clone());
    multi
}

/// Encodes a validated request as the body of a multi.
pub(crate) fn encode_as_multi(form: WriteForm, payload: &[u8]) -> Vec<u8> {
    let (mut reader, mut multi) = (Reader::new(payload), Vec::new());
    let code = RequestHeader::decode(&mut reader).expect("it was admitted").op;
    let record = reader.rest();
    match Extension::from_i32(code).filter(|_| form == WriteForm::SingleKeeperOp) {
        Some(extension) => {
            Write::decode(code, &mut reader).expect("it was admitted");
            // Decoding has found the end of the operation. Leave out any trailing bytes, which would corrupt the multi.
            extension::as_multi(extension, &record[..record.len() - reader.rest().len()], &mut multi);
        }
        None => multi.extend_from_slice(record),
    }
    multi
}

/// Writes the reply to the connection's oldest request in `requests`, and returns its error.
#[cold]
#[inline(never)]
pub(crate) fn write_keeper_reply(
    requests: &mut KeeperRequests,
    c: &mut Conn,
    (xid, applied, form): (Xid, Zxid, WriteForm),
    replica_result: (Option<ErrorCode>, &Body),
) -> Option<ErrorCode> {
    let (error, body) = keeper_reply(requests, c.id, form, replica_result);
    reply::reply(&mut c.output, xid, applied, error, |w| {
        if let Body::Encoded(bytes) = &body {
            w.0.extend_from_slice(bytes);
        }
    });
    error
}

pub(crate) fn take_oldest_request(requests: &mut KeeperRequests, conn: ConnId) -> Bytes {
    let waiting = requests.get_mut(&conn).expect("kept when it was submitted");
    let request = waiting.pop_front().expect("an empty queue is removed");
    if waiting.is_empty() {
        requests.remove(&conn);
    }
    request
}

/// Removes the connection's oldest kept request, and converts the replica's result for it into Keeper's format.
fn keeper_reply(
    requests: &mut KeeperRequests,
    conn: ConnId,
    form: WriteForm,
    (error, body): (Option<ErrorCode>, &Body),
) -> (Option<ErrorCode>, Body) {
    let request = take_oldest_request(requests, conn);
    let (Body::Encoded(encoded_results), Ok(ops)) = (body, Write::decode_multi(Reader::new(&request))) else {
        return (error, body.clone());
    };
    // `Done::split` assigns the results to the operations, or returns the error of a failed
    // multi.
    let done = match Done::split(&ops, encoded_results) {
        Ok(done) => done,
        Err(code) if form == WriteForm::SingleKeeperOp => return (Some(code), Body::None),
        Err(_) => return (error, body.clone()),
    };
    let mut record = Vec::with_capacity(encoded_results.len());
    let w = &mut Writer(&mut record);
    // A ZooKeeper operation keeps its result. A Keeper operation gets a success header with its own opcode, unless it
    // came alone. Only createIfNotExists has a body: the path.
    for (op, done) in ops.iter().zip(done) {
        match op.extension() {
            None => w.0.extend_from_slice(done.slot),
            Some(extension) if form == WriteForm::KeeperMulti => reply::multi_header(w, extension.code(), 0),
            Some(_) => {}
        }
        if let Write::CreateIfNotExists(create) = op {
            w.string(&create.path);
        }
    }
    if form == WriteForm::KeeperMulti {
        reply::multi_end(w);
    }
    (None, Body::Encoded(record.into()))
}
