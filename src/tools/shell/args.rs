//! The commands of `ringkeeper shell`, and their common options. Each command's own options are in its module.

use clap::{Args, Subcommand};
use ringkeeper_remote::{AdminArg, ConnectArgs};

use super::past::When;
use super::{acl, browse, copy, grep, lock, quota, remove, show, top, watch, write};
use crate::znodes::context::CommonFlags;
use crate::znodes::given::GivenConnection;

#[derive(Debug, Args)]
#[command(mut_arg("admin", |arg| arg.global(true).help_heading("Connection").help(
    "A ringkeeper server's admin address, for --at, who, owner, watchers and top [default: found from --server, usually \
     port 8080]"
)))]
pub struct ShellArgs {
    #[command(subcommand)]
    pub(super) command: Option<Invocation>,
    #[command(flatten)]
    pub(super) given: GivenConnection,
    #[command(flatten)]
    pub(super) flags: CommonFlags,
    #[command(flatten)]
    pub(super) admin: AdminArg,
    /// Reject every write, and accept a read-only server that has no quorum
    #[arg(long, global = true, help_heading = "Connection")]
    pub(super) read_only: bool,
    #[command(flatten)]
    pub(super) connect: ConnectArgs,
}

impl ShellArgs {
    /// The command that `shell help` names, if this is a request for help. The caller must answer that itself.
    pub fn help_topic(&self) -> Option<&[String]> {
        if let Some(Invocation::Help { command }) = &self.command { Some(command) } else { None }
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum Invocation {
    #[command(flatten)]
    Command(Box<Command>),
    /// Describe a command
    Help { command: Vec<String> },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the children of a znode
    Ls(browse::Ls),
    /// Draw a subtree
    Tree(browse::Tree),
    /// Find znodes by name, age, size or owner
    #[command(after_help = "Example: find /app --name 'task-*' --older 7d")]
    Find(browse::Find),
    /// Search the values of a subtree
    Grep(grep::Grep),
    /// Count the znodes and bytes below each child, largest first
    Du(browse::Du),
    /// Print a value
    #[command(visible_alias = "get")]
    Cat(show::Cat),
    /// Print the versions, times and owner of a znode
    Stat {
        #[arg(default_value = ".")]
        path: String,
        #[command(flatten)]
        when: When,
    },
    /// Create a znode
    #[command(after_help = "Example: create -p /app/config --file config.json")]
    Create(write::Create),
    /// Change a value
    Set(write::Set),
    /// Create a znode, or overwrite its value
    #[command(after_help = "Example: put -p /app/config --file config.json")]
    Put(write::Put),
    /// Create znodes, or rewrite their values to trigger watches
    Touch(write::Touch),
    /// Edit a value in $EDITOR, without overwriting a concurrent change
    Edit { path: String },
    /// Delete znodes
    #[command(visible_alias = "delete")]
    Rm(remove::Rm),
    /// Print or change a znode's ACL
    #[command(after_help = "Example: acl -r /app auth::cdrwa world:anyone:r")]
    Acl(acl::AclArgs),
    /// List, set and remove quotas
    #[command(subcommand, after_help = "Example: quota set /app --znodes 10000 --bytes 50M")]
    Quota(quota::Quota),
    /// Apply several changes in one atomic transaction
    #[command(after_help = "Example: txn 'check /app 3' 'set /app/mode blue' 'rm /app/old'")]
    Txn {
        /// create, set, rm, or check PATH VERSION [default: one operation per line of standard input]
        #[arg(value_name = "OPERATION")]
        operations: Vec<String>,
    },
    /// Copy between znodes, ensembles, directories and JSON lines
    #[command(after_help = "Example: cp -r /app json:app.jsonl")]
    Cp {
        /// Include all descendants
        #[arg(short, long)]
        recursive: bool,
        #[command(flatten)]
        ends: copy::CopyArgs,
    },
    /// Move a subtree
    Mv(copy::Move),
    /// Compare two subtrees, or a subtree with an earlier version
    #[command(after_help = "Examples: diff /app zk://staging:2181/app\n          diff /app --at '2h ago'")]
    Diff(copy::Diff),
    /// Make the target identical to the source, deleting extra znodes
    #[command(after_help = "Example: sync dir:config /app/config")]
    Sync(copy::CopyArgs),
    /// Print each change, or run a program after it
    #[command(after_help = "Example: watch /app/config -- systemctl reload app")]
    Watch(watch::Watch),
    /// Print a value, and print it again after each change
    Tail(watch::Subject),
    /// Run a program while holding a lock
    #[command(after_help = "Example: lock --wait 0 /locks/backup -- backup.sh")]
    Lock(lock::Lock),
    /// Run a program whenever this candidate is the leader
    Elect(lock::Claim),
    /// Show the holder of a lock or the leader of an election, and the waiting clients
    Who {
        #[arg(default_value = ".")]
        path: String,
    },
    /// Show the client that owns an ephemeral znode
    Owner { path: String },
    /// Show the clients that watch a znode
    Watchers {
        #[arg(default_value = ".")]
        path: String,
        /// Include watches on descendants
        #[arg(short, long)]
        recursive: bool,
    },
    /// Show the identities of this session
    Whoami,
    /// Show members, operations, clients and hot paths, live
    Top(top::Top),
    /// Send a four-letter word, such as srvr or mntr
    Word { word: String },
}

impl Command {
    /// Whether the command's purpose is to change znodes.
    pub(super) fn writes(&self) -> bool {
        use Command::*;
        match self {
            Acl(args) => !args.entries.is_empty(),
            Quota(command) => !matches!(command, quota::Quota::List { .. }),
            Create(_) | Set(_) | Put(_) | Touch(_) | Edit { .. } | Rm(_) | Txn { .. } | Cp { .. } | Mv(_) | Sync(_) => {
                true
            }
            Ls(_) | Tree(_) | Find(_) | Grep(_) | Du(_) | Cat(_) | Stat { .. } | Diff(_) | Watch(_) | Tail(_) => false,
            Lock(_) | Elect(_) | Who { .. } | Owner { .. } | Watchers { .. } | Whoami | Top(_) | Word { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// clap checks for duplicate options only in builds with debug assertions.
    #[test]
    fn no_option_of_a_command_hides_another() {
        let shell = ShellArgs::augment_args(clap::Command::new("shell"));
        for command in shell.get_subcommands() {
            let mut names = BTreeSet::new();
            for arg in shell.get_arguments().chain(command.get_arguments()) {
                for name in arg.get_short().map(String::from).into_iter().chain([arg.get_id().to_string()]) {
                    assert!(names.insert(name.clone()), "{} has {name} twice", command.get_name());
                }
            }
        }
    }
}
