//! `ringkeeper slow`: a server's last slow requests, from its admin port.

use clap::Args;
use ringkeeper_remote::SlowRequest;
use ringkeeper_sys::{errln, outln};
use ringkeeper_wire::base::WallMs;

use super::records::utc;
use crate::ensemble::requests::ServerArgs;
use crate::error::{Explain, Outcome};

#[derive(Clone, Debug, Args)]
pub struct SlowArgs {
    /// Show only the newest COUNT requests.
    #[arg(long, value_name = "COUNT")]
    last: Option<usize>,

    /// Print JSON, one object per line.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

/// Prints the slow requests, oldest first.
pub fn slow(args: &SlowArgs) -> Outcome {
    let requests = fetch(args).or_code("RK6011")?;
    if requests.is_empty() {
        errln!("No request was slow since startup.");
    }
    let lines = requests.iter().take(args.last.unwrap_or(usize::MAX)).rev().map(|request| match args.json {
        true => serde_json::to_string(request).expect("its keys are strings"),
        false => line(request),
    });
    lines.for_each(|line| outln!("{line}"));
    Ok(())
}

fn fetch(args: &SlowArgs) -> Result<Vec<SlowRequest>, String> {
    let mut all: Vec<SlowRequest> = Vec::new();
    for answer in args.server.ensemble.open()?.ask_in_turn(("GET", "/slow"), false)? {
        let is_first = all.is_empty();
        all.append(&mut answer.map_err(|it| it.error)?);
        if !is_first {
            all.sort_by_key(|request| std::cmp::Reverse(request.time));
        }
    }
    Ok(all)
}

fn line(request: &SlowRequest) -> String {
    let SlowRequest { op, total_ms, stage, session, address, .. } = request;
    let stages: Vec<String> = request.stages_ms.iter().map(|(stage, ms)| format!("{stage} {ms}")).collect();
    format!(
        "{} {op} {}{} {total_ms} ms, most in {stage}: {}; session {session}, {address}",
        utc(WallMs(request.time)),
        request.path.as_deref().unwrap_or("-").escape_debug(),
        request.error.as_ref().map_or(String::new(), |error| format!(" ({error})")),
        stages.join(", ")
    )
}
