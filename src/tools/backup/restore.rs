//! `ringkeeper backup restore`: a backup replaces all data, or gives one subtree back.
//!
//! The backup is loaded and checked before a server hears of it.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use ringkeeper_client::http::Transfer;
use ringkeeper_client::{Client, ConnectArgs, Options};
use ringkeeper_history::answers::Znode;
use ringkeeper_history::moment::Moment;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Zxid, path};

use super::contents::Contents;
use super::members::{Member, MemberArgs, Members, Product};
use super::progress::Meter;
use super::{at, directory, is_standard, note, say};
use crate::admin_list;
use crate::operate::records::utc;
use crate::operate::with_progress;
use crate::shell::text::plural;

#[derive(Clone, Debug, clap::Args)]
pub struct RestoreArgs {
    /// A file of `backup save`, a directory of `backup save --follow`, or - for standard input
    backup: PathBuf,

    /// For a directory: the state at this time (RFC 3339, "2h ago") or zxid [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = |text: &str| Moment::parse(text, ringkeeper_sys::clock::now().wall))]
    at: Option<Moment>,

    /// Bring back only this znode and all below it, into the living tree; shows the difference first
    #[arg(long, value_name = "ZNODE")]
    path: Option<String>,

    /// Do not ask
    #[arg(short, long)]
    yes: bool,

    /// Say what would change, and change nothing
    #[arg(short = 'n', long)]
    dry_run: bool,

    /// Take a file whose digest is not its server's, as Apache writes them while clients write
    #[arg(long)]
    ignore_digest: bool,

    #[command(flatten)]
    members: MemberArgs,
}

pub fn run(args: &RestoreArgs) -> Result<ExitCode, String> {
    let mut members = Members::new(&args.members)?;
    if let Some(path) = &args.path {
        return subtree(args, path, &members);
    }
    if !members.options.chroot.is_empty() {
        return Err("nothing was changed: --server has a path, but a restore replaces all data; give --path".to_owned());
    }
    let contents = load(args).map_err(unchanged)?;
    let mut leader = leader(&mut members).map_err(unchanged)?;
    check_server(&args.members, &members.options, &leader).map_err(unchanged)?;
    note(&effect(&contents, &leader));
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    if !args.yes {
        confirm(args)?;
        // The answer may have taken long.
        let shown = std::mem::replace(&mut leader, self::leader(&mut members).map_err(unchanged)?);
        if shown.facts.ensemble != leader.facts.ensemble {
            return Err(unchanged(format!("{leader} belongs to another ensemble than {shown} did")));
        }
    }
    let zxid = upload(&contents, &members, &leader)?;
    say(&format!("Restored {contents}. The data has zxid {zxid} now."));
    Ok(ExitCode::SUCCESS)
}

/// A restore needs no client port. But one that is named says which ensemble the user means.
fn check_server(args: &MemberArgs, options: &Options, leader: &Member) -> Result<(), String> {
    if args.admin.is_none() || args.connect.server == ConnectArgs::DEFAULT_SERVER {
        return Ok(());
    }
    match Client::connect(&admin_list::probing(options)) {
        Ok(client) => {
            admin_list::check_same_ensemble(&client, &leader.address).map_err(|why| format!("{why} [RK7013]"))
        }
        Err(why) => {
            note(&format!("warning: it is not known whether --server is of the ensemble of {leader}: {why}"));
            Ok(())
        }
    }
}

fn subtree(args: &RestoreArgs, top: &str, members: &Members) -> Result<ExitCode, String> {
    let top = top.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(top);
    if !path::is_valid(top) {
        return Err(format!("--path `{top}` is not the path of a znode, such as /app"));
    }
    let (top, contents) = (members.options.server_path(top), load(args).map_err(unchanged)?);
    // Most often it is a slip, and the difference would be to delete the living subtree.
    if contents.tree.get(&top).is_none() {
        return Err(unchanged(format!("the backup has no znode {top} at {}", contents.moment())));
    }
    note(&format!("{top} on {}, as the backup has it at {}:", args.members.connect.server, contents.moment()));
    let znodes = with_ancestors(&contents.tree, &top);
    drop(contents);
    let admin = args.members.admin.as_deref().map(|list| admin_list::choose(list, &members.options));
    Ok(crate::history::bring_back(&members.options, admin, &top, &znodes, args.yes, args.dry_run))
}

