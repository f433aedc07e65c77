//! `ringkeeper end-session`: an operator ends a client's session, through the admin port of any member.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use ringkeeper_client::{Error, Options};
use ringkeeper_remote::answers::{EndedSession, MemberReport};
use ringkeeper_remote::http;
use ringkeeper_sys::{errln, outln};
use ringkeeper_wire::base::SessionId;
use serde_json::json;

use crate::ensemble::requests::ServerArgs;
use crate::error::{Explain, Outcome};
use crate::operate::with_progress;

/// How often, and at which interval, the command looks for another member after its member has failed.
const ATTEMPTS_MAX: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A member refuses a request at once. So a request that is still open after this time is waiting for the client.
const REFUSAL_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, clap::Args)]
pub struct EndSessionArgs {
    /// The session id (0x..., or decimal), from `shell who`, the console, or a znode's ephemeralOwner.
    #[arg(value_name = "ID", value_parser = crate::parse_session, allow_negative_numbers = true)]
    session: SessionId,

    /// Do not wait until the client has given up its locks. Safe only if you have stopped it.
    #[arg(long)]
    now: bool,

    /// Print JSON.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

pub fn run(args: &EndSessionArgs) -> Outcome {
    let session = args.session;
    let answer = end(args).or_code("RK4031")?;
    match answer.ephemerals {
        _ if args.json => outln!("{}", json!(answer)),
        0 => outln!("Session {session} has ended. It had no ephemeral znodes."),
        1 => outln!("Session {session} has ended, and its ephemeral znode is deleted."),
        count => outln!("Session {session} has ended, and its {count} ephemeral znodes are deleted."),
    }
    Ok(())
}

fn end(args: &EndSessionArgs) -> Result<EndedSession, String> {
    let (session, ensemble) = (args.session, args.server.ensemble.open()?);
    let (options, mut server) = (&ensemble.options, ensemble.any()?.to_string());
    // If this fails, the request itself reports why.
    let inquire = |server: &str| http::request(options, server, "GET", &format!("/member?session={session}"));
    let wait = MemberReport::of(inquire(&server).unwrap_or_default()).end_wait.unwrap_or_default();
    let waits = wait.holders > 0 && !args.now;
    let (_running, ended) = channel::<()>();
    if waits {
        let time = wait.duration_text();
        std::thread::spawn(move || {
            if ended.recv_timeout(REFUSAL_TIME) == Err(RecvTimeoutError::Timeout) {
                errln!("Waiting until the client of session {session} must have given up its locks: {time}.");
            }
        });
    }
    let patient = Options { connect_timeout: options.connect_timeout + wait.limit(), ..options.clone() };
    let (started_at, mut attempts) = (Instant::now(), 0);
    loop {
        let is_again = attempts > 0;
        let target = format!("/end-session?session={session}&now={}&again={is_again}", args.now);
        let ask = || http::parse(&server, http::request_logged_in(&patient, &server, "POST", &target)?);
        attempts += 1;
        let why = match with_progress(&format!("waiting for {server}"), ask) {
            // The session may have ended between two requests.
            Ok(answer) if is_again => return Ok(EndedSession { ephemerals: wait.ephemerals, ..answer }),
            Ok(answer) => return Ok(answer),
            Err(Error::Unreachable(why)) if !waits => return Err(format!("{why}. {}", crate::OPEN_ADMIN_PORT)),
            Err(why) => why,
        };
        // A connection that breaks can look like a refusal, so ask whether the member still answers.
        let has_member_failed = waits && (matches!(why, Error::Unreachable(_)) || inquire(&server).is_err());
        if !has_member_failed {
            return Err(why.to_string());
        }
        if attempts > ATTEMPTS_MAX || started_at.elapsed() > 2 * wait.limit() {
            return Err(format!("{server} has stopped answering. The session may have ended or not, so ask again"));
        }
        // The leader goes on meanwhile, and any member can report the outcome.
        std::thread::sleep(RETRY_INTERVAL);
        server = ensemble.any().map_or(server, |it| it.to_string());
    }
}
