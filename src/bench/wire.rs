//! The load generator's own jute encoding: just enough to write requests and read reply headers.
//!
//! It deliberately shares no code with the server's codec. With shared code, an encoding bug would affect both sides
//! and go unnoticed.

/// Operation codes of the requests the generator sends (ZK: ZooDefs.OpCode).
pub mod op {
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub(crate) const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub(crate) const GET_CHILDREN: i32 = 8;
    pub(crate) const PING: i32 = 11;
    pub(crate) const GET_CHILDREN2: i32 = 12;
    pub(crate) const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub(crate) const MULTI_READ: i32 = 22;
    pub(crate) const CLOSE_SESSION: i32 = -11;
}

/// The xid of a watch event (ZK: ClientCnxn.NOTIFICATION_XID).
pub(crate) const XID_EVENT: i32 = -1;
/// The xid of a ping and of its answer (ZK: ClientCnxn.PING_XID).
pub(crate) const XID_PING: i32 = -2;
/// `NodeDataChanged` in a watch event (ZK: Watcher.Event.EventType).
pub(crate) const EVENT_DATA_CHANGED: i32 = 3;

pub(crate) const NO_NODE: i32 = -101;
pub(crate) const NOT_EMPTY: i32 = -111;

/// Bytes of the length that precedes each frame.
pub(crate) const LENGTH_BYTES: usize = 4;
/// Bytes of a reply header: xid, zxid, err.
pub const HEADER_BYTES: usize = 16;
/// Where the xid lies in a frame, after its length.
pub const XID_AT: usize = 4;
/// The offset of the error code in a reply header.
pub(crate) const REPLY_ERROR_AT: usize = 12;
/// A frame longer than this is not a reply but a broken stream.
pub(crate) const FRAME_BYTES_MAX: usize = 256 << 20;

/// Builds one frame at the end of a buffer and fills in its length when it is finished.
pub(crate) struct FrameWriter<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
}

impl<'a> FrameWriter<'a> {
    /// Starts an empty frame, with a placeholder for its length.
    pub(crate) fn bare(out: &'a mut Vec<u8>) -> Self {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        FrameWriter { out, start }
    }

    /// Starts a request frame with its header (xid, type).
    pub(crate) fn request(out: &'a mut Vec<u8>, xid: i32, op: i32) -> Self {
        FrameWriter::bare(out).int(xid).int(op)
    }

    pub(crate) fn int(self, value: i32) -> Self {
        self.out.extend_from_slice(&value.to_be_bytes());
        self
    }

    pub(crate) fn long(self, value: i64) -> Self {
        self.out.extend_from_slice(&value.to_be_bytes());
        self
    }

    pub(crate) fn flag(self, value: bool) -> Self {
        self.out.push(value.into());
        self
    }

    /// A jute buffer or string: length, bytes.
    pub(crate) fn buffer(mut self, value: &[u8]) -> Self {
        self = self.int(i32::try_from(value.len()).expect("values are far below 2 GiB"));
        self.out.extend_from_slice(value);
        self
    }

    /// The ACL list `world:anyone` with all permissions.
    pub(crate) fn open_acl(self) -> Self {
        self.int(1).int(0x1f).buffer(b"world").buffer(b"anyone")
    }

    /// The record of a create, for an ephemeral without data.
    pub(crate) fn ephemeral(self, path: &str, is_sequential: bool) -> Self {
        // The create modes ephemeral sequential and ephemeral.
        self.buffer(path.as_bytes()).buffer(b"").open_acl().int(if is_sequential { 3 } else { 1 })
    }

    /// Appends one operation of a multi: its header (ZK: MultiHeader), then its request record.
    pub(crate) fn part(self, ask: &Ask<'_>) -> Self {
        ask.write(self.int(ask.op()).flag(false).int(-1))
    }

    /// The header behind the last operation of a multi.
    pub(crate) fn end_of_parts(self) -> Self {
        self.int(-1).flag(true).int(-1)
    }

    pub(crate) fn finish(self) {
        let length = i32::try_from(self.out.len() - self.start - 4).expect("frames are far below 2 GiB");
        self.out[self.start..self.start + 4].copy_from_slice(&length.to_be_bytes());
    }
}

/// `ConnectRequest` for a new session (ZK: ConnectRequest in zookeeper.jute, with `readOnly`).
pub fn connect_request(out: &mut Vec<u8>, timeout_ms: i32) {
    resume_request(out, timeout_ms, 0, &[0; 16]);
}

/// `ConnectRequest` for the session with this id.
pub(crate) fn resume_request(out: &mut Vec<u8>, timeout_ms: i32, id: i64, password: &[u8]) {
    // Protocol version, last zxid seen, timeout, session id, password, read-only flag.
    FrameWriter::bare(out).int(0).long(0).int(timeout_ms).long(id).buffer(password).flag(false).finish();
}

/// An operation on a znode, alone or as a part of a multi.
pub(crate) enum Ask<'a> {
    Create {
        path: &'a [u8],
        data: &'a [u8],
    },
    Delete {
        path: &'a [u8],
    },
    SetData {
        path: &'a [u8],
        data: &'a [u8],
    },
    Check {
        path: &'a [u8],
    },
    /// exists, getData, getChildren or getChildren2, which share one encoding. Inside a multi, `watch` has no effect.
    Read {
        op: i32,
        path: &'a [u8],
        watch: bool,
    },
}

