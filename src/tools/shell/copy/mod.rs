//! The shell commands `cp`, `mv`, `diff` and `sync`. A copy reads the source and the target into memory, plans the
//! steps, shows them, and only then writes. `diff` and a copy to JSON lines need no plan, and stream.

mod compare;
mod export;
mod files;
mod lines;
mod moving;
mod plan;
mod spool;
mod znodes;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use clap::Args;
pub(super) use compare::{Diff, diff};
pub(super) use moving::{Move, mv};
use plan::{CopyNode, CopyStep, Plan, Subtree, plan};
use ringkeeper_client::{Client, Options};
use ringkeeper_state::tree::acl_input;
use ringkeeper_wire::base::{Acl, OPEN_ACL, path};
pub(super) use znodes::replace;

use super::exposure::{self, Protection, Wanted};
use crate::error::{CommandError, Explain, Kind, Outcome};
use crate::output::note;
use crate::text::plural;
use crate::znodes::context::Context;
use crate::znodes::paths::{join, resolve, sequence, within};
use crate::znodes::walk::WalkOptions;
use crate::znodes::{batch, preflight};

/// How many overwrites and deletions are listed before the confirmation prompt.
const SHOWN_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    /// PATH, zk://HOST:PORT/PATH, dir:DIRECTORY or json:FILE (json:- is standard input or output)
    source: String,
    /// Same forms as SOURCE
    target: String,
    /// Do not copy ACLs, even if that exposes values: new znodes are open to everyone
    #[arg(long)]
    no_acl: bool,
}

/// The znodes of a subtree, sorted by their relative paths.
type Nodes<'a> = Box<dyn Iterator<Item = Outcome<(String, CopyNode)>> + 'a>;

enum Location {
    Znodes(Rc<Client>, String),
    Directory(PathBuf),
    /// A file of JSON lines, or `None` for standard input or output.
    Lines(Option<PathBuf>),
}

impl Location {
    fn open(shell: &Context, text: &str) -> Outcome<Location> {
        Ok(match text.split_once(':') {
            Some(("dir" | "json", "")) => return Err(Kind::Usage.because(format!("{text} names no file"))),
            Some(("dir", directory)) => Location::Directory(directory.into()),
            Some(("json", file)) => Location::Lines((file != "-").then(|| file.into())),
            Some(("zk", rest)) => {
                let parts = rest.strip_prefix("//").and_then(|rest| Some(rest.split_at(rest.find('/')?)));
                let (hosts, path) =
                    parts.ok_or_else(|| Kind::Usage.because(format!("{text}: write zk://HOST:PORT/PATH")))?;
                let Options { servers, chroot, .. } = Options::new(hosts).map_err(|why| Kind::Usage.because(why))?;
                let client = Client::connect_in_order(&Options { servers, chroot, ..shell.options.clone() })?;
                Location::Znodes(Rc::new(client), resolve("/", path)?)
            }
            _ => Location::Znodes(shell.client()?, shell.path(text)?),
        })
    }

