//! `--measure watchers` times the notification of many watchers. `--measure watches` measures the memory per watch.

use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};
use serde_json::{Value, json};

use super::abandoned::Servers;
use super::measure::{create_all, create_root, open_sessions, require_server_pids, stable_memory};
use super::session::{self, Opened, Session};
use super::{Run, endpoint, plan, report, wire};

/// Time from sending a setData until the last of `--connections` watchers has its event; the median of
/// `--rounds` rounds. Each round's watches are set anew and acknowledged before the clock starts.
pub(crate) fn watchers(args: &Run) -> Result<(), String> {
    let servers = endpoint::resolve(args)?;
    let root = args.root();
    let mut writer = Session::open(&servers, 30_000)?;
    create_all(&mut writer, 1, |_| root.clone(), &plan::value(args.value_bytes))?;
    let result = watch_rounds(args, &servers, &root, &mut writer);
    writer.delete_tree(&root, |_| {})?;
    writer.close()?;
    let mut micros = result?;
    micros.sort_by(f64::total_cmp);
    report::print_measure(
        args,
        json!({
            "measure": "watchers",
            "watchers": args.connections(),
            "rounds": micros.len(),
            "median_us": micros[micros.len() / 2],
            "min_us": micros[0],
            "max_us": micros[micros.len() - 1],
        }),
    );
    Ok(())
}

/// Runs the rounds, and returns the duration of each in microseconds.
fn watch_rounds(args: &Run, servers: &Servers, root: &str, writer: &mut Session) -> Result<Vec<f64>, String> {
    let mut poll = Poll::new().map_err(|e| format!("epoll: {e}"))?;
    let mut events = Events::with_capacity(1024);
    let mut watchers = Vec::with_capacity(args.connections());
    for (number, mut session) in open_sessions(args, servers)?.into_iter().enumerate() {
        session.stream.register(poll.registry(), Token(number)).map_err(|e| e.to_string())?;
        watchers.push(Watcher { session, bytes: Vec::new() });
    }
    let mut expected_event = Vec::new();
    // The fields are: xid, zxid, error, event type, state (3 is SyncConnected) and path.
    wire::FrameWriter::bare(&mut expected_event)
        .int(wire::XID_EVENT)
        .long(-1)
        .int(0)
        .int(wire::EVENT_DATA_CHANGED)
        .int(3)
        .buffer(root.as_bytes())
        .finish();
    let mut round_micros = Vec::with_capacity(args.rounds);
    let mut reported_at = Instant::now();
    for round in (0..args.rounds).take_while(|round| *round == 0 || !crate::interrupt::is_requested()) {
        let xid = round as i32 + 1;
        let mut watch = Vec::new();
        wire::read(&mut watch, xid, wire::op::GET_DATA, root, true);
        for watcher in &mut watchers {
            use std::io::Write;
            watcher.session.stream.write_all(&watch).map_err(|e| format!("lost a watcher's connection: {e}"))?;
        }
        await_one_frame_each(&mut poll, &mut events, &mut watchers, |frame| {
            // (xid, error code) of the reply.
            match (wire::int_at(frame, 0), wire::int_at(frame, wire::REPLY_ERROR_AT)) {
                (got, 0) if got == xid => Ok(()),
                (got, err) => Err(format!("a watch was answered with xid {got}, {}", wire::error_name(err))),
            }
        })?;
        let data = plan::value(args.value_bytes);
        let start = Instant::now();
        let set = writer.send(|xid, out| wire::set_data(out, xid, root, &data))?;
        await_one_frame_each(&mut poll, &mut events, &mut watchers, |frame| {
            // Ignore the event's zxid: ZooKeeper 3.9 sends a real zxid, and older versions send -1.
            let expected = &expected_event[4..];
            let same = frame.len() == expected.len() && frame[..4] == expected[..4] && frame[12..] == expected[12..];
            if same {
                Ok(())
            } else {
                Err("a watcher received something other than the expected NodeDataChanged event".into())
            }
        })?;
        round_micros.push(start.elapsed().as_secs_f64() * 1e6);
        writer.finish(set)?;
        if reported_at.elapsed() >= Duration::from_secs(2) {
            reported_at = Instant::now();
            args.progress(&format!("round {} of {}", round + 1, args.rounds));
        }
    }
    session::close_all(watchers.into_iter().map(|watcher| watcher.session).collect())?;
    Ok(round_micros)
}

