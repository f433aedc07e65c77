//! Keeper's writes. Each goes to the replica in a multi, which any leader answers, if only with an error. The reply
//! comes back as that to ZooKeeper's operations, and gets the form here that the client expects.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringkeeper_state::mail::Body;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Xid};
use ringkeeper_wire::codec::extension::{self, Done, Extension, Write};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{RequestHeader, multi_fault};
use ringkeeper_wire::codec::{Malformed, Reader, Writer, reply};

use super::queue::Form;
use super::{Effects, Shard};

/// The records of the unanswered multis that are not of [`Form::Plain`], oldest first. They count as outstanding.
pub type KeeperRequests = BTreeMap<ConnId, VecDeque<Bytes>>;

impl Shard {
    /// How a multi is answered. `None`: it gets no zxid, as in ZooKeeper.
    #[inline]
    pub(super) fn form_of_multi(&mut self, record: Reader<'_>) -> Option<Form> {
        match multi_fault(record.clone()) {
            None => Some(Form::Plain),
            Some(Malformed::NULL_ACL) => None,
            Some(_) => Some(match Write::decode_multi(record) {
                Ok(ops) => {
                    ops.iter().filter_map(Write::extension).for_each(|it| self.metrics.count_extra(it));
                    Form::KeeperMulti
                }
                Err(_) => Form::Plain,
            }),
        }
    }

    /// One of Keeper's writes has come alone.
    pub(super) fn submit_alone(
        &mut self,
        conn: ConnId,
        (xid, extension): (Xid, Extension),
        mut record: Reader<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        let whole = record.rest();
        if Write::decode(extension.code(), &mut record).is_err() {
            return self.refuse(conn, xid, ErrorCode::MarshallingError, out);
        }
        self.metrics.count_extra(extension);
        let mut payload = vec![0; RequestHeader::BYTES];
        extension::as_multi(extension, &whole[..whole.len() - record.rest().len()], &mut payload);
        self.submit(conn, (xid, OpCode::Multi, Form::KeeperAlone), &payload, now, out);
    }
}

/// The reply to the connection's oldest request in `requests`, from the replica's.
#[cold]
pub fn keeper_reply(
    requests: &mut KeeperRequests,
    conn: ConnId,
    form: Form,
    (error, body): (Option<ErrorCode>, &Body),
) -> (Option<ErrorCode>, Body) {
    let waiting = requests.get_mut(&conn).expect("kept when it was submitted");
    let request = waiting.pop_front().expect("an empty queue is removed");
    if waiting.is_empty() {
        requests.remove(&conn);
    }
    let (Body::Encoded(slots), Ok(ops)) = (body, Write::decode_multi(Reader::new(&request))) else {
        return (error, body.clone());
    };
    let done = match Done::split(&ops, slots) {
        Ok(done) => done,
        Err(code) if form == Form::KeeperAlone => return (Some(code), Body::None),
        Err(_) => return (error, body.clone()),
    };
    let mut record = Vec::with_capacity(slots.len());
    let w = &mut Writer(&mut record);
    for (op, done) in ops.iter().zip(done) {
        match op.extension() {
            None => w.0.extend_from_slice(done.slot),
            Some(extension) if form == Form::KeeperMulti => reply::multi_header(w, extension.code(), 0),
            Some(_) => {}
        }
        if let Write::CreateIfNotExists(create) = op {
            w.string(&create.path);
        }
    }
    if form == Form::KeeperMulti {
        reply::multi_end(w);
    }
    (None, Body::Encoded(record.into()))
}