impl Ask<'_> {
    pub(crate) fn op(&self) -> i32 {
        match self {
            Ask::Create { .. } => op::CREATE,
            Ask::Delete { .. } => op::DELETE,
            Ask::SetData { .. } => op::SET_DATA,
            Ask::Check { .. } => op::CHECK,
            Ask::Read { op, .. } => *op,
        }
    }

    /// The operation's record; every version is "any".
    fn write<'w>(&self, frame: FrameWriter<'w>) -> FrameWriter<'w> {
        match *self {
            Ask::Create { path, data } => frame.buffer(path).buffer(data).open_acl().int(0),
            Ask::Delete { path } | Ask::Check { path } => frame.buffer(path).int(-1),
            Ask::SetData { path, data } => frame.buffer(path).buffer(data).int(-1),
            Ask::Read { path, watch, .. } => frame.buffer(path).flag(watch),
        }
    }

    /// The operation as a request of its own.
    pub(crate) fn request(&self, out: &mut Vec<u8>, xid: i32) {
        self.write(FrameWriter::request(out, xid, self.op())).finish();
    }
}

pub fn create(out: &mut Vec<u8>, xid: i32, path: &str, data: &[u8]) {
    Ask::Create { path: path.as_bytes(), data }.request(out, xid);
}

pub(crate) fn delete(out: &mut Vec<u8>, xid: i32, path: &str) {
    Ask::Delete { path: path.as_bytes() }.request(out, xid);
}

pub fn set_data(out: &mut Vec<u8>, xid: i32, path: &str, data: &[u8]) {
    Ask::SetData { path: path.as_bytes(), data }.request(out, xid);
}

/// A read of `path` by `op`: exists, getData, getChildren, getChildren2.
pub fn read(out: &mut Vec<u8>, xid: i32, op: i32, path: &str, watch: bool) {
    Ask::Read { op, path: path.as_bytes(), watch }.request(out, xid);
}

/// A request that is only a header: ping, closeSession.
pub(crate) fn header_only(out: &mut Vec<u8>, xid: i32, op: i32) {
    FrameWriter::request(out, xid, op).finish();
}

/// One setData on `set`, guarded by a check of `check`, as one multi.
pub(crate) fn multi(out: &mut Vec<u8>, xid: i32, check: &str, set: &str, data: &[u8]) {
    FrameWriter::request(out, xid, op::MULTI)
        .part(&Ask::Check { path: check.as_bytes() })
        .part(&Ask::SetData { path: set.as_bytes(), data })
        .end_of_parts()
        .finish();
}

/// The big-endian int at `at`; the caller has checked the length.
#[inline]
pub fn int_at(bytes: &[u8], at: usize) -> i32 {
    i32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

/// The length of a reply or a watch event. It covers at least the header.
#[inline]
pub(crate) fn frame_length(bytes: [u8; LENGTH_BYTES]) -> Result<usize, String> {
    match u32::from_be_bytes(bytes) as usize {
        length @ HEADER_BYTES..=FRAME_BYTES_MAX => Ok(length),
        length => Err(format!("the server sent a frame with the invalid length {}", length as i32)),
    }
}

/// Takes the first reply or watch event from `bytes`, if it is complete. Returns it without its length.
#[inline]
pub(crate) fn take_frame<'a>(bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, String> {
    let Some((length, rest)) = bytes.split_first_chunk() else { return Ok(None) };
    let Some((frame, rest)) = rest.split_at_checked(frame_length(*length)?) else { return Ok(None) };
    *bytes = rest;
    Ok(Some(frame))
}

/// The error of a failed multi, or `None` if the multi succeeded.
///
/// A failed multi has error 0 in its header, and an error result (type -1) for each operation (ZK: MultiResponse). The
/// operations that did not cause the failure have 0 or `RuntimeInconsistency` (-2).
pub(crate) fn multi_error(body: &[u8]) -> Option<i32> {
    let mut at = 0;
    // The fallback result, in case the multi has failed but no operation names the cause.
    let mut fallback_error = None;
    // Each result has a 9-byte header. An error result has 4 more bytes.
    while body.len() >= at + 9 {
        let (kind, done, err) = (int_at(body, at), body[at + 4] != 0, int_at(body, at + 5));
        if done || kind != -1 {
            break;
        }
        if err != 0 && err != -2 {
            return Some(err);
        }
        fallback_error = Some(-2);
        at += 9 + 4;
    }
    // A body without any header counts as MarshallingError.
    if body.len() < 9 { Some(-5) } else { fallback_error }
}

/// ZooKeeper's name of an error code, for reports (ZK: KeeperException.Code).
pub fn error_name(code: i32) -> &'static str {
    match code {
        -1 => "SystemError",
        -2 => "RuntimeInconsistency",
        -4 => "ConnectionLoss",
        -5 => "MarshallingError",
        -6 => "Unimplemented",
        -7 => "OperationTimeout",
        -8 => "BadArguments",
        -101 => "NoNode",
        -102 => "NoAuth",
        -103 => "BadVersion",
        -108 => "NoChildrenForEphemerals",
        -110 => "NodeExists",
        -111 => "NotEmpty",
        -112 => "SessionExpired",
        -118 => "SessionMoved",
        -119 => "NotReadOnly",
        -125 => "QuotaExceeded",
        -127 => "ThrottledOp",
        _ => "unnamed",
    }
}

/// Fails with the name of the error code, unless that is 0.
pub(crate) fn success(code: i32) -> Result<(), String> {
    if code == 0 { Ok(()) } else { Err(error_name(code).into()) }
}

/// The jute strings that follow each other in `bytes`.
pub(crate) fn strings(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let string;
        (string, bytes) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some(string)
    })
}
