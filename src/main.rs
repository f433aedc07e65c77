//! The binary: reads the command line and the configuration, then hands over to the library.
//!
//! Exit codes are Apache's (parity PX-01): 0 normal, 1 unexpected, 2 bad invocation or configuration.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

use std::process::ExitCode;
use std::time::Duration;

use ringkeeper_server::Log;
use ringkeeper_sys::recycler::Recycler;
use ringkeeper_sys::{out, output};
use ringkeeper_tools as tools;
use tools::error::{CommandError, Explain, Form, Outcome};
use tools::operate;
use tools::shell::with_zkcli_hint;

mod cli;

use cli::{Cli, Command, log};

// Keeps freed memory blocks for reuse, in front of the system allocator.
#[global_allocator]
static ALLOCATOR: Recycler = Recycler;

fn main() -> ExitCode {
    abort_on_panic();
    if let Some(code) = tools::shell::run_as_guard() {
        return code;
    }
    // If the binary is called as zkServer.sh, zkCli.sh or zkCleanup.sh, it behaves like that script.
    if let Some(code) = tools::shell::run_as_script_in(|| Some(tools::container::own_zoo_cfg()?.parent()?.to_owned())) {
        return code;
    }
    let words = Vec::from_iter(std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()));
    let form = cli::error_form::of(&words);
    let report = |error: CommandError| ExitCode::from(error.report(form));
    let code = read_command_line(&words, form).and_then(run).unwrap_or_else(report);
    let Some(error) = output::failure() else { return code };
    let failed = report(CommandError::new("RK1405", format!("cannot write to standard output: {error}")));
    if code == ExitCode::SUCCESS { failed } else { code }
}

/// A command that returns an `ExitCode` has reported its errors by itself.
fn run(Cli { command, log }: Cli) -> Outcome<ExitCode> {
    log::start(&log)?;
    cli::manual::offer_to_console();
    let serve = |request| tools::serve::run(request, log::follow);
    match command {
        Command::Serve(args) if args.temporary => tools::serve::run_temporary(),
        Command::Serve(args) => serve(args.configured.request()?),
        Command::Container(args) => tools::container::run(&args, serve),
        Command::Health(args) => tools::health::run(&args),
        Command::Adopt(args) => tools::adopt::run(&args),
        Command::CheckConfig(args) => return tools::check::check_config(&args),
        Command::Tune(args) => tools::tune::run(&args, &args.config()?).or_code("RK1404"),
        Command::Help(args) => cli::manual::help(&args),
        Command::Explain(args) => cli::manual::explain(&args),
        Command::Shell(args) => match args.help_topic() {
            Some(command) => cli::help_of_shell(command),
            None => return Ok(tools::shell::run(*args)),
        },
        Command::Completions { shell } => return Ok(cli::completions(shell)),
        Command::Cert(args) => tools::cert::make(&args).map(|lines| out!("{lines}")).or_code("RK1205"),
        Command::Bench(args) => tools::bench::run(*args),
        Command::SuperUser(args) => tools::super_user::run(&args).or_code("RK1206"),
        Command::Access(args) => tools::access::run(&args),
        Command::Status(args) => tools::status::run(&args),
        Command::Profile(args) => cli::profile::run(&args).or_code("RK6051"),
        Command::Backup(args) => tools::backup::run(&args),
        Command::History(args) => tools::history::history(&args),
        Command::Undo(args) => tools::history::undo(&args),
        Command::EndSession(args) => tools::end_session::run(&args),
        Command::Member(args) => operate::member(&args),
        Command::OkToStop(args) => operate::ok_to_stop(&args),
        Command::Slow(args) => operate::slow(&args),
        Command::Inspect(args) => operate::inspect(&args),
        Command::Recover(args) => operate::recover(&args),
        Command::Detach(args) => tools::container::detach(&args),
        Command::Import(args) => tools::convert::import(&args),
        Command::Purge(args) => operate::purge(&args),
        Command::Rejoin(args) => operate::rejoin(&args),
        Command::Handover(args) => operate::handover(&args),
        Command::Export(args) => tools::convert::export(&args),
    }
    .map(|()| ExitCode::SUCCESS)
}

/// Parses the command line. After printing the help, returns a silent error with exit code 0.
fn read_command_line(words: &[String], form: Form) -> Outcome<Cli> {
    let message = match cli::profile::parse() {
        Ok(Ok(cli)) => return Ok(cli),
        Ok(Err(error)) if words.first().is_some_and(|it| it == "shell") => with_zkcli_hint(error),
        Ok(Err(error)) => cli::suggest::with_tips(error, words),
        Err(why) => return Err(CommandError::new("RK6050", why).with_exit_code(2)),
    };
    cli::show(message, form)
}

/// How long printing a panic and its backtrace may take.
const PANIC_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes a panic in any thread abort the process, in every build profile. The other threads must not continue without
/// it.
fn abort_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // The panic message bypasses the log's queue and could block forever on standard error, so abort after a
        // timeout.
        let _ = std::thread::Builder::new().spawn(|| {
            std::thread::sleep(PANIC_TIMEOUT);
            std::process::abort();
        });
        // Flush the log. If that fails, standard error is blocked or broken, so the panic cannot be printed.
        if Log::finish("") {
            default_hook(panic);
        }
        std::process::abort();
    }));
}