struct Watcher {
    session: Opened,
    bytes: Vec<u8>,
}

/// Waits until every watcher has received exactly one frame that `check` accepts.
fn await_one_frame_each(
    poll: &mut Poll,
    events: &mut Events,
    watchers: &mut [Watcher],
    check: impl Fn(&[u8]) -> Result<(), String>,
) -> Result<(), String> {
    use std::io::Read;
    let (mut missing, start) = (watchers.len(), Instant::now());
    let mut has_received = vec![false; watchers.len()];
    let mut inbuf = vec![0; 16 << 10];
    while missing > 0 {
        if start.elapsed() > Duration::from_secs(30) {
            return Err(format!("{missing} of {} watchers received nothing for 30 s", watchers.len()));
        }
        match poll.poll(events, Some(Duration::from_millis(100))) {
            Err(e) if e.kind() != std::io::ErrorKind::Interrupted => return Err(format!("epoll: {e}")),
            _ => {}
        }
        for event in events.iter() {
            let number = event.token().0;
            let watcher = &mut watchers[number];
            loop {
                match watcher.session.stream.read(&mut inbuf) {
                    Ok(0) => return Err("the server closed a watcher's connection".into()),
                    Ok(count) => {
                        watcher.bytes.extend_from_slice(&inbuf[..count]);
                        // A short read has emptied the socket.
                        if count < inbuf.len() {
                            break;
                        }
                    }
                    Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => break,
                    Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
                    Err(e) => return Err(format!("lost a watcher's connection: {e}")),
                }
            }
            while let Some(frame) = session::frame_at(&watcher.bytes, 0)? {
                let used = 4 + frame.len();
                if frame.len() < wire::HEADER_BYTES {
                    return Err(format!("the server sent a truncated reply of {} bytes", frame.len()));
                }
                // `open_sessions` pings the early sessions while it opens the rest. Skip the replies to those pings.
                if wire::int_at(frame, 0) == wire::XID_PING {
                    watcher.bytes.drain(..used);
                    continue;
                }
                check(frame)?;
                if std::mem::replace(&mut has_received[number], true) {
                    return Err("a watcher received the same reply or event twice".into());
                }
                missing -= 1;
                watcher.bytes.drain(..used);
            }
        }
    }
    Ok(())
}

/// Measures the server's memory for `--count` data watches. Every session watches the same znodes.
pub(crate) fn watches(args: &Run) -> Result<(), String> {
    let pids = require_server_pids(args)?;
    let servers = endpoint::resolve(args)?;
    let root = args.root();
    let mut writer = create_root(args, &root)?;
    let result = set_watches(args, pids, &servers, &root, &mut writer);
    if result.is_err() {
        // The session may still be owed replies.
        writer = Session::open(&servers, 30_000)?;
    }
    writer.delete_tree(&root, |_| {})?;
    writer.close()?;
    report::print_measure(args, result?);
    Ok(())
}

fn set_watches(args: &Run, pids: &[u32], servers: &Servers, root: &str, writer: &mut Session) -> Result<Value, String> {
    let znodes = args.count.div_ceil(args.connections() as u64);
    create_all(writer, znodes, |number| plan::target_path(root, number as usize), &plan::value(args.value_bytes))?;
    let mut sessions: Vec<Session> = open_sessions(args, servers)?.into_iter().map(Session::from_opened).collect();
    let rss_before = stable_memory(pids)?;
    let start = Instant::now();
    for session in &mut sessions {
        session.pipeline(
            znodes,
            |number, xid, out| {
                wire::read(out, xid, wire::op::EXISTS, &plan::target_path(root, number as usize), true);
            },
            |_, err, _| if err == 0 { Ok(()) } else { Err(format!("exists: {}", wire::error_name(err))) },
        )?;
    }
    let took = start.elapsed();
    let rss_after = stable_memory(pids)?;
    session::close_all(sessions.into_iter().map(|session| session.opened).collect())?;
    let watches = znodes * args.connections() as u64;
    Ok(json!({
        "measure": "watches",
        "watches": watches,
        "sessions": args.connections(),
        "znodes": znodes,
        "seconds_to_set": took.as_secs_f64(),
        "server_rss_before": rss_before,
        "server_rss_after": rss_after,
        "bytes_per_watch": (rss_after as f64 - rss_before as f64) / watches as f64,
    }))
}