    /// Empty if the root does not exist.
    fn stream(&self, walk_options: WalkOptions) -> Outcome<Nodes<'_>> {
        let mut tree = match self {
            Location::Znodes(client, root) => return Ok(znodes::read(client, root, walk_options)),
            Location::Directory(root) => files::read(root)?,
            Location::Lines(file) => lines::read(file.as_deref())?,
        };
        tree.values_mut().filter(|_| !walk_options.acl).for_each(|entry| entry.acl.clear());
        Ok(Box::new(tree.into_iter().map(Ok)))
    }

    fn read(&self, walk_options: WalkOptions) -> Outcome<Subtree> {
        self.stream(walk_options)?.collect()
    }

    fn name(&self, below: &str) -> String {
        match self {
            Location::Znodes(_, root) => join(root, below),
            Location::Directory(root) | Location::Lines(Some(root)) => join(&root.to_string_lossy(), below),
            Location::Lines(None) => join("-", below),
        }
    }

    /// Whether this location is inside `other`. Two locations count as the same ensemble if they have a server in
    /// common.
    fn is_below(&self, other: &Location) -> bool {
        match (self, other) {
            (Location::Znodes(client, path), Location::Znodes(others, root)) => {
                let (ours, theirs) = (client.options(), others.options());
                ours.servers.iter().any(|server| theirs.servers.contains(server))
                    && within(&theirs.server_path(root), &ours.server_path(path)).is_some_and(|rest| rest != "/")
            }
            (Location::Directory(path) | Location::Lines(Some(path)), Location::Directory(root)) => {
                matches!((path.canonicalize(), root.canonicalize()), (Ok(path), Ok(root)) if path != root && path.starts_with(&root))
            }
            _ => false,
        }
    }

    /// Takes the root from the start of a stream, and fails if there is none.
    fn take_root(&self, nodes: &mut Nodes<'_>) -> Outcome<(String, CopyNode)> {
        let missing = || Err(Kind::NoNode.because(format!("{} does not exist, or is empty", self.name("/"))));
        nodes.next().unwrap_or_else(missing)
    }
}

fn is_path(end: &str) -> bool {
    !matches!(end.split_once(':'), Some(("zk" | "dir" | "json", _)))
}

fn ephemeral(path: &str) -> CommandError {
    Kind::Usage.because(format!("{path} is ephemeral: it belongs to its session"))
}

fn with_root(root: (String, CopyNode), rest: Nodes<'_>) -> Nodes<'_> {
    Box::new(std::iter::once(Ok(root)).chain(rest))
}

impl CopyArgs {
    fn walk_options(&self) -> WalkOptions {
        WalkOptions { acl: !self.no_acl, ..WalkOptions::default() }
    }

    /// The command that repeats this one. It does only what is left, because it compares the two sides.
    fn repetition(&self, shell: &Context, command: &[&str], target: &str) -> Outcome<String> {
        let absolute = |end: &str| if is_path(end) { shell.path(end) } else { Ok(end.to_owned()) };
        let ends = [absolute(&self.source)?, absolute(target)?];
        let flags = command.iter().copied().chain(self.no_acl.then_some("--no-acl"));
        let line = shell.command(flags.chain(ends.iter().map(String::as_str)));
        Ok(if self.source == "json:-" { line + " # with the same input" } else { line })
    }
}

/// Returns the real target. If `target` ends with a slash, the source's name is appended: `cp /a/x /b/` writes `/b/x`.
fn resolve_target(source: &Location, target: &str) -> Outcome<String> {
    let is_root = target == "/" || target.strip_prefix("zk://").is_some_and(|rest| rest.matches('/').count() == 1);
    let name = match source {
        _ if !target.ends_with('/') => String::new(),
        Location::Znodes(_, path) => path::name(path).to_owned(),
        Location::Directory(directory) => directory
            .canonicalize()
            .about(directory.display())?
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
        Location::Lines(_) if is_root => String::new(),
        Location::Lines(_) => {
            return Err(
                Kind::Usage.because(format!("JSON lines have no name for their root znode; append a name to {target}"))
            );
        }
    };
    Ok(format!("{target}{name}"))
}

pub(super) fn cp(shell: &Context, args: &CopyArgs, is_recursive: bool) -> Outcome {
    let walk_options = WalkOptions { depth: (!is_recursive).then_some(0), ..args.walk_options() };
    let source = Location::open(shell, &args.source)?;
    let mut nodes = source.stream(walk_options)?;
    let root = source.take_root(&mut nodes)?;
    if !is_recursive && (nodes.next().is_some() || root.1.stat.num_children > 0) {
        return Err(Kind::Usage.because(format!("{} has children; cp -r copies them, too", args.source)));
    }
    let target = resolve_target(&source, &args.target)?;
    let finish = args.repetition(shell, if is_recursive { &["cp", "-r"] } else { &["cp"] }, &target)?;
    let target = Location::open(shell, &target)?;
    transfer(shell, (&source, with_root(root, nodes)), &target, walk_options, ExtraZnodes::Keep, &finish)
}

pub(super) fn sync(shell: &Context, args: &CopyArgs) -> Outcome {
    let (source, target) = (Location::open(shell, &args.source)?, Location::open(shell, &args.target)?);
    if source.is_below(&target) {
        return Err(
            Kind::Usage.because(format!("{} lies in {}: sync would delete its own source", args.source, args.target))
        );
    }
    let mut nodes = source.stream(args.walk_options())?;
    transfer(
        shell,
        (&source, with_root(source.take_root(&mut nodes)?, nodes)),
        &target,
        args.walk_options(),
        ExtraZnodes::Delete,
        &args.repetition(shell, &["sync"], &args.target)?,
    )
}

/// The fate of znodes that only the target has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExtraZnodes {
    Keep,
    Delete,
}

