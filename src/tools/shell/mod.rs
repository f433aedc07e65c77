//! `ringkeeper shell`, and the replacements for Apache's scripts, which run when the binary is called by a script's
//! name.
//! The shell is an ordinary client, so it works with any ZooKeeper-compatible server.
//!
//! ```text
//!   args.rs      the commands and their options     browse.rs    ls, tree, du, find, grep
//!   context.rs   what all commands share            show.rs      cat, stat
//!   failure.rs   exit codes                         write.rs     create, set, put, touch
//!   output.rs    tables, plain text, JSON           edit.rs, acl.rs, txn.rs   edit, acl, txn
//!   text.rs      sizes, times, escaping              copy/        cp, mv, diff, sync
//!   paths.rs     relative paths                     watch.rs     watch, tail
//!   walk.rs      reads a subtree                    lock.rs      lock, elect
//!   batch.rs     makes many changes                 who.rs       who, owner, watchers
//!   signals.rs, child.rs   Ctrl-C, programs         top.rs       the load, live
//!   prompt.rs, complete.rs   the terminal           server_info.rs  what servers know of their clients
//!   past.rs      --at: znodes from the history      zkcli_hints.rs  hints for zkCli.sh's commands
//!   java_login.rs  a SASL login from a JAAS file    path_rates.rs  the load of each path, for top
//!   job/         the program of lock and elect      lock_names.rs  their znodes' names
//!   exposure.rs  who may read a new znode           preflight.rs  refusals that can be foreseen
//!   given.rs     the options for a printed command  remove.rs    rm
//!
//!   zkcli/, zkserver.rs, zkcleanup.rs, installation.rs   Apache's scripts
//! ```

pub(crate) mod acl;
pub(crate) mod args;
pub(crate) mod batch;
mod browse;
mod child;
mod complete;
pub(crate) mod context;
mod copy;
mod edit;
mod exposure;
pub(crate) mod failure;
pub(crate) mod given;
mod grep;
mod installation;
mod java_login;
mod job;
mod lock;
mod lock_names;
pub(crate) mod output;
mod past;
mod path_rates;
pub(crate) mod paths;
mod pattern;
pub(crate) mod preflight;
mod prompt;
mod quota;
mod remove;
mod server_info;
pub(crate) mod show;
pub(crate) mod signals;
pub(crate) mod text;
mod top;
mod txn;
pub(crate) mod walk;
mod watch;
mod who;
mod write;
mod zkcleanup;
mod zkcli;
mod zkcli_hints;
mod zkserver;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

pub use args::ShellArgs;
use args::{Command, Invocation};
use context::Shell;
use installation::Installation;

use crate::error::Outcome;
pub use job::run_as_guard;
pub(crate) use signals::{with_interrupt_message, with_orderly_interrupt};
pub use zkcli_hints::with_zkcli_hint;

/// Runs the given command. Without one, reads commands from the prompt or from standard input.
pub fn run(args: ShellArgs) -> ExitCode {
    let mut form = args.flags.error_form();
    let outcome = Shell::new(&args).and_then(|mut shell| match args.command {
        Some(Invocation::Command(command)) => execute(&shell, *command),
        Some(Invocation::Help { .. }) => unreachable!("the caller shows the help"),
        None if io::stdin().is_terminal() => prompt::run_interactive(&mut shell),
        // The line that has failed may have flags of its own.
        None => prompt::read_script(&mut shell).inspect_err(|_| form = shell.flags.error_form()),
    });
    ExitCode::from(outcome.map_or_else(|failure| failure.report(form), |()| 0))
}

/// Does the work of Apache's script, if the binary was called by the name of one.
/// `config_dir` supplies the configuration directory if no flag or variable names it.
pub fn run_as_script_in(config_dir: impl FnOnce() -> Option<PathBuf>) -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    let called_as = PathBuf::from(arguments.next()?);
    let script = match called_as.file_stem()?.to_str()? {
        "zkCleanup" => zkcleanup::run,
        "zkCli" => zkcli::run,
        "zkServer" => zkserver::run,
        _ => return None,
    };
    let words: Vec<String> = arguments.map(|word| word.to_string_lossy().into_owned()).collect();
    let mut words = words.as_slice();
    let installation = Installation::find(&called_as, &mut words, config_dir());
    Some(script(installation, words))
}

fn execute(shell: &Shell, command: Command) -> Outcome {
    match command {
        Command::Ls(args) => browse::ls(shell, &args),
        Command::Tree(args) => browse::tree(shell, &args),
        Command::Find(args) => browse::find(shell, &args),
        Command::Grep(args) => grep::grep(shell, &args),
        Command::Du(args) => browse::du(shell, &args),
        Command::Cat(args) => show::cat(shell, &args),
        Command::Stat { path, when } => show::stat(shell, &path, &when),
        Command::Create(args) => write::create(shell, &args),
        Command::Set(args) => write::set(shell, &args),
        Command::Put(args) => write::put(shell, &args),
        Command::Touch(args) => write::touch(shell, &args),
        Command::Edit { path } => edit::edit(shell, &path),
        Command::Rm(args) => remove::rm(shell, &args),
        Command::Acl(args) => acl::acl(shell, &args),
        Command::Quota(command) => quota::quota(shell, &command),
        Command::Txn { operations } => txn::txn(shell, operations),
        Command::Cp { recursive, ends } => copy::cp(shell, &ends, recursive),
        Command::Mv(args) => copy::mv(shell, &args),
        Command::Diff(args) => copy::diff(shell, &args),
        Command::Sync(ends) => copy::sync(shell, &ends),
        Command::Watch(args) => watch::watch(shell, &args),
        Command::Tail(args) => watch::tail(shell, &args),
        Command::Lock(args) => lock::lock(shell, &args),
        Command::Elect(args) => lock::elect(shell, &args),
        Command::Who { path } => who::who(shell, &path),
        Command::Owner { path } => who::owner(shell, &path),
        Command::Watchers { path, recursive } => who::watchers(shell, &path, recursive),
        Command::Whoami => who::who_am_i(shell),
        Command::Top(args) => top::top(shell, &args),
        Command::Word { word } => top::word(shell, &word),
    }
}
