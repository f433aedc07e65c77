//! Formats a transaction or a znode as one line of text or JSON, for `ringkeeper inspect`.

use std::fmt;

use base64::Engine;
pub(crate) use ringkeeper_history::moment::utc;
use ringkeeper_state::tree::Node;
use ringkeeper_wire::base::{Acl, ErrorCode};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::txn::{CreateKind, DIGEST_VERSION, Entry, Txn};
use serde::{Deserialize, Serialize};

/// A number of 64 bits, written as `0x1f`. In JSON it is a string, because many readers round numbers above 53 bits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Hex(pub i64);

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl From<Hex> for String {
    fn from(number: Hex) -> String {
        number.to_string()
    }
}

impl TryFrom<String> for Hex {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Hex, Self::Error> {
        u64::from_str_radix(text.trim_start_matches("0x"), 16).map(|number| Hex(number as i64))
    }
}

/// The data and the ACL of a znode. They may hold secrets, so they are shown only on request.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Values {
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<String>,
    /// Replaces `data` if the value is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    acl: Vec<String>,
}

impl Values {
    fn of(bytes: Option<&[u8]>, acl: &[Acl], are_shown: bool) -> Values {
        if !are_shown {
            return Values::default();
        }
        let data = bytes.and_then(|bytes| str::from_utf8(bytes).ok()).map(str::to_owned);
        let binary = bytes.filter(|_| data.is_none());
        let data_base64 = binary.map(|bytes| base64::engine::general_purpose::STANDARD.encode(bytes));
        Values { data, data_base64, acl: acl.iter().map(Acl::to_string).collect() }
    }
}

impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.acl.iter().try_for_each(|acl| write!(f, " {}", acl.escape_debug()))?;
        self.data.iter().try_for_each(|data| write!(f, " {data:?}"))?;
        self.data_base64.iter().try_for_each(|data| write!(f, " base64:{data}"))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Transaction {
    pub zxid: Hex,
    pub time: String,
    session: Hex,
    cxid: i32,
    /// The tree's digest after the transaction.
    pub digest: Option<Hex>,
    #[serde(flatten)]
    operation: Operation,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Operation {
    op: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    #[serde(flatten)]
    values: Values,
    /// The operations inside a multi.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ops: Vec<Operation>,
}

impl Transaction {
    pub(crate) fn of(Entry { header, txn, digest }: &Entry<'_>, with_values: bool) -> Transaction {
        Transaction {
            zxid: Hex(header.zxid.0),
            time: utc(header.time),
            session: Hex(header.session.0),
            cxid: header.cxid.0,
            digest: digest.filter(|digest| digest.version == DIGEST_VERSION).map(|digest| Hex(digest.tree)),
            operation: Operation::of(txn, with_values),
        }
    }
}

impl Operation {
    fn of(txn: &Txn<'_>, with_values: bool) -> Operation {
        let (path, data, acl): (_, _, &[Acl]) = match txn {
            Txn::Create { path, data, acl, .. } => (Some(path), data.as_deref(), acl),
            Txn::SetData { path, data, .. } | Txn::Reconfig { path, data, .. } => (Some(path), data.as_deref(), &[]),
            Txn::SetAcl { path, acl, .. } => (Some(path), None, acl),
            Txn::Delete { path, .. } | Txn::Check { path, .. } => (Some(path), None, &[]),
            _ => (None, None, &[]),
        };
        let detail = match txn {
            Txn::Create { kind: CreateKind::Plain { ephemeral: true, .. }, .. } => Some("ephemeral".to_owned()),
            Txn::Create { kind: CreateKind::Ttl { ttl_ms }, .. } => Some(format!("ttl {ttl_ms} ms")),
            Txn::SetData { version, .. } | Txn::SetAcl { version, .. } | Txn::Check { version, .. } => {
                Some(format!("version {version}"))
            }
            Txn::CreateSession { timeout_ms } => Some(format!("timeout {timeout_ms} ms")),
            Txn::CloseSession { ephemerals: Some(paths) } => Some(format!("{} ephemerals", paths.len())),
            Txn::Error { code } => Some(ErrorCode::from_code(*code).map_or(code.to_string(), |it| format!("{it:?}"))),
            _ => None,
        };
        let ops = if let Txn::Multi(ops) = txn { &ops[..] } else { &[] };
        Operation {
            op: OpCode::from_i32(txn.type_code()).expect("each transaction has its operation").to_string(),
            path: path.map(|path| path.to_string()),
            bytes: data.map(<[u8]>::len),
            detail,
            values: Values::of(data, acl, with_values),
            ops: ops.iter().map(|op| Operation::of(op, with_values)).collect(),
        }
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} session {} {}", self.zxid, self.time, self.session, self.operation)
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.op)?;
        self.path.iter().try_for_each(|path| write!(f, " {}", path.escape_debug()))?;
        self.bytes.iter().try_for_each(|bytes| write!(f, " {bytes} bytes"))?;
        self.detail.iter().try_for_each(|detail| write!(f, " ({detail})"))?;
        self.ops.iter().try_for_each(|op| write!(f, " [{op}]"))?;
        self.values.fmt(f)
    }
}

#[derive(Serialize)]
pub(crate) struct Znode<'a> {
    path: &'a str,
    bytes: i32,
    children: i32,
    czxid: Hex,
    mzxid: Hex,
    pzxid: Hex,
    ctime: String,
    mtime: String,
    version: i32,
    cversion: i32,
    aversion: i32,
    ephemeral_owner: Hex,
    #[serde(flatten)]
    values: Values,
}

impl<'a> Znode<'a> {
    pub(crate) fn of(path: &'a str, node: &Node<'_>, with_values: bool) -> Znode<'a> {
        let stat = node.stat();
        Znode {
            path,
            bytes: stat.data_length,
            children: stat.num_children,
            czxid: Hex(stat.czxid.0),
            mzxid: Hex(stat.mzxid.0),
            pzxid: Hex(stat.pzxid.0),
            ctime: utc(stat.ctime),
            mtime: utc(stat.mtime),
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            ephemeral_owner: Hex(stat.ephemeral_owner.0),
            values: Values::of(node.data(), node.acl(), with_values),
        }
    }
}

impl fmt::Display for Znode<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Znode { path, bytes, children, version, mzxid, mtime, .. } = self;
        write!(f, "{} {bytes} bytes, {children} children, version {version} of {mzxid} {mtime}", path.escape_debug())?;
        if self.ephemeral_owner.0 != 0 {
            write!(f, ", ephemeral of {}", self.ephemeral_owner)?;
        }
        self.values.fmt(f)
    }
}