/// Writes the subtree `source` to `target`, for `cp` and `sync`. Asks for confirmation before it overwrites or deletes
/// anything.
fn transfer(
    shell: &Context,
    (source, nodes): (&Location, Nodes<'_>),
    target: &Location,
    walk_options: WalkOptions,
    extra_znodes: ExtraZnodes,
    finish: &str,
) -> Outcome {
    if let Location::Lines(file) = target {
        return export::export(shell, nodes, target, file.as_deref());
    }
    let mut new = nodes.collect::<Outcome<Subtree>>()?;
    match target {
        Location::Directory(_) => files::check_acls(&new)?,
        _ => znodes::check_acls(&new)?,
    }
    let ephemerals = new.values().filter(|entry| entry.is_ephemeral()).count();
    note_ephemerals(ephemerals, new.len() - ephemerals)?;
    let old = target.read(walk_options)?;
    let is_ephemeral_in_target =
        |path: &&String| !new[*path].is_ephemeral() && old.get(*path).is_some_and(CopyNode::is_ephemeral);
    if let Some(path) = new.keys().find(is_ephemeral_in_target) {
        return Err(ephemeral(&target.name(path)));
    }
    if let Location::Znodes(client, _) = target {
        match source {
            _ if !walk_options.acl => new.values_mut().for_each(|node| node.acl = OPEN_ACL.to_vec()),
            Location::Lines(_) => check_written_acls(client, &mut new, &old, extra_znodes)?,
            _ => {}
        }
    }
    let mut steps = plan(&old, &new);
    steps.retain(|(_, step)| !matches!(step, CopyStep::Delete(_)) || extra_znodes == ExtraZnodes::Delete);
    let names = || steps.iter().map(|(path, step)| (step.verb(), target.name(path)));
    let confirm = || overwrites(&steps, |path| target.name(path)).map_or(Ok(()), |effect| shell.confirm(|| effect));
    match target {
        Location::Znodes(client, root) => {
            // Only `sync` may change existing ACLs.
            let changes_acl = steps.iter().find(|(_, step)| matches!(step, CopyStep::SetAcl { .. }));
            if let Some((path, _)) = changes_acl.filter(|_| extra_znodes == ExtraZnodes::Keep) {
                let why = format!("{} has another ACL than its source", target.name(path));
                return Err(Kind::Usage.because(why).hint("add --no-acl to copy anyway"));
            }
            let parents = exposure::missing_parents(client, root, walk_options.acl.then_some(Protection::Anything))?;
            let mut writes = znodes::steps(client, root, &steps)?;
            if !shell.may_write(names())? {
                return Ok(());
            }
            preflight::check(client, &parents, &writes)?;
            confirm()?;
            confirm_sequences(shell, source, root, &steps)?;
            batch::finishing(finish, || {
                batch::create_parents(client, &parents).and_then(|()| znodes::write(client, &mut writes))
            })?;
        }
        // `--read-only` does not apply to files.
        _ if !shell.proceed_unless_dry_run(names())? => return Ok(()),
        Location::Directory(root) => {
            files::check_names(root, &steps)?;
            confirm()?;
            batch::finishing(finish, || files::write(root, &steps))?;
        }
        Location::Lines(_) => unreachable!("`export` has written them"),
    }
    note(&format!("Done: {}.", summary(&steps)));
    Ok(())
}

/// Checks the ACLs of a file, which a person may have written. A target that has such an ACL keeps its form of it: the
/// server has replaced the scheme `auth`, and may hide hashes.
fn check_written_acls(client: &Client, new: &mut Subtree, old: &Subtree, extra_znodes: ExtraZnodes) -> Outcome {
    let mut wanted = BTreeMap::new();
    for (path, node) in new {
        let present = old.get(path);
        let is_new = |entry: &&Acl| present.is_none_or(|it| !it.acl.contains(entry));
        let checked = node.acl.iter().filter(is_new).try_for_each(acl_input::check);
        checked.map_err(|why| Kind::Usage.because(format!("the ACL of {path} in the source: {why}")))?;
        // `sync` sets the ACL again instead, unless it may not.
        let is_repeated = |it: &&CopyNode| {
            it.bytes() == node.bytes() && (extra_znodes == ExtraZnodes::Keep || acl_input::is_incomplete(&it.acl))
        };
        if let Some(present) = present.filter(is_repeated).filter(|it| !node.acl.is_empty() && it.acl != node.acl) {
            if !wanted.contains_key(&node.acl) {
                wanted.insert(node.acl.clone(), Wanted::new(client, &node.acl)?);
            }
            if wanted[&node.acl].is(&present.acl) {
                node.acl.clone_from(&present.acl);
            }
        }
    }
    Ok(())
}

/// What the user must confirm, if the plan does more than create znodes.
fn overwrites(steps: &Plan<'_>, name: impl Fn(&str) -> String) -> Option<String> {
    let dangerous = steps.iter().filter(|(_, step)| !matches!(step, CopyStep::Create(_))).take(SHOWN_MAX);
    let shown = String::from_iter(dangerous.map(|(path, step)| format!("\n  {} {}", step.verb(), name(path))));
    (!shown.is_empty()).then(|| format!("To do: {}. Among them:{shown}", summary(steps)))
}

fn note_ephemerals(count: usize, others: usize) -> Outcome {
    match (count, others) {
        (0, _) => {}
        (_, 0) => return Err(Kind::Usage.because("the source is ephemeral; cat prints its value")),
        _ => note(&format!("Left out: {}.", plural(count, "ephemeral znode"))),
    }
    Ok(())
}

/// Asks for confirmation before copying a sequential znode. The parent's sequence counter cannot be copied, so the new
/// parent may later assign a lower number, or the same number again.
fn confirm_sequences(shell: &Context, source: &Location, root: &str, steps: &Plan<'_>) -> Outcome {
    // A name that the user has chosen for the root may end in a date.
    let is_renamed = sequence(&source.name("/")) != sequence(root);
    let copied =
        steps.iter().filter(|(path, step)| matches!(step, CopyStep::Create(_)) && !(*path == "/" && is_renamed));
    let is_sequential = |path: &&str| sequence(if *path == "/" { root } else { path }).is_some();
    let Some(path) = copied.map(|(path, _)| *path).find(is_sequential).map(|path| join(root, path)) else {
        return Ok(());
    };
    shell.confirm(|| format!("{path} looks sequential. Later siblings may get a lower number, or the same."))
}

fn summary(steps: &Plan<'_>) -> String {
    let [new, gone] = ["create", "delete"].map(|verb| steps.iter().filter(|(_, step)| step.verb() == verb).count());
    format!("{new} new, {} changed, {gone} deleted", steps.len() - new - gone)
}
