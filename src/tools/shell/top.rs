//! The shell commands `top`, a live view of an ensemble's load, and `word`, which sends a four-letter word.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use ringkeeper_client::field;
use ringkeeper_remote::console::{Client, HotPath};
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};

use super::path_rates::{PathRates, sort_by_share};
use super::server_info::{Partial, ServerInfo};
use super::who;
use crate::error::{CommandError, Kind, Outcome};
use crate::output::{Cell, Format, Output, Style, note, screen};
use crate::signals::{self, POLL_INTERVAL, SignalGuard};
use crate::text;
use crate::znodes::context::Context;

#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Show only this table
    #[arg(value_enum)]
    view: Option<View>,
    /// Measure one interval, print the result, and exit; this is the default in a pipe
    #[arg(long)]
    once: bool,
    /// The refresh interval; rates are means over it
    #[arg(short, long, default_value = "2s", value_parser = text::parse_duration, value_name = "TIME")]
    interval: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum View {
    Members,
    Operations,
    Clients,
    Paths,
}

/// For each column of the operations table, the `mntr` counters to add up: reads, writes, watch events and connects.
const OPERATIONS: [&[&str]; 4] = [
    &["zk_cnt_readlatency"],
    &["zk_cnt_updatelatency"],
    &[
        "zk_sum_node_created_watch_count",
        "zk_sum_node_deleted_watch_count",
        "zk_sum_node_changed_watch_count",
        "zk_sum_node_children_watch_count",
    ],
    &["zk_connection_request_count"],
];

impl View {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn keys(self) -> &'static [&'static str] {
        match self {
            View::Members => {
                &["member", "role", "zxid", "znodes", "clients", "requests/s", "queued", "avg_ms", "version"]
            }
            View::Operations => &["member", "reads/s", "writes/s", "watch_events/s", "connects/s"],
            View::Clients => {
                &["host", "user", "session", "requests/s", "queued", "avg_ms", "last", "member", "bytes/s"]
            }
            View::Paths => &["reads/s", "writes/s", "path", "bytes/s", "scope"],
        }
    }
}

/// The rows of one table (`items`), and the reasons why they may be incomplete (`warnings`).
type Rows = Outcome<Partial<Vec<Cell>>>;

/// Computes rates from successive samples of counters.
#[derive(Default)]
struct RateMeter {
    /// The time and value of each counter.
    previous_sample: BTreeMap<String, (Instant, i64)>,
    current_sample: BTreeMap<String, (Instant, i64)>,
    paths: PathRates,
}

impl RateMeter {
    /// Returns `None` for the first sample, and after a counter was reset.
    fn rate(&mut self, counter: String, count: Option<i64>) -> Option<f64> {
        let previous_sample = self.previous_sample.get(&counter).copied();
        self.current_sample.insert(counter, (Instant::now(), count?));
        let (then, old) = previous_sample?;
        Some(count?.checked_sub(old).filter(|more| *more >= 0)? as f64 / then.elapsed().as_secs_f64())
    }

    fn sample(&mut self, info: &ServerInfo, only: Option<View>) -> Vec<(View, Rows)> {
        self.previous_sample = std::mem::take(&mut self.current_sample);
        // While the table of paths is hidden, reset its state. That also stops its polling.
        if only.is_some_and(|view| view != View::Paths) {
            self.paths = PathRates::default();
        }
        let mut rows = |view| match view {
            View::Members => Ok(self.members(info)),
            View::Operations => self.operations(info),
            View::Clients => self.clients(info),
            View::Paths => self.paths.take(info).map(|Partial { items, warnings }| {
                let row = |HotPath { path, reads, writes, bytes, is_family, .. }| {
                    let scope = Cell::text(if is_family { "children" } else { "znode" });
                    vec![Cell::Fraction(reads), Cell::Fraction(writes), Cell::text(path), size(Some(bytes)), scope]
                };
                Partial { items: items.into_iter().map(row).collect(), warnings }
            }),
        };
        View::value_variants()
            .iter()
            .filter(|view| only.is_none_or(|only| only == **view))
            .map(|view| (*view, rows(*view)))
            .collect()
    }

