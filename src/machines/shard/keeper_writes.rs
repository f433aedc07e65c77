//! Keeper's writes. Each goes to the replica in a multi, which any leader answers, if only with an error. The reply
//! comes back as that to ZooKeeper's operations, and gets the form here that the client expects.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringkeeper_state::mail::Body;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Xid, Zxid};
use ringkeeper_wire::codec::extension::{self, Done, Extension, Write};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{RequestHeader, multi_fault};
use ringkeeper_wire::codec::{Malformed, Reader, Writer, reply};

use super::conn::Conn;
use super::queue::Form;
use super::{Effects, Shard};

/// The records of the unanswered multis that are not of [`Form::Plain`], oldest first. They count as outstanding.
pub type KeeperRequests = BTreeMap<ConnId, VecDeque<Bytes>>;

impl Shard {
    /// False: the multi gets no zxid, as in ZooKeeper, and is left to the caller.
    #[inline(never)]
    pub(super) fn submit_multi(
        &mut self,
        conn: ConnId,
        xid: Xid,
        record: Reader<'_>,
        payload: &[u8],
        now: Now,
        out: &mut Effects,
    ) -> bool {
        self.form_of_multi(record)
            .map(|form| self.submit(conn, (xid, OpCode::Multi, form), payload, now, out))
            .is_some()
    }

    fn form_of_multi(&mut self, record: Reader<'_>) -> Option<Form> {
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
    #[inline(never)]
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

/// Writes the reply to the connection's oldest request in `requests`. Returns its error.
#[cold]
#[inline(never)]
pub fn write_keeper_reply(
    requests: &mut KeeperRequests,
    c: &mut Conn,
    (xid, applied, form): (Xid, Zxid, Form),
    replicas: (Option<ErrorCode>, &Body),
) -> Option<ErrorCode> {
    let (error, body) = keeper_reply(requests, c.id, form, replicas);
    reply::reply(&mut c.output, xid, applied, error, |w| {
        if let Body::Encoded(bytes) = &body {
            w.0.extend_from_slice(bytes);
        }
    });
    error
}

fn keeper_reply(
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
