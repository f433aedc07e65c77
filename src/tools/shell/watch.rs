//! The shell commands `watch` and `tail`. They survive lost connections and expired sessions, and emit the event `gap`
//! wherever they may have missed changes.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use ringkeeper_client::{Client, Error, Event, Options, State};
use ringkeeper_wire::base::ErrorCode;
use ringkeeper_wire::codec::reply::EventKind;

use super::child::Child;
use crate::error::{Explain, Kind, Outcome};
use crate::output::{Cell, Format, Style, note};
use crate::signals::{self, POLL_INTERVAL, SignalGuard};
use crate::znodes::context::Context;

/// The most events that are queued for a slow reader. Further events are dropped, and reported as a `gap`.
const BACKLOG: usize = 16_384;

#[derive(Debug, Args)]
pub(crate) struct Subject {
    #[arg(default_value = ".")]
    path: String,
    /// Include all descendants
    #[arg(short, long)]
    recursive: bool,
    /// Exit after COUNT events
    #[arg(short = 'n', long)]
    count: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct Watch {
    #[command(flatten)]
    subject: Subject,
    /// Begin with the event `start`, once the watch is set
    #[arg(short, long)]
    initial: bool,
    /// The program to run for each event; gets RINGKEEPER_EVENT and RINGKEEPER_PATH in its environment
    #[arg(last = true)]
    pub program: Vec<String>,
}

/// The events of one session.
pub(super) struct Events {
    queue: Receiver<Event>,
    has_overflowed: Arc<AtomicBool>,
}

impl Events {
    pub(super) fn of(client: &Client) -> Events {
        let ((sender, queue), has_overflowed) = (sync_channel(BACKLOG), Arc::new(AtomicBool::new(false)));
        let flag = has_overflowed.clone();
        client.listen(move |event| sender.try_send(event).unwrap_or_else(|_| flag.store(true, SeqCst)));
        Events { queue, has_overflowed }
    }

    /// Returns the next event, or `None` after `POLL_INTERVAL`, so that the caller can check for signals.
    pub(super) fn poll(&self) -> Option<Event> {
        self.queue.recv_timeout(POLL_INTERVAL).ok()
    }
}

/// Waits for a new session as long as it takes.
pub(super) fn reconnect(options: &Options) -> Outcome<Client> {
    loop {
        signals::check()?;
        match Client::connect_in_order(options) {
            Err(Error::Unreachable(_) | Error::Expired) => sleep(Duration::from_millis(500)),
            connected => return Ok(connected?),
        }
    }
}

/// The stream of changes at one path. It uses a separate session, so that its watches end with the command instead of
/// staying in the shell's session.
struct Feed {
    client: Client,
    events: Events,
    path: String,
    is_recursive: bool,
}

impl Feed {
    fn open(shell: &Context, subject: &Subject) -> Outcome<Feed> {
        let (path, client) = (shell.path(&subject.path)?, Client::connect_in_order(&shell.options)?);
        let feed = Feed { events: Events::of(&client), client, path, is_recursive: subject.recursive };
        feed.set_watches()?;
        note(&format!("Watching {}. Ctrl-C ends it.", feed.path));
        Ok(feed)
    }

    /// Sets the watches. A single znode uses one-time watches, which every server supports.
    fn set_watches(&self) -> Outcome {
        let Feed { client, path, .. } = self;
        client.stat(path, !self.is_recursive).found().about(path)?;
        if !self.is_recursive {
            return client.children(path, true).found().about(path).map(drop);
        }
        client
            .add_watch(path, true)
            .wait()
            .about(path)
            .map_err(|failure| failure.hint("-r needs a server with addWatch, as ZooKeeper has since 3.6"))
    }

