//! The loads of `ringkeeper bench --application`, which imitate real applications.
//!
//! Their clients react to replies and watch events, and their znodes are created in random order. `period` measures.
//! Each other module is one application.

mod cleanup;
mod discovery;
mod lock;
mod lookups;
mod period;
mod tables;
mod watches;

use std::time::Duration;

use clap::ValueEnum;
use period::Period;
use ringkeeper_wire::base::SplitMix64;

use crate::args::{DEFAULT_CONNECTIONS, value_name};
use crate::clients::{ClientLoop, Clients, Load, SLEEP_MAX};
use crate::conn::{Frames, Message, Reply};
use crate::session::{self, ANSWER_TIMEOUT, Session};
use crate::{BenchCommand, Run, endpoint, interrupt, measure, system};

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Application {
    /// ClickHouse's replicated tables: 200 parents (times --scale) with 1,000 children each. The clients keep 16
    /// requests each in flight: get 43 %, list 22 %, exists 1 %, multi of five changes 33 %. An operation is a request
    Tables,
    /// Service discovery: after each change, all consumers list 300 providers (times --scale) with names of 300 bytes.
    /// An operation is a change that all consumers have seen
    Discovery,
    /// Mass watches: the clients watch 400 znodes (times --scale). After 100 znodes have changed, each client reads all
    /// znodes again, with 200 requests in flight. An operation is a read
    Watches,
    /// Curator's lock, with 50 contenders (times --scale). An operation is one acquisition of the lock
    Lock,
    /// One client deletes 200,000 znodes (times --scale) in multis of 100, with 10 multis in flight. The run ends when
    /// all znodes are deleted. An operation is a multi
    Cleanup,
    /// 12 clients keep 4 multiReads each in flight. A multiRead reads 100 random znodes out of 500,000 (times --scale).
    /// An operation is a multiRead
    Lookups,
}

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ApplicationArgs {
    /// Imitate this application instead of running a --workload
    #[arg(long, value_enum, value_name = "NAME", conflicts_with_all = [
        "workload", "measure", "keeper_bench", "beside", "rate", "threads", "keys", "value_bytes", "children",
        "read_ratio", "zipfian", "keys_per_multi", "extension",
    ])]
    pub application: Option<Application>,
    /// Multiplies the size of the application [default: 1]
    #[arg(long, requires = "application", value_parser = clap::value_parser!(u16).range(1..=1000), value_name = "N")]
    pub scale: Option<u16>,
}

impl ApplicationArgs {
    pub(crate) fn scale(&self) -> usize {
        self.scale.unwrap_or(1).into()
    }

    /// The number of requests that each client keeps in flight. `None` if the application's clients do not pipeline.
    pub(crate) fn outstanding(&self, args: &BenchCommand) -> Option<usize> {
        let default = match self.application? {
            Application::Tables => 16,
            Application::Watches => 200,
            Application::Cleanup => 10,
            Application::Lookups => 4,
            Application::Discovery | Application::Lock => return None,
        };
        Some(args.outstanding.unwrap_or(default))
    }

    /// The application's number of connections, if it differs from the usual default.
    pub(crate) fn connections(&self) -> Option<usize> {
        match self.application? {
            Application::Tables | Application::Discovery | Application::Watches => None,
            Application::Lock => Some(DEFAULT_CONNECTIONS * self.scale()),
            Application::Cleanup => Some(1),
            Application::Lookups => Some(12),
        }
    }
}

/// The logic of an application's clients. A method fails if the server's reply is wrong.
trait Behaviour {
    /// How many bytes of each reply's body the application needs. The rest may be discarded.
    fn kept_body_bytes(&self) -> usize {
        128
    }

    /// The number of operations of a load that ends by itself.
    fn total_operations(&self) -> Option<u64> {
        None
    }

    /// Creates the persistent znodes that the load needs.
    fn prepare(&self, _session: &mut Session) -> Result<(), String> {
        Ok(())
    }

