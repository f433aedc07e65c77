//! Requests beyond ZooKeeper's, for the streams of `connections.rs`.

use super::generator::Generator;
use super::wire;
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{framed, multi_end, multi_header};

const WRITES: [i32; 8] = [501, 502, 503, 504, 505, 1, 2, 5];
const READS: [i32; 9] = [500, 506, 507, 508, 700, 3, 4, 8, 12];

fn record(code: i32, rng: &mut Generator, w: &mut Writer<'_>) {
    if let Some(op) = OpCode::from_i32(if code == 502 { 1 } else { code }) {
        return w.0.extend(wire::record(op, rng));
    }
    let number = |rng: &mut Generator| if rng.one_in(2) { rng.pick(&[-1, 0, 1, 5]) } else { rng.number() as i32 };
    let flags = |rng: &mut Generator, count| (0..count).map(|_| rng.pick(&[0, 0, 0, 1, 1, 2, 3])).collect::<Vec<u8>>();
    if code == 508 {
        w.i32(if rng.one_in(8) { number(rng) } else { 1 });
    }
    w.string(if rng.one_in(8) { rng.pick(&["/keeper", "/keeper/feature_flags"]) } else { rng.path() });
    match code {
        500 => w.0.extend(flags(rng, 2)),
        506 => w.0.extend(flags(rng, 4)),
        504 => (0..18).for_each(|_| w.i32(if rng.one_in(20) { 0 } else { -1 })),
        508 => {
            w.0.extend(flags(rng, 5));
            w.i32(number(rng));
            w.0.extend(flags(rng, 1));
        }
        700 => {
            w.string(rng.pick(&["", "a", "zz"]));
            w.i32(number(rng));
            w.0.extend(flags(rng, 2));
        }
        _ => w.i32(number(rng)),
    }
}

/// A framed request: one alone, or several in a multi or a multiRead.
pub(crate) fn request(rng: &mut Generator) -> Vec<u8> {
    let (multi, codes) = if rng.one_in(2) { (OpCode::Multi, &WRITES[..]) } else { (OpCode::MultiRead, &READS[..]) };
    let mut bytes = Vec::new();
    framed(&mut bytes, |w| {
        w.i32(rng.below(1000) as i32);
        if rng.one_in(2) {
            let code = rng.pick(&codes[..5]);
            w.i32(code);
            return record(code, rng, w);
        }
        w.i32(multi.code());
        for _ in 0..rng.below(5) {
            let code = if rng.one_in(30) { rng.pick(&READS) } else { rng.pick(codes) };
            multi_header(w, code, -1);
            record(code, rng, w);
        }
        multi_end(w);
    });
    bytes
}

/// Turns a framed handshake into ClickHouse's for 64-bit xids.
pub(crate) fn widen_handshake(frame: &mut Vec<u8>, rng: &mut Generator) {
    frame[7] = if rng.one_in(20) { 12 } else { 11 };
    frame.insert(8, rng.one_in(20).into());
}

/// Gives a framed request an xid of 64 bits.
pub(crate) fn widen(frame: &mut Vec<u8>, rng: &mut Generator) {
    let high = if rng.one_in(2) { 0 } else { rng.number() as i32 };
    let length = frame.len() as i32;
    frame.splice(..4, [length.to_be_bytes(), high.to_be_bytes()].concat());
}
