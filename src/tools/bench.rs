//! `bench`: runs the load generator.

use ringkeeper_bench::BenchCommand;

use crate::error::{Explain, Outcome};
use crate::shell::with_interrupt_message;

pub fn run(mut command: BenchCommand) -> Outcome {
    let removal = |(servers, root)| format!("`ringkeeper shell -s {servers} rm -r {root}`");
    let removals = Vec::from_iter(command.name_roots().into_iter().map(removal)).join(", then ");
    let interrupt_message = format!("the znodes of this run stay: {removals} deletes them");
    with_interrupt_message(&interrupt_message, || ringkeeper_bench::run_command(command)).or_code("RK1401")
}