    fn send_first_requests(&mut self, clients: &mut Clients);
    /// If the reply completes an operation that counts, returns when that operation began.
    fn on_reply(&mut self, clients: &mut Clients, client: usize, reply: &Reply<'_>) -> Result<Option<u64>, String>;
    fn on_event(&mut self, _clients: &mut Clients, _client: usize) {}
}

/// Runs the chosen application and returns its report. `session` is used to create the application's znodes. It is
/// `None` with `--prepared`, which reuses the znodes of an earlier benchmark run.
pub(crate) fn run(
    args: &Run,
    application: Application,
    root: &str,
    session: Option<Session>,
) -> Result<serde_json::Value, String> {
    let scale = args.application.scale();
    args.cpus()?.first().map(|cpu| system::pin_to(*cpu)).transpose()?;
    let (count, outstanding) = (args.connections(), args.application.outstanding(args).unwrap_or(1));
    let behaviour: Box<dyn Behaviour> = match application {
        Application::Tables => Box::new(tables::Tables::new(root, scale, count, outstanding)),
        Application::Discovery => Box::new(discovery::Discovery::new(root, scale)),
        Application::Watches => Box::new(watches::Watches::new(root, scale, count, outstanding)),
        Application::Lock => Box::new(lock::Lock::new(root, count)),
        Application::Cleanup => Box::new(cleanup::Cleanup::new(root, scale, outstanding)),
        Application::Lookups => Box::new(lookups::Lookups::new(root, scale, outstanding)),
    };
    if let Some(mut session) = session {
        behaviour.prepare(&mut session)?;
        session.close()?;
    }
    let mut report = run_load(args, behaviour)?;
    report["application"] = value_name(application).into();
    report["scale"] = scale.into();
    report["server"] = args.server().into();
    report["connections"] = args.connections().into();
    Ok(report)
}

/// Runs the load until the period ends, closes the sessions, and returns the results.
fn run_load(args: &Run, behaviour: Box<dyn Behaviour>) -> Result<serde_json::Value, String> {
    let sessions = session::open_for_load(args, &endpoint::resolve(args)?)?;
    let mut client_loop = ClientLoop::new(sessions, behaviour.kept_body_bytes())?;
    let mut load = ApplicationLoad { behaviour, period: Period::new(args), last_message_ns: 0 };
    let now = client_loop.clients.read_clock();
    // A load with a fixed amount of work is measured as a whole, without a warm-up.
    load.behaviour.total_operations().map(|count| load.period.open_for_operations(count, now)).transpose()?;
    load.behaviour.send_first_requests(&mut client_loop.clients);
    let outcome = client_loop.run(&mut load);
    // After the measurement, the end of a connection is no error.
    if load.period.results.is_none() || !client_loop.clients.conns.iter().any(|conn| conn.is_lost) {
        outcome?;
    }
    let _ = client_loop.close();
    load.period.results.filter(|report| !report.is_null()).ok_or_else(|| interrupt::INTERRUPTED.into())
}

/// Passes replies and watch events to the application until the period ends. Then waits for the remaining replies.
struct ApplicationLoad {
    behaviour: Box<dyn Behaviour>,
    period: Period,
    /// When the last reply or event came. A ping's reply does not count, or a stalled load would never be noticed.
    last_message_ns: u64,
}

impl Load for ApplicationLoad {
    fn before_sleep(&mut self, clients: &mut Clients) -> Result<Option<Duration>, String> {
        if self.period.results.is_none() && interrupt::is_requested() {
            self.period.close_early(self.last_message_ns)?;
        }
        if self.period.results.is_some() && clients.conns.iter().all(|conn| conn.in_flight.is_empty()) {
            return Ok(None);
        }
        if Duration::from_nanos(clients.now - self.last_message_ns) > ANSWER_TIMEOUT {
            return Err(format!("no reply or event has come for {} s", ANSWER_TIMEOUT.as_secs()));
        }
        Ok(Some(SLEEP_MAX))
    }

    fn on_read(&mut self, clients: &mut Clients, client: usize, frames: &mut Frames<'_>) -> Result<(), String> {
        self.period.received_bytes += frames.read_bytes as u64;
        let now = clients.read_clock();
        while let Some(message) = clients.conns[client].next_message(frames)? {
            self.last_message_ns = now;
            match message {
                _ if self.period.results.is_some() => {}
                Message::Event(_) => self.behaviour.on_event(clients, client),
                Message::Reply(reply) => {
                    if let Some(began) = self.behaviour.on_reply(clients, client, &reply)? {
                        self.period.on_operation(began, now)?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Creates the znodes with the numbers below `count`, in random order.
fn create_in_random_order(
    session: &mut Session,
    count: usize,
    path: impl Fn(usize) -> String,
    data: &[u8],
) -> Result<(), String> {
    let (mut order, mut rng) = (Vec::from_iter(0..count), SplitMix64(1));
    (1..count).for_each(|at| order.swap(at, rng.below(at as u64 + 1) as usize));
    measure::create_in_multis(session, count as u64, 100, |at| path(order[at as usize]), data)
}

/// A number that is spread over all 64 bits, so that names do not sort by their age.
fn scrambled(number: usize) -> u64 {
    (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
