//! The binary format in which the admin port streams a long history answer to a command.
//! The answer is complete only if it ends with a [`Record::End`] of status 200.
//!
//! ```text
//!   record = length i32 | kind u8 | content, in jute
//! ```

use bytes::Bytes;
use ringkeeper_wire::base::{Acl, Id, Zxid};
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use crate::answers::{Znode, ZxidSpan};
use crate::undo::{Fate, Reversal, Versions};

pub const CONTENT_TYPE: &str = "application/vnd.ringkeeper.records";

/// In the order of the enum, so that the byte in a record is an index into this list.
const FATES: [Fate; 5] = [Fate::Parent, Fate::Changed, Fate::Deleted, Fate::DeletedTwice, Fate::Created];

#[derive(Clone, PartialEq, Debug)]
pub enum Record {
    Znode(Znode),
    /// What an undo needs to restore one znode. Its `fate` says whether the znode was changed, deleted or created.
    Reversal(Reversal),
    /// The root of a subtree that the client may not see.
    Hidden(String),
    /// An HTTP status. With 200 the text is the rest of the answer as JSON, and otherwise the error.
    /// An error's code comes last.
    End(u16, String, Option<String>),
}

impl Record {
    pub fn put(&self, out: &mut Vec<u8>) {
        let (start, w) = (out.len(), &mut Writer(out));
        // The length is filled in at the end.
        w.i32(0);
        match self {
            Record::Znode(znode) => {
                w.0.push(0);
                put_znode(w, znode);
            }
            Record::Reversal(Reversal { znode, fate, has_lost_value, has_lost_acl, left, restored, span }) => {
                w.0.extend([3, *fate as u8, u8::from(*has_lost_value), u8::from(*has_lost_acl)]);
                put_znode(w, znode);
                w.i32(left.aversion);
                for zxid in [left.czxid, left.mzxid, restored.unwrap_or(Zxid::NONE), span.after, span.through] {
                    w.i64(zxid.0);
                }
            }
            Record::Hidden(path) => {
                w.0.push(1);
                w.text(path);
            }
            Record::End(status, text, code) => {
                w.0.push(2);
                w.i32((*status).into());
                w.text(text);
                if let Some(code) = code {
                    w.text(code);
                }
            }
        }
        let length = (out.len() - start - 4) as u32;
        out[start..][..4].copy_from_slice(&length.to_be_bytes());
    }

    /// `bytes`: a record without its length.
    pub fn decode(bytes: &[u8]) -> Result<Record, Malformed> {
        let r = &mut Reader::new(bytes);
        Ok(match r.take(1)? {
            [0] => Record::Znode(znode(r)?),
            [1] => Record::Hidden(r.string()?.into_owned()),
            [2] => Record::End(r.i32()? as u16, r.string()?.into_owned(), r.string().ok().map(String::from)),
            [3] => Record::Reversal(Reversal {
                fate: *FATES.get(usize::from(r.take(1)?[0])).ok_or(Malformed("an unknown fate"))?,
                has_lost_value: r.take(1)? == [1],
                has_lost_acl: r.take(1)? == [1],
                znode: znode(r)?,
                left: Versions { aversion: r.i32()?, czxid: Zxid(r.i64()?), mzxid: Zxid(r.i64()?) },
                restored: Some(Zxid(r.i64()?)).filter(|it| *it != Zxid::NONE),
                span: ZxidSpan { after: Zxid(r.i64()?), through: Zxid(r.i64()?) },
            }),
            _ => return Err(Malformed("a record of an unknown kind")),
        })
    }
}

fn put_znode(w: &mut Writer<'_>, Znode { path, value, acl, stat, stored_owner }: &Znode) {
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

fn znode(r: &mut Reader<'_>) -> Result<Znode, Malformed> {
    let (path, value) = (r.string()?.into_owned(), r.buffer()?.map(Bytes::copy_from_slice));
    let count = r.count()?.unwrap_or(0);
    let mut acl = Vec::with_capacity(count.min(16));
    for _ in 0..count {
        acl.push(Acl { perms: r.i32()?, id: Id::new(&r.string()?, &r.string()?) });
    }
    Ok(Znode { path, value, acl, stat: r.stat()?, stored_owner: r.i64()? })
}
