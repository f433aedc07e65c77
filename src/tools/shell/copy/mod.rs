//! The shell commands `cp`, `mv`, `diff` and `sync`. A copy reads the source and the target into memory, plans the
//! steps, shows them, and only then writes. `diff` and a copy to JSON lines need no plan, and stream.

mod compare;
mod export;
mod files;
mod lines;
mod plan;
mod spool;
mod znodes;

use std::path::PathBuf;
use std::rc::Rc;

use clap::Args;
pub(super) use compare::{Diff, diff};
use plan::{CopyNode, CopyStep, Plan, Subtree, plan};
use ringkeeper_client::{Client, Options};
use ringkeeper_wire::base::{OPEN_ACL, path};

use super::batch;
use super::context::Shell;
use super::failure::Kind;
use super::output::note;
use super::paths::{join, resolve, sequence, within};
use super::text::plural;
use super::walk::WalkOptions;
use crate::error::{Explain, Outcome};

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
    fn open(shell: &Shell, text: &str) -> Outcome<Location> {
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

fn with_root(root: (String, CopyNode), rest: Nodes<'_>) -> Nodes<'_> {
    Box::new(std::iter::once(Ok(root)).chain(rest))
}

impl CopyArgs {
    fn walk_options(&self) -> WalkOptions {
        WalkOptions { acl: !self.no_acl, ..WalkOptions::default() }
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

pub(super) fn cp(shell: &Shell, args: &CopyArgs, is_recursive: bool) -> Outcome {
    let walk_options = WalkOptions { depth: (!is_recursive).then_some(0), ..args.walk_options() };
    let source = Location::open(shell, &args.source)?;
    let mut nodes = source.stream(walk_options)?;
    let root = source.take_root(&mut nodes)?;
    if !is_recursive && (nodes.next().is_some() || root.1.stat.num_children > 0) {
        return Err(Kind::Usage.because(format!("{} has children; cp -r copies them, too", args.source)));
    }
    transfer(
        shell,
        (&source, with_root(root, nodes)),
        &Location::open(shell, &resolve_target(&source, &args.target)?)?,
        walk_options,
        ExtraZnodes::Keep,
    )
}

pub(super) fn sync(shell: &Shell, args: &CopyArgs) -> Outcome {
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
    shell: &Shell,
    (source, nodes): (&Location, Nodes<'_>),
    target: &Location,
    walk_options: WalkOptions,
    extra_znodes: ExtraZnodes,
) -> Outcome {
    if let Location::Lines(file) = target {
        return export::export(shell, nodes, target, file.as_deref());
    }
    let new = &nodes.collect::<Outcome<Subtree>>()?;
    let deletes = extra_znodes == ExtraZnodes::Delete;
    match target {
        Location::Directory(_) => files::check_acls(new)?,
        _ => znodes::check_acls(new)?,
    }
    let ephemerals = new.values().filter(|entry| entry.is_ephemeral()).count();
    note_ephemerals(ephemerals, new.len() - ephemerals)?;
    let old = target.read(walk_options)?;
    let is_ephemeral_in_target =
        |path: &&String| !new[*path].is_ephemeral() && old.get(*path).is_some_and(CopyNode::is_ephemeral);
    if let Some(path) = new.keys().find(is_ephemeral_in_target) {
        return Err(Kind::Usage.because(format!("{} is ephemeral: it belongs to its session", target.name(path))));
    }
    let mut steps = plan(&old, new);
    steps.retain(|(_, step)| !matches!(step, CopyStep::Delete(_)) || deletes);
    if let Location::Znodes(client, root) = target
        && walk_options.acl
    {
        // Refuse a copy that would expose values under a wider ACL. Only `sync` may change existing ACLs.
        znodes::check_parent(client, root)?;
        znodes::check_exposure(client, root, [&old, new], &steps, deletes)?;
    }
    let names = || steps.iter().map(|(path, step)| (step.verb(), target.name(path)));
    // Both calls return false in a dry run. `may_write` also enforces `--read-only`, which does not apply to files.
    let may_proceed = if let Location::Znodes(..) = target {
        shell.may_write(names())?
    } else {
        shell.proceed_unless_dry_run(names())?
    };
    if !may_proceed {
        return Ok(());
    }
    let dangerous = steps.iter().filter(|(_, step)| !matches!(step, CopyStep::Create(_))).take(SHOWN_MAX);
    let shown: Vec<_> = dangerous.map(|(path, step)| format!("\n  {} {}", step.verb(), target.name(path))).collect();
    if !shown.is_empty() {
        shell.confirm(|| format!("To do: {}. Among them:{}", summary(&steps), shown.concat()))?;
    }
    if let Location::Znodes(client, root) = target {
        confirm_sequences(shell, source, root, &steps)?;
        znodes::write(client, root, &steps)?;
    } else if let Location::Directory(root) = target {
        files::write(root, &steps)?;
    }
    note(&format!("Done: {}.", summary(&steps)));
    Ok(())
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
fn confirm_sequences(shell: &Shell, source: &Location, root: &str, steps: &Plan<'_>) -> Outcome {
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

pub(super) fn mv(shell: &Shell, source: &str, target: &str) -> Outcome {
    if [source, target].iter().any(|end| matches!(end.split_once(':'), Some(("zk" | "dir" | "json", _)))) {
        return Err(Kind::Usage.because("mv works only within one ensemble; use cp -r, then rm -r"));
    }
    let (from, client) = (shell.path(source)?, shell.client()?);
    let source = Location::Znodes(client.clone(), from.clone());
    let to = shell.path(&resolve_target(&source, target)?)?;
    if within(&from, &to).is_some() {
        return Err(Kind::Usage.because(format!("{from} cannot move into itself")));
    }
    let mut nodes = source.stream(WalkOptions { acl: true, ..WalkOptions::default() })?;
    let tree = with_root(source.take_root(&mut nodes)?, nodes).collect::<Outcome<Subtree>>()?;
    let nothing = Subtree::new();
    znodes::check_acls(&tree)?;
    if let Some((path, _)) = tree.iter().find(|(_, entry)| entry.is_ephemeral()) {
        return Err(Kind::Usage.because(format!("{} is ephemeral: it belongs to its session", join(&from, path))));
    }
    znodes::check_parent(&client, &to)?;
    let steps = plan(&nothing, &tree);
    let mut changes = znodes::changes(&to, &steps);
    changes.extend(znodes::changes(&from, &plan(&tree, &nothing)));
    if !shell.may_write(changes.iter().map(batch::describe))? {
        return Ok(());
    }
    confirm_sequences(shell, &source, &to, &steps)?;
    if batch::batch_len(&changes) < changes.len() {
        shell.confirm(|| format!("{from} is too large for one transaction. It is copied first, and then deleted."))?;
    }
    batch::make_parents(&client, &to, &OPEN_ACL)?;
    batch::apply(&client, &changes)
}
