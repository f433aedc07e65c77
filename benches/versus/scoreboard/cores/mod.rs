//! Measures the cost of a write on one core and across two cores. The server's real replica and shards run on pinned
//! threads.
//!
//! There are no sockets, and disk writes complete immediately. Idle threads spin, so the results include no wake-ups.

mod machines;

use std::time::{Duration, Instant};

use ringkeeper_bench::compare::rounds::median;

use super::rounds::{Pace, show_ratios};
use super::titles;
use crate::options::Options;
use crate::table;
use machines::{Clients, Machine};

/// Assigns the state machines to cores. Their order is the replica, the clients' shard, and optionally another shard.
/// The last `on_second` machines run on the second core.
struct Layout {
    title: &'static str,
    machines: usize,
    on_second: usize,
    clients: Clients,
}

const FULL: Clients = Clients { connections: 128, outstanding: 16 };
const LONE: Clients = Clients { connections: 1, outstanding: 1 };

const LAYOUTS: [Layout; 6] = [
    Layout { title: "128 x 16, one core", machines: 2, on_second: 0, clients: FULL },
    Layout { title: "128 x 16, the shard on a second core", machines: 2, on_second: 1, clients: FULL },
    Layout { title: "128 x 16, a further shard, one core", machines: 3, on_second: 0, clients: FULL },
    Layout { title: "128 x 16, a further shard on a second core", machines: 3, on_second: 1, clients: FULL },
    Layout { title: "1 x 1, one core", machines: 2, on_second: 0, clients: LONE },
    Layout { title: "1 x 1, the shard on a second core", machines: 2, on_second: 1, clients: LONE },
];

/// The unmeasured time at the start of a round.
const LEAD_IN: Duration = Duration::from_millis(200);

pub(super) fn print(options: &Options) -> Result<(), String> {
    let first = options.server_cpu.split([',', '-']).next().and_then(|cpu| cpu.parse().ok());
    let cpus = [first.ok_or("--server-cpu does not begin with a number")?, options.bench_cpu];
    let pace = Pace::new(options, 3, 1);
    let mut rounds: Vec<Vec<Vec<f64>>> = LAYOUTS.iter().map(|_| Vec::new()).collect();
    for _ in 0..pace.rounds {
        for (layout, rounds) in LAYOUTS.iter().zip(&mut rounds) {
            rounds.push(round(layout, cpus, Duration::from_secs(pace.seconds))?);
        }
    }
    let names = ["setData of 100 bytes", "writes", "replica", "the clients' shard", "a further shard"];
    let mut text = table::heading(titles(&names));
    for (layout, rounds) in LAYOUTS.iter().zip(&rounds) {
        let middle = |at: usize| median(&mut rounds.iter().map(|figures| figures[at]).collect::<Vec<_>>());
        let busy = (1..=3).map(|at| if at > layout.machines { "-".into() } else { format!("{:.0} ns", middle(at)) });
        text += &table::line([layout.title.to_owned(), table::rate(middle(0))].into_iter().chain(busy));
    }
    println!("### A write across two cores\n\n{text}");
    let gain = show_ratios(rounds[1].iter().zip(&rounds[0]).map(|(two, one)| two[0] / one[0]));
    println!("Writes with the shard on a second core, to both on one: {}.", gain.as_deref().unwrap_or("failed"));
    println!("The time for which each machine is busy with one write. Medians of {}.\n", pace.show());
    Ok(())
}

/// Runs one round. Returns the writes per second, followed by each machine's nanoseconds per write.
fn round(layout: &Layout, cpus: [usize; 2], time: Duration) -> Result<Vec<f64>, String> {
    let mut first = machines::server(layout.machines - 1, layout.clients)?;
    let second = first.split_off(layout.machines - layout.on_second);
    let begin = Instant::now() + LEAD_IN;
    let spent = std::thread::scope(|scope| {
        let cores = [first, second].into_iter().zip(cpus).filter(|(machines, _)| !machines.is_empty());
        let threads: Vec<_> =
            cores.map(|(all, cpu)| scope.spawn(move || drive(all, cpu, begin, begin + time))).collect();
        let join = |thread: std::thread::ScopedJoinHandle<'_, _>| thread.join().unwrap_or(Err("a thread died".into()));
        threads.into_iter().map(join).collect::<Result<Vec<Vec<Spent>>, String>>()
    })?;
    let spent = spent.concat();
    let writes = spent.iter().map(|it| it.answered).sum::<usize>() as f64;
    if writes == 0.0 {
        return Err(format!("{}: no write was answered", layout.title));
    }
    let each = spent.iter().map(|it| it.busy.as_nanos() as f64 / writes);
    Ok([writes / time.as_secs_f64()].into_iter().chain(each).collect())
}

/// One machine's totals during the measured period.
#[derive(Clone, Copy, Default)]
struct Spent {
    busy: Duration,
    answered: usize,
}

/// Runs the machines on `cpu` until `end`, and measures from `begin` on.
fn drive(mut machines: Vec<Box<dyn Machine>>, cpu: usize, begin: Instant, end: Instant) -> Result<Vec<Spent>, String> {
    let mut set = rustix::thread::CpuSet::new();
    set.set(cpu);
    rustix::thread::sched_setaffinity(None, &set).map_err(|e| format!("cannot pin to CPU {cpu}: {e}"))?;
    let mut spent = vec![Spent::default(); machines.len()];
    let mut now = Instant::now();
    while now < end {
        for (machine, spent) in machines.iter_mut().zip(&mut spent) {
            let answered = if machine.has_work() { Some(machine.turn()?) } else { None };
            let start = std::mem::replace(&mut now, Instant::now());
            if let Some(answered) = answered.filter(|_| start >= begin) {
                spent.busy += now - start;
                spent.answered += answered;
            }
        }
    }
    Ok(spent)
}