    fn members(&mut self, info: &ServerInfo) -> Partial<Vec<Cell>> {
        let (mut items, mut warnings) = (Vec::new(), Vec::new());
        for (member, answer) in info.ask_all("srvr") {
            let answer = answer.inspect_err(|error| warnings.push(error.to_string())).unwrap_or_default();
            let (role, style) = match field(&answer, "Mode") {
                Some(mode) => (mode, if mode == "leader" { Style::Green } else { Style::Normal }),
                None => (if answer.is_empty() { "silent" } else { "looking" }, Style::Red),
            };
            let count = |name| number(&answer, name).map_or(Cell::None, Cell::Count);
            items.push(vec![
                Cell::text(&member),
                Cell::Text(role.to_owned(), style),
                field(&answer, "Zxid").map_or(Cell::None, Cell::text),
                count("Node count"),
                count("Connections"),
                fraction(self.rate(member.to_string(), number(&answer, "Received"))),
                count("Outstanding"),
                fraction(field(&answer, "Latency min/avg/max").and_then(|all| all.split('/').nth(1)?.parse().ok())),
                who::text_or_none(&product(&answer)),
            ]);
        }
        Partial { items, warnings }
    }

    fn operations(&mut self, info: &ServerInfo) -> Rows {
        let counts = |answer: &str| {
            OPERATIONS.map(|names| names.iter().try_fold(0i64, |sum, name| sum.checked_add(number(answer, name)?)))
        };
        // If no member answers `mntr`, fetch the same counters from the admin ports.
        let Partial { items, warnings } =
            info.gather("mntr", |member, answer| vec![(member.to_string(), counts(answer))]).or_else(|failure| {
                let Partial { items, warnings } = info.monitor().ok_or(failure)?;
                let items = items.into_iter().map(|(admin, answer)| (admin, counts(&answer))).collect();
                Ok::<_, CommandError>(Partial { items, warnings })
            })?;
        let row = |(member, counts): (String, [Option<i64>; 4])| {
            let rates =
                counts.iter().enumerate().map(|(at, count)| fraction(self.rate(format!("{member} {at}"), *count)));
            [Cell::text(&member)].into_iter().chain(rates).collect()
        };
        Ok(Partial { items: items.into_iter().map(row).collect(), warnings })
    }

    fn clients(&mut self, info: &ServerInfo) -> Rows {
        let Partial { items, warnings } = info.clients()?;
        let mut rated = Vec::from_iter(items.into_iter().map(|peer| {
            let bytes =
                self.rate(format!("{} bytes", peer.session), info.has_console().then_some(peer.load.bytes as i64));
            ([self.rate(peer.session.clone(), Some(peer.load.received as i64)), bytes], peer)
        }));
        sort_by_share(&mut rated, |it| it.0);
        let row = |([rate, bytes], peer): ([Option<f64>; 2], Client)| {
            let [host, user, session, last] =
                [&peer.host, &peer.users.join(","), &peer.session, &peer.last_op].map(|text| who::text_or_none(text));
            vec![
                host,
                user,
                session,
                fraction(rate),
                Cell::Count(peer.load.queued as i64),
                Cell::Fraction(peer.latency_ms),
                last,
                who::member(peer.member.as_ref()),
                size(bytes),
            ]
        };
        Ok(Partial { items: rated.into_iter().map(row).collect(), warnings })
    }
}

fn number(answer: &str, name: &str) -> Option<i64> {
    field(answer, name)?.parse().ok()
}

fn fraction(number: Option<f64>) -> Cell {
    number.map_or(Cell::None, Cell::Fraction)
}

fn size(bytes: Option<f64>) -> Cell {
    bytes.map_or(Cell::None, |bytes| Cell::Size(bytes.round() as i64))
}

/// The name and the version of a server, from its answer to `srvr`.
pub(super) fn product(answer: &str) -> String {
    let Some((name, version)) = answer.lines().next().and_then(|line| line.split_once(" version: ")) else {
        return String::new();
    };
    let (name, version) = version.split_once("-ringkeeper-").map_or((name, version), |(_, own)| ("ringkeeper", own));
    format!("{name} {}", version.split(['-', ',']).next().unwrap_or(version))
}

pub(super) fn top(shell: &Context, args: &Top) -> Outcome {
    let (info, mut meter, out) = (ServerInfo::find(shell), RateMeter::default(), shell.out());
    let interval = args.interval.max(Duration::from_millis(100));
    let _signal_guard = SignalGuard::all();
    if args.once || out.format != Format::Table || !io::stdin().is_terminal() || !ringkeeper_sys::output::is_terminal()
    {
        // The first sample is only the baseline for the rates.
        meter.sample(&info, args.view);
        pause(interval, || meter.paths.poll_if_due(&info), || None::<()>)?;
        return print(out, meter.sample(&info, args.view));
    }
    let (_screen, mut view) = (Screen::enter(out)?, args.view);
    loop {
        draw(out, meter.sample(&info, view))?;
        view = match pause(interval, || meter.paths.poll_if_due(&info), Screen::key)? {
            Some(b'q') => return Ok(()),
            Some(key) => View::value_variants().iter().copied().find(|view| view.name().starts_with(char::from(key))),
            None => view,
        };
    }
}

