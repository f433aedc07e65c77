//! Loads that behave as real applications do: their clients react to replies and events, and their trees have grown in
//! random order. `clients` has the connections, `window` the measurement, and each other file one application.

mod cleanup;
mod clients;
mod discovery;
mod lock;
mod lookups;
mod tables;
mod watches;
mod window;

use clap::ValueEnum;
use clients::{Clients, Reply};
use ringkeeper_wire::base::SplitMix64;

use crate::session::Session;
use crate::{KeyArgs, Run, measure, report, system};

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Application {
    /// ClickHouse's replicated tables: 200 (scaled) parents of 1,000 children; get 43 %, list 22 %, exists 1 %, multi
    /// of five changes 33 %; 226 x 16. An operation is a request
    Tables,
    /// Service discovery: 500 consumers list 300 (scaled) providers with names of 300 bytes again at each change. An
    /// operation is a change that all have seen
    Discovery,
    /// Mass watches: 100 clients watch 400 (scaled) znodes, and read all again when a hundred have changed; 200
    /// outstanding. An operation is a read
    Watches,
    /// Curator's lock, with 100 (scaled) contenders. An operation is a hand-over
    Lock,
    /// One client deletes 200,000 (scaled) znodes in multis of 100; 10 outstanding. The run ends when all are gone. An
    /// operation is a multi
    Cleanup,
    /// MultiReads of 100 random values among 500,000 (scaled); 12 x 4. An operation is a multiRead
    Lookups,
}

#[derive(Clone, Debug, Default, clap::Args)]
pub struct ApplicationArgs {
    /// Behave as this application does, instead of sending a workload
    #[arg(long, value_enum, value_name = "NAME", conflicts_with_all = [
        "workload", "measure", "keeper_bench", "beside", "rate", "threads", "keys", "value_bytes", "children",
        "read_ratio", "zipfian", "keys_per_multi", "extension",
    ])]
    pub application: Option<Application>,
    /// Multiplies the size of the application [default: 1]
    #[arg(long, requires = "application", value_parser = clap::value_parser!(u16).range(1..=1000), value_name = "N")]
    scale: Option<u16>,
}

impl ApplicationArgs {
    fn scale(&self) -> usize {
        self.scale.unwrap_or(1).into()
    }

    /// The application's own number of connections.
    pub fn connections(&self) -> Option<usize> {
        Some(match self.application? {
            Application::Tables => 226,
            Application::Discovery => 500,
            Application::Watches => 100,
            Application::Lock => 100 * self.scale(),
            Application::Cleanup => 1,
            Application::Lookups => 12,
        })
    }
}

/// What the clients of an application do. Errors: the server has answered wrongly.
trait Behaviour {
    /// So many bytes of each reply's record are looked at.
    const READ_BYTES: usize = 128;

    /// The number of operations of a load that ends by itself.
    fn operations(&self) -> Option<u64> {
        None
    }

    /// Makes the znodes below the root that outlast the run's sessions.
    fn prepare(&self, _session: &mut Session) -> Result<(), String> {
        Ok(())
    }

    fn begin(&mut self, clients: &mut Clients);
    fn on_reply(&mut self, clients: &mut Clients, client: usize, reply: &Reply<'_>) -> Result<(), String>;
    fn on_event(&mut self, _clients: &mut Clients, _client: usize) {}
}

/// `session` prepares the znodes, unless they exist.
pub fn run(
    args: &Run,
    keys: &KeyArgs,
    chosen: &ApplicationArgs,
    root: &str,
    session: Option<Session>,
) -> Result<(), String> {
    let (application, scale) = (chosen.application.expect("the caller has looked"), chosen.scale());
    args.cpus()?.first().map(|cpu| system::pin_to(*cpu)).transpose()?;
    let (count, outstanding) = (args.connections(), args.outstanding);
    let figures = match application {
        Application::Tables => play(args, keys, session, tables::Tables::new(root, scale, count, outstanding)),
        Application::Discovery => play(args, keys, session, discovery::Discovery::new(root, scale)),
        Application::Watches => play(args, keys, session, watches::Watches::new(root, scale, count, outstanding)),
        Application::Lock => play(args, keys, session, lock::Lock::new(root, count)),
        Application::Cleanup => play(args, keys, session, cleanup::Cleanup::new(root, scale, outstanding)),
        Application::Lookups => play(args, keys, session, lookups::Lookups::new(root, scale, outstanding)),
    }?;
    let name = application.to_possible_value().expect("none is hidden");
    report::print_application(args, (name.get_name(), scale), figures);
    Ok(())
}

fn play(
    args: &Run,
    keys: &KeyArgs,
    session: Option<Session>,
    mut behaviour: impl Behaviour,
) -> Result<serde_json::Value, String> {
    if let Some(mut session) = session {
        behaviour.prepare(&mut session)?;
        session.close()?;
    }
    Clients::open(args, keys)?.run(&mut behaviour)
}

/// Creates the znodes with the numbers below `count`, in random order.
fn grow(session: &mut Session, count: usize, path: impl Fn(usize) -> String, data: &[u8]) -> Result<(), String> {
    let (mut order, mut rng) = (Vec::from_iter(0..count), SplitMix64(1));
    (1..count).for_each(|at| order.swap(at, rng.below(at as u64 + 1) as usize));
    measure::create_in_multis(session, count as u64, 100, |at| path(order[at as usize]), data)
}

/// A number that is spread over all 64 bits, so that names do not sort by their age.
fn scrambled(number: usize) -> u64 {
    (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
