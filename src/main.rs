//! The binary: reads the command line and the configuration, then hands over to the library.
//!
//! Exit codes are Apache's (parity PX-01): 0 normal, 1 unexpected, 2 bad invocation or configuration.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use ringkeeper_bench::BenchCommand;
use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::{Config, Request};
use ringkeeper_server::{Log, ServeError};
use ringkeeper_sys::recycler::Recycler;
use ringkeeper_sys::{errln, out, outln, output};
use ringkeeper_tools::error::{CommandError, Explain, Form, Outcome};
use ringkeeper_tools::operate;
use ringkeeper_tools::service::{self, RootServer, ServerFiles};
use ringkeeper_tools::shell::{with_interrupt_message, with_zkcli_hint};

mod cli;

use cli::access::Task;
use cli::args::{CheckArgs, ExportArgs, ImportArgs};
use cli::{Cli, Command, check, log};

// Keeps freed memory blocks for reuse, in front of the system allocator.
#[global_allocator]
static ALLOCATOR: Recycler = Recycler;

fn main() -> ExitCode {
    abort_on_panic();
    if let Some(code) = ringkeeper_tools::shell::run_as_guard() {
        return code;
    }
    // If the binary is called as zkServer.sh, zkCli.sh or zkCleanup.sh, it behaves like that script.
    if let Some(code) =
        ringkeeper_tools::shell::run_as_script_in(|| Some(cli::container::own_zoo_cfg()?.parent()?.to_owned()))
    {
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
    match command {
        Command::Serve(args) => serve(args.request()?),
        Command::Container(args) => cli::container::run(&args, serve),
        Command::Health(args) => cli::health::run(&args),
        Command::Adopt(args) => cli::adopt::run(&args),
        Command::CheckConfig(args) => return check_config(&args),
        Command::Tune(args) => cli::tune::run(&args, &args.config()?).or_code("RK1404"),
        Command::Help(args) => cli::manual::help(&args),
        Command::Explain(args) => cli::manual::explain(&args),
        Command::Shell(args) => return Ok(ringkeeper_tools::shell::run(*args)),
        Command::Completions { shell } => return Ok(cli::completions(shell)),
        Command::Cert(args) => cli::cert::make(&args).map(|lines| out!("{lines}")).or_code("RK1205"),
        Command::Bench(args) => bench(*args),
        Command::SuperUser(args) => cli::super_user::run(&args).or_code("RK1206"),
        Command::Access(args) => match args.task {
            Task::AddUser(args) => cli::access::add_user(&args).or_code("RK1207"),
            Task::Refusals(args) => ringkeeper_tools::access::refusals(&args),
            Task::Suggest(args) => ringkeeper_tools::access::suggest(&args),
        },
        Command::Status(args) => ringkeeper_tools::status::run(&args),
        Command::Profile(args) => cli::profile::run(&args).or_code("RK6051"),
        Command::Backup(args) => ringkeeper_tools::backup::run(&args),
        Command::History(args) => ringkeeper_tools::history::history(&args),
        Command::Undo(args) => ringkeeper_tools::history::undo(&args),
        Command::EndSession(args) => ringkeeper_tools::end_session::run(&args),
        Command::Member(args) => operate::member(&args),
        Command::OkToStop(args) => operate::ok_to_stop(&args),
        Command::Slow(args) => operate::slow(&args),
        Command::Inspect(args) => operate::inspect(&args),
        Command::Recover(args) => operate::recover(&args),
        Command::Detach(args) => cli::container::detach(&args),
        Command::Import(args) => import(&args),
        Command::Purge(args) => operate::purge(&args),
        Command::Rejoin(args) => operate::rejoin(&args),
        Command::Handover(args) => operate::handover(&args),
        Command::Export(args) => export(&args),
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
    if !message.use_stderr() {
        output::record(message.print());
        return Err(CommandError::silent(0));
    }
    if form == Form::Text {
        message.exit();
    }
    let text = message.to_string();
    Err(CommandError::new("RK1007", text.trim_start_matches("error: ").trim_end()).with_exit_code(2))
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

fn serve(request: Request) -> Outcome {
    let config = Config::load_to_start(&request)?;
    log::follow(&config);
    if config.server.has_huge_pages
        && let Err(why) = cli::huge_pages::turn_on(config.config_file.as_deref())
    {
        tracing::warn!(code = "RK1306", "ringkeeper.hugePages has no effect: {why}");
    }
    cli::kerberos::apply(&config).or_code("RK1204")?;
    Log::detach().map_err(|error| CommandError::new("RK1303", error).about("cannot start the logging thread"))?;
    if config.config_file.is_none() {
        let (address, data) = (config.client.client_addr, config.journal.data_dir.display());
        tracing::info!(
            "no config file: standalone on {}, data in {data}",
            address.map_or("no port".to_owned(), |at| at.to_string())
        );
    }
    log::notices(&config.warnings);
    cli::kerberos::unusable_keys(&config).iter().for_each(|why| tracing::error!(code = "RK1204", "{why}"));
    let thread_plan = ThreadPlan::new(&check::topology()?, &config)?;
    check::thread_plan_lines(&thread_plan).into_iter().for_each(|line| tracing::info!("{line}"));
    // SIGHUP loads `request` again, and `on_taken` then applies the new log level.
    let source = ringkeeper_server::Source { request, on_taken: log::follow };
    // If root runs the server on the systemd service's data, return the files to the service's user afterwards.
    let as_root = RootServer::detect(&config).inspect(|it| tracing::warn!(code = "RK2115", "{}", it.warning()));
    let outcome = ringkeeper_server::run_server(&config, &thread_plan.executors, source);
    if let Some(Err(why)) = as_root.map(|it| it.give_files_back()) {
        tracing::warn!(code = "RK2115", "{why}");
    }
    outcome.map(|()| _ = Log::finish("")).map_err(|error| {
        let is_about_data = matches!(error, ServeError::Lock(_) | ServeError::Boot(_));
        let advice = is_about_data.then(|| service::ownership_advice(&config)).flatten();
        CommandError::from(error).after(advice.map(|advice| format!("{advice}. The error was: ")).unwrap_or_default())
    })
}

fn check_config(args: &CheckArgs) -> Outcome<ExitCode> {
    let mut serve = args.serve.clone();
    if serve.positional.is_empty() {
        serve.positional.extend(cli::container::own_zoo_cfg().map(|file| file.display().to_string()));
    }
    Ok(check::run(args, &serve.request()?, &check::topology()?).into())
}

fn import(args: &ImportArgs) -> Outcome {
    let log_dir = args.apache_log_dir.as_deref();
    let (trust_empty, ignore_digest) = (args.trust_empty, args.ignore_digest);
    let options = ringkeeper_convert::ImportOptions { trust_empty, ignore_digest, ..Default::default() };
    let server_files = ServerFiles::of_data(&args.data_dir, args.data_log_dir.as_ref().unwrap_or(&args.data_dir));
    convert(&args.data_dir, |progress| {
        let report = ringkeeper_convert::import(
            &args.apache_dir,
            log_dir,
            &args.data_dir,
            args.data_log_dir.as_deref(),
            &options,
            progress,
        )?;
        server_files.give_to_server().map_err(ringkeeper_convert::ConvertError::Refused)?;
        Ok(report)
    })
}

fn export(args: &ExportArgs) -> Outcome {
    let log_dir = args.data_log_dir.as_ref().unwrap_or(&args.data_dir);
    convert(&args.apache_dir, |progress| {
        ringkeeper_sys::layout::check_roles(&args.data_dir, log_dir)
            .map_err(|error| ringkeeper_convert::ConvertError::Refused(error.to_string()))?;
        let dirs = ringkeeper_server::DataDirs::new(&args.data_dir, log_dir);
        let options = ringkeeper_convert::ExportOptions { apache_keeps_ttl_znodes: args.extended_types_enabled };
        let report = ringkeeper_convert::export(&args.data_dir, &dirs, &args.apache_dir, options, progress)?;
        // The destination may be a container's volume, on which Apache now has the newest data.
        ringkeeper_convert::blocker::remove(&args.apache_dir.join(ringkeeper_sys::layout::APACHE)).map(|()| report)
    })
    .map_err(cli::with_ttl_hint)
}

fn bench(mut command: BenchCommand) -> Outcome {
    let removal = |(servers, root)| format!("`ringkeeper shell -s {servers} rm -r {root}`");
    let removals = Vec::from_iter(command.name_roots().into_iter().map(removal)).join(", then ");
    let interrupt_message = format!("the znodes of this run stay: {removals} deletes them");
    with_interrupt_message(&interrupt_message, || ringkeeper_bench::run_command(command)).or_code("RK1401")
}

/// Runs a conversion, with its progress on standard error and what it did on standard output.
fn convert(
    target: &Path,
    job: impl FnOnce(&mut dyn FnMut(&str)) -> Result<ringkeeper_convert::Report, ringkeeper_convert::ConvertError>,
) -> Outcome {
    let interrupt_message = format!(
        "the source is unchanged, and {} may have an unfinished file `.tmp-*`: run this again",
        target.display()
    );
    let report = with_interrupt_message(&interrupt_message, || job(&mut |line| errln!("{line}")))?;
    outln!("{report}");
    Ok(())
}
