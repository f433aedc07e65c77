//! `bench`: runs the load generator.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use ringkeeper_bench::{BenchCommand, interrupt};
use ringkeeper_client::{Options, at_once};

use crate::ensemble::Ensemble;
use crate::error::{CommandError, Explain, Outcome};
use crate::signals::with_orderly_interrupt;

pub fn run(mut command: BenchCommand) -> Outcome {
    command.ask_placement_with(placements);
    let removals = OnceLock::new();
    let removal = |(servers, root)| format!("`ringkeeper shell -s {servers} rm -r {root}`");
    let on_roots = |roots: Vec<_>| _ = removals.set(Vec::from_iter(roots.into_iter().map(removal)).join(", then "));
    let unfinished_state = || match removals.get() {
        Some(removals) => format!("the znodes of this run stay: {removals} deletes them"),
        None => "nothing was changed".to_owned(),
    };
    let (outcome, signal) = with_orderly_interrupt(interrupt::request, unfinished_state, || {
        ringkeeper_bench::run_command(command, on_roots)
    });
    match (outcome, signal) {
        (Err(why), _) if why != interrupt::INTERRUPTED => Err(why).or_code("RK1401"),
        (_, Some(signal)) => Err(CommandError::silent(128 + signal as u8)),
        (_, None) => Ok(()),
    }
}

/// Leaves out the servers whose admin port does not answer, or does not tell.
fn placements(options: &Options, admin: Option<&str>) -> BTreeMap<String, String> {
    let Ok(ensemble) = Ensemble::new(options.clone(), admin) else { return BTreeMap::new() };
    let ask = |address: &_| {
        let identity = ensemble.identify(address).ok()?;
        let name = identity.id.map_or("the server".to_owned(), |id| format!("server {id}"));
        // A variable may name the admin port of other servers.
        options.servers.iter().any(|it| Some(it.port) == identity.client_port).then_some((name, identity.placement?))
    };
    let found: Vec<_> = at_once(ensemble.ports(), ask);
    found.into_iter().flatten().collect()
}
