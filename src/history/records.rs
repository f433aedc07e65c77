//! An answer of any length, as the admin port streams it to the commands. Only its last record says whether it is whole.
//!
//! ```text
//!   record = length i32 | kind u8 | content, in jute
//! ```

use bytes::Bytes;
use ringkeeper_wire::base::{Acl, Id};
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use crate::answers::Znode;

pub const CONTENT_TYPE: &str = "application/vnd.ringkeeper.records";

#[derive(Clone, PartialEq, Debug)]
pub enum Record {
    Znode(Znode),
    Hidden(String),
    /// An HTTP status. With 200 the text is the rest of the answer as JSON, and otherwise the error.
    End(u16, String),
}

impl Record {
    pub fn put(&self, out: &mut Vec<u8>) {
        let (start, w) = (out.len(), &mut Writer(out));
        w.i32(0);
        match self {
            Record::Znode(Znode { path, value, acl, stat, stored_owner }) => {
                w.0.push(0);
                w.text(path);
                w.buffer(value.as_deref());
                w.i32(acl.len() as i32);
                for Acl { perms, id } in acl {
                    w.i32(*perms);
                    w.text(&id.scheme);
                    w.text(&id.id);
                }
                w.stat(stat);
                w.i64(*stored_owner);
            }
            Record::Hidden(path) => {
                w.0.push(1);
                w.text(path);
            }
            Record::End(status, text) => {
                w.0.push(2);
                w.i32((*status).into());
                w.text(text);
            }
        }
        let length = (out.len() - start - 4) as u32;
        out[start..][..4].copy_from_slice(&length.to_be_bytes());
    }

    /// `bytes`: a record without its length.
    pub fn decode(bytes: &[u8]) -> Result<Record, Malformed> {
        let r = &mut Reader::new(bytes);
        Ok(match r.take(1)? {
            [0] => {
                let (path, value) = (r.string()?.into_owned(), r.buffer()?.map(Bytes::copy_from_slice));
                let count = r.count()?.unwrap_or(0);
                let mut acl = Vec::with_capacity(count.min(bytes.len() / 12));
                for _ in 0..count {
                    acl.push(Acl { perms: r.i32()?, id: Id::new(&r.string()?, &r.string()?) });
                }
                Record::Znode(Znode { path, value, acl, stat: r.stat()?, stored_owner: r.i64()? })
            }
            [1] => Record::Hidden(r.string()?.into_owned()),
            [2] => Record::End(r.i32()? as u16, r.string()?.into_owned()),
            _ => return Err(Malformed("a record of an unknown kind")),
        })
    }
}
