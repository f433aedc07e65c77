//! Serde adapters (`#[serde(with)]`) for the protocol's types in the JSON answers of history queries.
//!
//! Zxids and session ids are hexadecimal strings, because JavaScript's numbers have only 53 bits.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The number in `0x1f`.
pub fn parse_hex(text: &str) -> Option<i64> {
    let digits = text.strip_prefix("0x").filter(|digits| !digits.starts_with('+'))?;
    u64::from_str_radix(digits, 16).ok().map(|number| number as i64)
}

pub mod hex {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(number: &i64, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{number:#x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
        parse_hex(&String::deserialize(from)?).ok_or_else(|| D::Error::custom("expected a number like 0x1f"))
    }
}

pub mod zxid {
    use ringkeeper_wire::base::Zxid;

    use super::*;

    pub(crate) fn serialize<S: Serializer>(zxid: &Zxid, to: S) -> Result<S::Ok, S::Error> {
        hex::serialize(&zxid.0, to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Zxid, D::Error> {
        hex::deserialize(from).map(Zxid)
    }
}

pub(crate) mod some_zxid {
    use ringkeeper_wire::base::Zxid;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Form(#[serde(with = "zxid")] Zxid);

    pub(crate) fn serialize<S: Serializer>(zxid: &Option<Zxid>, to: S) -> Result<S::Ok, S::Error> {
        zxid.map(Form).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Zxid>, D::Error> {
        Ok(Option::<Form>::deserialize(from)?.map(|form| form.0))
    }
}

pub mod session {
    use ringkeeper_wire::base::SessionId;

    use super::*;

    pub(crate) fn serialize<S: Serializer>(session: &SessionId, to: S) -> Result<S::Ok, S::Error> {
        hex::serialize(&session.0, to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SessionId, D::Error> {
        hex::deserialize(from).map(SessionId)
    }
}

pub mod time {
    use ringkeeper_wire::base::WallMs;

    use super::*;

    pub(crate) fn serialize<S: Serializer>(time: &WallMs, to: S) -> Result<S::Ok, S::Error> {
        time.0.serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<WallMs, D::Error> {
        i64::deserialize(from).map(WallMs)
    }
}

pub mod point {
    use ringkeeper_wire::base::{WallMs, Zxid};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Point {
        #[serde(with = "zxid")]
        zxid: Zxid,
        time: i64,
    }

    pub(crate) fn serialize<S: Serializer>(point: &Option<(Zxid, WallMs)>, to: S) -> Result<S::Ok, S::Error> {
        point.map(|(zxid, time)| Point { zxid, time: time.0 }).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<(Zxid, WallMs)>, D::Error> {
        Ok(Option::<Point>::deserialize(from)?.map(|point| (point.zxid, WallMs(point.time))))
    }
}

pub mod value {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use bytes::Bytes;

    use super::*;

    pub(crate) fn serialize<S: Serializer>(value: &Option<Bytes>, to: S) -> Result<S::Ok, S::Error> {
        value.as_ref().map(|value| BASE64_STANDARD.encode(value)).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Bytes>, D::Error> {
        let decode = |text: String| BASE64_STANDARD.decode(text).map(Bytes::from).map_err(D::Error::custom);
        Option::<String>::deserialize(from)?.map(decode).transpose()
    }
}

pub mod acl {
    use ringkeeper_wire::base::{Acl, Id};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Entry {
        scheme: String,
        id: String,
        perms: i32,
    }

    pub(crate) fn serialize<S: Serializer>(list: &[Acl], to: S) -> Result<S::Ok, S::Error> {
        let entry =
            |acl: &Acl| Entry { scheme: acl.id.scheme.to_string(), id: acl.id.id.to_string(), perms: acl.perms };
        to.collect_seq(list.iter().map(entry))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Acl>, D::Error> {
        let entries = Vec::<Entry>::deserialize(from)?;
        Ok(entries.iter().map(|entry| Acl { perms: entry.perms, id: Id::new(&entry.scheme, &entry.id) }).collect())
    }
}

pub mod stat {
    use ringkeeper_wire::base::{SessionId, Stat, WallMs, Zxid};

    use super::*;

    /// The field names match those of `/api/node`.
    #[derive(Serialize, Deserialize)]
    #[serde(remote = "Stat")]
    struct Form {
        #[serde(with = "zxid")]
        czxid: Zxid,
        #[serde(with = "zxid")]
        mzxid: Zxid,
        #[serde(with = "zxid")]
        pzxid: Zxid,
        #[serde(with = "super::time")]
        ctime: WallMs,
        #[serde(with = "super::time")]
        mtime: WallMs,
        version: i32,
        cversion: i32,
        aversion: i32,
        #[serde(rename = "owner", with = "owner")]
        ephemeral_owner: SessionId,
        data_length: i32,
        #[serde(rename = "children")]
        num_children: i32,
    }

    pub(crate) fn serialize<S: Serializer>(stat: &Stat, to: S) -> Result<S::Ok, S::Error> {
        Form::serialize(stat, to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Stat, D::Error> {
        Form::deserialize(from)
    }
}

/// Null unless the znode is ephemeral.
mod owner {
    use ringkeeper_wire::base::SessionId;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Owner(#[serde(with = "session")] SessionId);

    pub(super) fn serialize<S: Serializer>(owner: &SessionId, to: S) -> Result<S::Ok, S::Error> {
        (*owner != SessionId::NONE).then_some(Owner(*owner)).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SessionId, D::Error> {
        Ok(Option::<Owner>::deserialize(from)?.map_or(SessionId::NONE, |owner| owner.0))
    }
}
