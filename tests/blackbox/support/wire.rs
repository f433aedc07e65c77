//! What a client says, as bytes, for tests that need a connection by hand.

// Every test file uses some of it.
#![allow(dead_code)]

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};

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

/// A read of a path, without a watch.
pub(crate) fn read(xid: i32, op: OpCode, path: &str) -> Vec<u8> {
    frame(|w| {
        w.i32(xid);
        w.i32(op.code());
        w.string(path);
        w.bool(false);
    })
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

    /// The next reply, without its length.
    pub(crate) fn reply(&mut self) -> Vec<u8> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).unwrap();
        let mut body = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut body).unwrap();
        body
    }
}
