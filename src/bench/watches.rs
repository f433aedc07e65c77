//! `--measure watchers` times the notification of many watchers. `--measure watches` measures the memory per watch.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::abandoned::Servers;
use super::clients::{ClientLoop, Clients, Load, SLEEP_MAX};
use super::conn::{Frames, Message};
use super::measure::{create_all, create_root, open_sessions, require_server_pids, stable_memory};
use super::session::{self, Session};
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
    let mut client_loop = ClientLoop::new(open_sessions(args, servers)?, expected_event.len())?;
    let data = plan::value(args.value_bytes);
    let mut round_micros = Vec::with_capacity(args.rounds);
    let mut progress = args.occasional_progress();
    for round in (0..args.rounds).take_while(|round| *round == 0 || !crate::interrupt::is_requested()) {
        let clients = &mut client_loop.clients;
        (0..clients.count()).for_each(|client| clients.read(client, wire::op::GET_DATA, root, true));
        let mut replies = OneEach::new(clients, None);
        client_loop.run(&mut replies)?;
        let mut events = OneEach::new(&mut client_loop.clients, Some(&expected_event[wire::LENGTH_BYTES..]));
        let start = Instant::now();
        writer.send(|xid, out| wire::set_data(out, xid, root, &data))?;
        client_loop.run(&mut events)?;
        round_micros.push(start.elapsed().as_secs_f64() * 1e6);
        wire::success(writer.finish()?)?;
        progress(format_args!("round {} of {}", round + 1, args.rounds));
    }
    client_loop.close()?;
    Ok(round_micros)
}

/// Waits until every watcher has received exactly one message.
struct OneEach<'a> {
    /// The frame of the event that they wait for. Without it, they wait for a reply.
    event: Option<&'a [u8]>,
    has_received: Vec<bool>,
    missing: usize,
    deadline_ns: u64,
}

impl<'a> OneEach<'a> {
    fn new(clients: &mut Clients, event: Option<&'a [u8]>) -> OneEach<'a> {
        let (missing, deadline_ns) = (clients.count(), clients.read_clock() + 30_000_000_000);
        OneEach { event, has_received: vec![false; missing], missing, deadline_ns }
    }
}

impl Load for OneEach<'_> {
    fn before_sleep(&mut self, clients: &mut Clients) -> Result<Option<Duration>, String> {
        if self.missing > 0 && clients.now > self.deadline_ns {
            return Err(format!("{} of {} watchers received nothing for 30 s", self.missing, clients.count()));
        }
        Ok((self.missing > 0).then_some(SLEEP_MAX))
    }

    fn on_read(&mut self, clients: &mut Clients, client: usize, frames: &mut Frames<'_>) -> Result<(), String> {
        while let Some(message) = clients.conns[client].next_message(frames)? {
            match (message, self.event) {
                (Message::Reply(reply), None) => reply.must_succeed()?,
                // Ignore the event's zxid: ZooKeeper 3.9 sends a real zxid, and older versions send -1.
                (Message::Event(frame), Some(expected)) if frame[12..] == expected[12..] => {}
                _ => return Err("a watcher received something other than the expected NodeDataChanged event".into()),
            }
            if std::mem::replace(&mut self.has_received[client], true) {
                return Err("a watcher received the same reply or event twice".into());
            }
            self.missing -= 1;
        }
        Ok(())
    }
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
