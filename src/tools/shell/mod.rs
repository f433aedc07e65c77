//! `ringkeeper shell`, and the replacements for Apache's scripts, which run when the binary is called by a script's
//! name.
//! The shell is an ordinary client, so it works with any ZooKeeper-compatible server.
//!
//! ```text
//!   args.rs         the commands and their options       browse.rs       ls, tree, du, find, grep
//!   prompt.rs, complete.rs   the terminal                show.rs         cat, stat
//!   past.rs         --at: znodes from the history        write.rs        create, set, put, touch
//!   exposure.rs     who may read a new znode             remove.rs       rm
//!   server_info.rs  what servers know of their clients   edit.rs, acl.rs, txn.rs   edit, acl, txn
//!   path_rates.rs   the load of each path, for top       copy/           cp, mv, diff, sync
//!   child.rs, job/  the programs that commands run       watch.rs        watch, tail
//!   lock_names.rs   the znodes of lock and elect         lock.rs         lock, elect
//!   java_login.rs   a SASL login from a JAAS file        who.rs          who, owner, watchers
//!   zkcli_hints.rs  hints for zkCli.sh's commands        top.rs          the load, live
//!
//!   zkcli/, zkserver.rs, zkcleanup.rs, installation.rs   Apache's scripts
//! ```

mod acl;
mod args;
mod browse;
mod child;
mod complete;
mod copy;
mod edit;
mod exposure;
mod grep;
mod installation;
mod java_login;
mod job;
mod lock;
mod lock_names;
mod past;
mod path_rates;
mod pattern;
mod prompt;
mod quota;
mod remove;
mod server_info;
mod show;
mod top;
mod txn;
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
use installation::Installation;
use ringkeeper_client::Options;

use crate::error::{Kind, Outcome};
use crate::znodes::context::Context;
pub use job::run_as_guard;
pub use zkcli_hints::with_zkcli_hint;

/// Runs the given command. Without one, reads commands from the prompt or from standard input.
pub fn run(args: ShellArgs) -> ExitCode {
    let mut form = args.flags.error_form();
    let outcome = open(&args).and_then(|mut shell| match args.command {
        Some(Invocation::Command(command)) => execute(&shell, *command),
        Some(Invocation::Help { .. }) => unreachable!("the caller shows the help"),
        None if io::stdin().is_terminal() => prompt::run_interactive(&mut shell),
        // The line that has failed may have flags of its own.
        None => prompt::read_script(&mut shell).inspect_err(|_| form = shell.flags.error_form()),
    });
    ExitCode::from(outcome.map_or_else(|failure| failure.report(form), |()| 0))
}

fn open(args: &ShellArgs) -> Outcome<Context> {
    if args.connect.server.starts_with('/') {
        return Err(Kind::Usage.because("-s names the servers here; `stat PATH` prints what zkCli.sh's -s does"));
    }
    let options = args.connect.options().map_err(|why| Kind::Usage.because(why))?;
    let options = Options { accepts_read_only: args.read_only, ..options };
    Ok(Context { given: args.given.clone(), ..Context::with(options, args.admin.list.clone(), args.flags) })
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

fn execute(shell: &Context, command: Command) -> Outcome {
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
