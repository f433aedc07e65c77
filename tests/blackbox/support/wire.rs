//! What a client says, as bytes, for tests that need a connection by hand.

// Every test file uses some of it.
#![allow(dead_code)]

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};

use ringkeeper_wire::base::open_acl;
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::framed;

pub(crate) fn frame(body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    framed(&mut bytes, body);
    bytes
}

/// Asks for a new session.
pub(crate) fn handshake() -> Vec<u8> {
    frame(|w| {
        w.i32(0); // protocol
        w.i64(0); // last zxid seen
        w.i32(120_000); // timeout
        w.i64(0); // session
        w.buffer(Some(&[0; 16])); // password
        w.bool(false); // read only
    })
}

pub(crate) fn request(xid: i32, op: OpCode, body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    frame(|w| {
        w.i32(xid);
        w.i32(op.code());
        body(w);
    })
}

/// Creates an empty znode that is open to all.
pub(crate) fn create(xid: i32, path: &str, flags: i32) -> Vec<u8> {
    request(xid, OpCode::Create, |w| {
        w.string(path);
        w.buffer(Some(b""));
        w.acl(&open_acl());
        w.i32(flags);
    })
}

/// A read of a path, without a watch.
pub(crate) fn read(xid: i32, op: OpCode, path: &str) -> Vec<u8> {
    request(xid, op, |w| {
        w.string(path);
        w.bool(false);
    })
}

/// The next reply, without its length.
pub(crate) fn reply(link: &mut impl Read) -> Vec<u8> {
    let mut length = [0; 4];
    link.read_exact(&mut length).unwrap();
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    link.read_exact(&mut body).unwrap();
    body
}

pub(crate) fn error_of(reply: &[u8]) -> i32 {
    i32::from_be_bytes(reply[12..16].try_into().unwrap())
}

/// A connection with a session of its own that sends and receives just what it is told to, when it is told to.
pub(crate) struct Raw(pub TcpStream);

impl Raw {
    pub(crate) fn connect(address: impl ToSocketAddrs) -> Raw {
        let mut raw = Raw(TcpStream::connect(address).unwrap());
        raw.0.set_nodelay(true).unwrap();
        raw.send(&handshake());
        raw.reply();
        raw
    }

    pub(crate) fn send(&mut self, frames: &[u8]) {
        self.0.write_all(frames).unwrap();
    }

    pub(crate) fn reply(&mut self) -> Vec<u8> {
        reply(&mut self.0)
    }
}
