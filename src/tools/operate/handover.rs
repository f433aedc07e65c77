//! `ringkeeper handover`: asks a server to give its leadership to another one.

use clap::Args;
use ringkeeper_remote::answers::Handover;
use ringkeeper_remote::codes::Code;
use ringkeeper_sys::outln;

use crate::ensemble::requests::ServerArgs;
use crate::error::{Explain, Outcome};

#[derive(Clone, Debug, Args)]
pub struct HandoverArgs {
    /// The next leader [default: the follower with the highest priority, then the nearest].
    #[arg(long, value_name = "ID")]
    to: Option<u64>,

    #[command(flatten)]
    server: ServerArgs,
}

pub fn handover(args: &HandoverArgs) -> Outcome {
    let Handover { leader, server, ms, .. } = ask(args).or_code("RK7002")?;
    match (ms, server.filter(|_| args.to.is_none())) {
        (Some(ms), _) => outln!("Server {leader} leads now; the handover took {ms} ms."),
        (None, None) => outln!("Server {leader} leads: nothing to do."),
        (None, Some(asked)) => {
            outln!("Server {leader} leads. Server {asked} is not the leader, so nothing was changed.");
            outln!("To move leadership, use --to ID, or name the leader in --admin.");
        }
    }
    Ok(())
}

fn ask(args: &HandoverArgs) -> Result<Handover, String> {
    let target = args.to.map_or("/handover".to_owned(), |to| format!("/handover?to={to}"));
    let mut last = Err(String::new());
    // With `--to`, the leader must be found, so the other members are asked after the named ones. Without `--to`, the
    // user only wants the named servers not to lead, so no other member is asked.
    let ensemble = args.server.ensemble.open()?;
    for answer in ensemble.ask_in_turn::<Handover>(("POST", &target), args.to.is_some())? {
        // Go on to the next server only if this one is not the leader. Once the leader has answered, a further request
        // could reach the new leader, and move leadership a second time.
        let is_from_follower = match &answer {
            Ok(answer) => !answer.moved && args.to.is_none(),
            Err(refusal) => matches!(refusal.code, Code::NotLeader | Code::NoLeader),
        };
        last = answer.map_err(|it| it.error);
        if !is_from_follower {
            break;
        }
    }
    last
}