/// Waits for `time`, and calls `meanwhile` repeatedly. Returns early if `input` yields a value.
fn pause<T>(time: Duration, mut meanwhile: impl FnMut(), input: impl Fn() -> Option<T>) -> Outcome<Option<T>> {
    let (began, mut found) = (Instant::now(), None);
    while found.is_none() && began.elapsed() < time {
        meanwhile();
        std::thread::sleep(POLL_INTERVAL);
        signals::check()?;
        found = input();
    }
    Ok(found)
}

fn print(out: Output, views: Vec<(View, Rows)>) -> Outcome {
    let is_single_view = views.len() == 1;
    for (view, rows) in views {
        match rows.map(Partial::report_warnings) {
            Err(failure) if is_single_view => return Err(failure),
            Err(failure) => note(&format!("No {}: {}.", view.name(), failure.sentence())),
            Ok(rows) if out.format == Format::Table => out.table(view.keys(), &rows).and_then(|()| out.line(""))?,
            Ok(mut rows) => {
                rows.iter_mut().for_each(|row| row.insert(0, Cell::text(view.name())));
                out.table(&[&["view"], view.keys()].concat(), &rows)?;
            }
        }
    }
    Ok(())
}

fn draw(out: Output, views: Vec<(View, Rows)>) -> Outcome {
    let (height, count) = (screen().1, views.len());
    let mut lines = vec![out.paint(Style::Bold, "[m]embers  [o]perations  [c]lients  [p]aths  [a]ll  [q]uit")];
    for (at, (view, rows)) in views.into_iter().enumerate() {
        lines.push(String::new());
        match rows {
            Ok(Partial { mut items, warnings }) => {
                if view == View::Clients {
                    // Share the remaining lines with the tables that follow.
                    items.truncate(height.saturating_sub(lines.len() + 2) / (count - at));
                }
                // Put the warnings above the table, because the end of the table may be cut off.
                lines.extend(warnings.iter().map(|gap| out.paint(Style::Yellow, &text::sanitize(gap, ""))));
                lines.extend(out.render_table(view.keys(), &items));
            }
            Err(failure) => lines.push(out.paint(Style::Dim, &format!("No {}: {}.", view.name(), failure.sentence()))),
        }
    }
    lines.truncate(height);
    // The escape sequences move the cursor home, and erase the rest of each line and of the screen.
    out.bytes(format!("\x1b[H{}\x1b[J", lines.join("\x1b[K\n")).as_bytes())
}

/// The terminal's alternate screen, without cursor, line wrapping or line buffering.
struct Screen {
    saved_termios: Termios,
    out: Output,
}

impl Screen {
    fn enter(out: Output) -> Outcome<Screen> {
        let screen = Screen { saved_termios: termios::tcgetattr(io::stdin()).map_err(io::Error::from)?, out };
        let mut raw = screen.saved_termios.clone();
        raw.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
        // VMIN and VTIME of 0 make reads return at once. VSUSP of 0 disables Ctrl-Z, which would suspend the command
        // without restoring the terminal.
        for code in [SpecialCodeIndex::VMIN, SpecialCodeIndex::VTIME, SpecialCodeIndex::VSUSP] {
            raw.special_codes[code] = 0;
        }
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &raw).map_err(io::Error::from)?;
        out.bytes(b"\x1b[?1049h\x1b[?25l\x1b[?7l").map(|()| screen)
    }

    fn key() -> Option<u8> {
        let mut key = [0];
        (rustix::io::read(io::stdin(), &mut key) == Ok(1)).then_some(key[0])
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = self.out.bytes(b"\x1b[?7h\x1b[?25h\x1b[?1049l");
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.saved_termios);
    }
}

/// Sends the word to the session's server. Without a session, uses the first address in `--server`.
pub(super) fn word(shell: &Context, word: &str) -> Outcome {
    if word.len() != 4 || !word.bytes().all(|byte| byte.is_ascii_lowercase()) {
        return Err(Kind::Usage.because("a four-letter word must have four lowercase letters, such as srvr"));
    }
    let server = shell.session.borrow().as_ref().and_then(|client| client.status().server);
    let answer = ringkeeper_client::ask(&shell.options, server.as_ref().unwrap_or(&shell.options.servers[0]), word)?;
    match shell.out().format {
        _ if answer.is_empty() => Err(Kind::Other.because(format!("the server sent an empty answer to `{word}`"))),
        Format::Json => shell.out().row(&["answer"], &[Cell::text(answer)]),
        _ => shell.out().line(&text::sanitize(answer.trim_end(), "\n\t")),
    }
}