    /// The name of the next event, and its path.
    fn wait(&mut self) -> Outcome<(&'static str, String)> {
        loop {
            signals::check()?;
            let (name, path) = match self.events.poll() {
                Some(Event::Node { kind: EventKind::NodeCreated, path, .. }) => ("created", path),
                Some(Event::Node { kind: EventKind::NodeDeleted, path, .. }) => ("deleted", path),
                Some(Event::Node { kind: EventKind::NodeDataChanged, path, .. }) => ("changed", path),
                Some(Event::Node { kind: EventKind::NodeChildrenChanged, path, .. }) => ("children", path),
                Some(Event::State(State::Connected | State::ReadOnly)) => ("gap", self.path.clone()),
                Some(Event::State(State::Connecting)) => {
                    note("The connection is lost. Looking for a server.");
                    continue;
                }
                _ if matches!(self.client.status().state, State::Ended(_)) => {
                    self.client = reconnect(self.client.options())?;
                    self.events = Events::of(&self.client);
                    ("gap", self.path.clone())
                }
                _ if self.events.has_overflowed.swap(false, SeqCst) => ("gap", self.path.clone()),
                _ => continue,
            };
            // One-time watches must be set again after each event. A recursive watch needs that only after a gap.
            return match if self.is_recursive && name != "gap" { Ok(()) } else { self.set_watches() } {
                // Ignore connection errors. A reconnect causes a `gap` event, which sets the watches again.
                Err(failure) if !failure.is(Kind::Connection) => Err(failure),
                _ => Ok((name, path)),
            };
        }
    }
}

fn print(shell: &Context, event: &str, path: &str, value: Option<Cell>) -> Outcome {
    // A watch has no end of its own, so a closed pipe ends it even in a script.
    let (out, now) = (shell.out().fails_on_closed_pipe(true), ringkeeper_sys::clock::now().wall);
    let time = if out.format == Format::Table {
        Cell::Text(ringkeeper_sys::process::local_time(now, c"%T"), Style::Dim)
    } else {
        Cell::Time(now)
    };
    let style = match event {
        "created" => Style::Green,
        "deleted" | "gap" => Style::Red,
        _ => Style::Yellow,
    };
    let row: Vec<Cell> =
        [time, Cell::Text(event.to_owned(), style), Cell::text(path)].into_iter().chain(value).collect();
    out.row(&["time", "event", "path", "value"], &row)
}

pub(super) fn watch(shell: &Context, args: &Watch) -> Outcome {
    let _signal_guard = SignalGuard::all();
    let mut feed = Feed::open(shell, &args.subject)?;
    for number in 0..args.subject.count.unwrap_or(u64::MAX) {
        let (event, path) = if number == 0 && args.initial { ("start", feed.path.clone()) } else { feed.wait()? };
        if args.program.is_empty() || shell.flags.dry_run {
            print(shell, event, &path, None)?;
            continue;
        }
        let mut child = Child::start(&args.program, &[("RINGKEEPER_EVENT", event), ("RINGKEEPER_PATH", &path)])?;
        loop {
            match child.poll_exit() {
                None => sleep(POLL_INTERVAL),
                Some(Ok(())) if !child.user_asked_to_stop => break,
                Some(ended) => return ended,
            }
        }
    }
    Ok(())
}

pub(super) fn tail(shell: &Context, args: &Subject) -> Outcome {
    let _signal_guard = SignalGuard::all();
    let mut feed = Feed::open(shell, args)?;
    let (mut first, mut remaining) = (Some(("start", feed.path.clone())), args.count.unwrap_or(u64::MAX));
    while remaining > 0 {
        let (event, path) = first.take().map_or_else(|| feed.wait(), Ok)?;
        let value = match event {
            "children" => continue,
            "deleted" => Cell::None,
            _ => match feed.client.get(&path, false).wait() {
                Ok(node) => Cell::Data(node.data.unwrap_or_default()),
                Err(Error::Refused(ErrorCode::NoNode)) => Cell::None,
                Err(error) => {
                    note(&format!("{path}: {error}"));
                    Cell::None
                }
            },
        };
        print(shell, event, &path, Some(value))?;
        remaining -= 1;
    }
    Ok(())
}
