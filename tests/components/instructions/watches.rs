//! A thousand watchers: an event for all of them, and a write that concerns none.

use ringkeeper_wire::base::ConnId;
use ringkeeper_wire::codec::opcode::OpCode;

use super::meter;
use super::rig::{DATA, Rig, path, set_data};
use super::wire;

const WATCHERS: usize = 1000;

pub(crate) fn count() {
    let mut rig = Rig::new();
    let watchers: Vec<_> = (0..WATCHERS).map(|_| rig.connect()).collect();
    count_events(&mut rig, &watchers);
    count_unwatched_write(&mut rig, &watchers);
}

fn read_and_watch(op: OpCode, path: &str) -> Vec<u8> {
    wire::frame(|w| {
        w.i32(1);
        w.i32(op.code());
        w.string(path);
        w.bool(true);
    })
}

/// Commits a `setData`, and returns the work of the shard for it. That work returns the bytes that are sent.
fn commit<'a>(rig: &'a mut Rig, path: &str) -> impl FnMut() -> usize + use<'a> {
    rig.ask(rig.conns[0], &set_data(2, path, &DATA));
    rig.order();
    rig.land();
    || {
        let (here, _) = rig.mail();
        for mail in here {
            rig.shard.on_mail(mail, rig.now, &mut rig.shard_says);
        }
        rig.send()
    }
}

fn count_events(rig: &mut Rig, watchers: &[ConnId]) {
    let watch = read_and_watch(OpCode::GetData, &path(0));
    // A second round, when buffers have their size.
    for round in 0..2 {
        for conn in watchers {
            rig.ask(*conn, &watch);
        }
        rig.send();
        let mut absorb = commit(rig, &path(0));
        let mut tell = || assert!(absorb() > WATCHERS * 20);
        if round == 0 { tell() } else { meter::count("watch event, each of 1000 watchers", WATCHERS, tell) }
    }
}

/// A recursive watch anywhere makes each change look at its ancestors.
fn count_unwatched_write(rig: &mut Rig, watchers: &[ConnId]) {
    let recursive = wire::frame(|w| {
        w.i32(1);
        w.i32(OpCode::AddWatch.code());
        w.string("/elsewhere");
        w.i32(1);
    });
    rig.ask(watchers[0], &recursive);
    for conn in watchers {
        rig.ask(*conn, &read_and_watch(OpCode::GetChildren, "/services"));
    }
    rig.send();
    for _ in 0..8 {
        let mut absorb = commit(rig, &path(1));
        meter::count("setData below 1000 child watchers, on the shard", 1, || assert!(absorb() < 100));
    }
}
