//! `ringkeeper rejoin`: lets a member back in that stays out because it has acknowledged writes that its ensemble lacks.

use clap::Args;
use ringkeeper_remote::answers::Rejoin;
use ringkeeper_sys::outln;

use super::server_list;
use crate::ensemble::missing_writes;
use crate::ensemble::requests::ServerArgs;
use crate::error::{Explain, Outcome};

#[derive(Clone, Debug, Args)]
pub struct RejoinArgs {
    /// The id of the member, as `ringkeeper status` shows it.
    id: u64,

    #[command(flatten)]
    server: ServerArgs,
}

pub fn rejoin(args: &RejoinArgs) -> Outcome {
    let (answer, id) = (ask(args).or_code("RK3122")?, args.id);
    match answer.missing_writes.and_then(missing_writes) {
        Some(missing) => {
            outln!(
                "Server {id} rejoins. It sets its files aside in ringkeeper/replaced.*, and copies the leader's data."
            );
            outln!("The ensemble still lacks {missing}. To get them back: `ringkeeper help RingkeeperWritesMissing`");
        }
        None => outln!("Server {id} reports no missing writes: nothing to do."),
    }
    Ok(())
}

/// Asks the named admin ports, and then those of the other members, until the right member answers.
fn ask(args: &RejoinArgs) -> Result<Rejoin, String> {
    let (ensemble, target) = (args.server.ensemble.open()?, format!("/rejoin?server={}", args.id));
    let (mut answered, mut problems) = (Vec::new(), Vec::new());
    for answer in ensemble.ask_in_turn::<Rejoin>(("POST", &target), true)? {
        match answer {
            Ok(answer) if u64::try_from(answer.server) == Ok(args.id) => return Ok(answer),
            Ok(answer) => answered.push(answer.server),
            Err(refusal) => problems.push(refusal.error),
        }
    }
    answered.sort_unstable();
    answered.dedup();
    if !answered.is_empty() {
        problems.push(format!(
            "only {} answered; name the admin port of server {} in --admin",
            server_list(answered),
            args.id
        ));
    }
    problems.dedup();
    Err(problems.join("; "))
}