/// The ancestors of `top`, itself, and all below it. Parents come before their children.
fn with_ancestors(tree: &Tree, top: &str) -> Vec<Znode> {
    let ancestors = top.match_indices('/').map(|(at, _)| &top[..at.max(1)]).filter(|path| *path != top);
    let mut paths: Vec<String> = ancestors.chain([top]).map(str::to_owned).collect();
    let (first, mut znodes) = (paths.len() - 1, Vec::new());
    while let Some(path) = paths.get_mut(znodes.len()).map(std::mem::take) {
        let node = tree.get(&path).expect("the tree has named it");
        if znodes.len() >= first {
            paths.extend(tree.children(&node).map(|name| format!("{}/{name}", path.trim_end_matches('/'))));
        }
        let (value, acl) = (node.data().map(|data| data.to_vec().into()), node.acl().to_vec());
        znodes.push(Znode { path, value, acl, stat: node.stat(), stored_owner: node.znode().owner() });
    }
    znodes
}

fn unchanged(why: String) -> String {
    format!("nothing was changed: {why}")
}

fn load(args: &RestoreArgs) -> Result<Contents, String> {
    let path = &args.backup;
    if !is_standard(path) && path.is_dir() {
        return directory::state_at(path, args.at);
    }
    if args.at.is_some() {
        return Err("a file has only one moment; --at needs a directory of `backup save --follow` [RK7018]".to_owned());
    }
    let contents = Contents::load(path)?;
    match contents.compare_digests().map_err(at(path)) {
        Err(why) if args.ignore_digest => note(&format!("warning: {why}")),
        compared => compared?,
    }
    Ok(contents)
}

fn leader(members: &mut Members) -> Result<Member, String> {
    let (leader, all) = members.leader()?;
    match all.iter().find(|member| member.serves() && member.product == Product::Apache) {
        Some(member) => {
            Err(format!("{member} is Apache's, which cannot take part in a restore; --path works with any server"))
        }
        None => Ok(leader),
    }
}

fn effect(contents: &Contents, leader: &Member) -> String {
    let sessions =
        leader.facts.sessions.map_or_else(|| "All sessions".to_owned(), |count| format!("All sessions ({count})"));
    let written = contents.last_write().map(|time| format!(", last written at {}", utc(time))).unwrap_or_default();
    format!(
        "This replaces all data of {}{leader}.\n  now:    {} at zxid {}\n  backup: {contents}{written}\n\
         {sessions} end, and all ephemeral znodes with them.",
        if leader.facts.id.is_some() { "the ensemble of " } else { "" },
        plural(leader.facts.znodes, "znode"),
        leader.zxid(),
    )
}

fn confirm(args: &RestoreArgs) -> Result<(), String> {
    let terminal = match is_standard(&args.backup) {
        true => io::stderr().is_terminal().then(|| File::open("/dev/tty").ok()).flatten(),
        false => io::stdin().is_terminal().then(|| File::open("/dev/stdin").ok()).flatten(),
    };
    let terminal = terminal.ok_or_else(|| unchanged("add --yes to go on".to_owned()))?;
    let _ = write!(io::stderr(), "Go on? [y/N] ");
    let answer = BufReader::new(terminal).lines().next().and_then(Result::ok).unwrap_or_default();
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("nothing was changed".to_owned()),
    }
}

/// Returns the zxid of the restored state.
fn upload(contents: &Contents, members: &Members, leader: &Member) -> Result<Zxid, String> {
    let refused = |why: String| unchanged(format!("{leader}: {why}"));
    let mut bytes = 0;
    let counted = contents.write(|piece| {
        bytes += piece.len() as u64;
        Ok(())
    });
    counted.expect("counting does not fail");
    let target = format!("{}/restore", leader.facts.commands);
    let transfer = Transfer::post(&members.options, &leader.address, &target, bytes, members.patience);
    let mut transfer = transfer.map_err(|why| refused(why.to_string()))?;
    let head = transfer.head().map_err(|why| refused(why.to_string()))?;
    if head.status != 100 {
        return Err(refused(transfer.refusal(&head)));
    }
    let mut meter = Meter::new("sending".to_owned(), Some(bytes));
    let sent = contents.write(|piece| transfer.write_all(piece).map(|()| meter.add(piece.len())));
    if let Some(why) = sent.as_ref().err().filter(|why| why.kind() == io::ErrorKind::TimedOut) {
        return Err(refused(why.to_string()));
    }
    let unknown = |why: String| format!("{leader}: {why}; all members have either the old data or the backup [RK7015]");
    match (with_progress(&format!("{leader} restores"), || transfer.head()), sent) {
        (Ok(head), _) if head.status == 200 => {
            transfer.json()["last_zxid"].as_i64().map(Zxid).ok_or_else(|| unknown("its answer is cut".to_owned()))
        }
        (Ok(head), _) => Err(match transfer.refusal(&head) {
            why if why.starts_with("Nothing was changed") => format!("{leader}: {why}"),
            why if head.status < 500 => refused(why),
            why => unknown(why),
        }),
        (Err(_), Err(why)) => Err(refused(why.to_string())),
        (Err(why), Ok(())) => Err(unknown(why.to_string())),
    }
}
