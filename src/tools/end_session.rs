//! `ringkeeper end-session`: the super user ends a client's session, through the admin port of any member.

use std::process::ExitCode;

use ringkeeper_history::json::parse_hex;
use ringkeeper_wire::base::SessionId;

use crate::operate::admin_port::AdminPort;

#[derive(Clone, Debug, clap::Args)]
pub struct EndSessionArgs {
    /// The session id (0x...), from `shell who`, the console, or a znode's ephemeralOwner.
    #[arg(value_name = "ID", value_parser = parse_session)]
    session: SessionId,

    /// Print JSON.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: AdminPort,
}

fn parse_session(text: &str) -> Result<SessionId, &'static str> {
    parse_hex(text).map(SessionId).ok_or("a session is written as 0x and at most 16 hexadecimal digits")
}

pub fn run(args: &EndSessionArgs) -> ExitCode {
    let session = args.session;
    let answer = match args.server.ask_any("POST", &format!("/end-session?session={session}")) {
        Ok(answer) => answer,
        Err(why) => {
            eprintln!("ringkeeper: {why} [RK4031]");
            return ExitCode::FAILURE;
        }
    };
    match answer["ephemerals"].as_u64().unwrap_or(0) {
        _ if args.json => println!("{answer}"),
        0 => println!("Session {session} has ended. It had no ephemeral znodes."),
        1 => println!("Session {session} has ended, and its ephemeral znode is deleted."),
        count => println!("Session {session} has ended, and its {count} ephemeral znodes are deleted."),
    }
    ExitCode::SUCCESS
}
