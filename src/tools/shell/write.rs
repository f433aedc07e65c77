//! Commands that change znodes: create, set, put, touch, rm.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueHint};
use ringkeeper_client::{ANY_VERSION, Change, Client, Error, Lifetime, NewNode};
use ringkeeper_wire::base::{Acl, ErrorCode, OPEN_ACL, Stat, path};

use super::context::Shell;
use super::failure::Kind;
use super::output::{Cell, Format};
use super::server_info::{Scope, ServerInfo};
use super::text::{self, plural};
use super::walk::{Walk, WalkOptions};
use super::{acl, batch, exposure, paths, signals};
use crate::error::{Explain, Outcome};

/// Far above any `jute.maxbuffer` in use.
const VALUE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Args)]
pub(super) struct Content {
    /// The value, as text
    #[arg(allow_negative_numbers = true)]
    value: Option<String>,
    /// Take the value from a file; - is standard input
    #[arg(short, long, conflicts_with = "value", value_hint = ValueHint::FilePath)]
    file: Option<PathBuf>,
}

impl Content {
    fn read(&self) -> Outcome<Option<Vec<u8>>> {
        match &self.file {
            None => Ok(self.value.clone().map(Vec::from)),
            Some(file) if file.as_os_str() == "-" => read_value(io::stdin()).map(Some),
            Some(file) => read_value(std::fs::File::open(file).about(file.display())?).about(file.display()).map(Some),
        }
    }
}

pub(super) fn read_value(source: impl Read) -> Outcome<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(VALUE_BYTES_MAX).read_to_end(&mut bytes)? as u64 == VALUE_BYTES_MAX {
        return Err(Kind::Usage.because("this is too large for a znode"));
    }
    Ok(bytes)
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    #[command(flatten)]
    pub node: NodeArgs,
    /// Create missing parents, too
    #[arg(short, long)]
    parents: bool,
    /// With --parents: create open znodes even below a znode that not everyone may read
    #[arg(long, requires = "parents", conflicts_with = "acl")]
    no_acl: bool,
    /// Succeed without a change if the znode already exists
    #[arg(long, conflicts_with_all = ["sequential", "ttl"])]
    if_absent: bool,
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    pub path: String,
    #[command(flatten)]
    content: Content,
    /// Delete the znode when this session ends
    #[arg(short, long, group = "lifetime")]
    ephemeral: bool,
    /// Append a sequence number to the name
    #[arg(short = 'S', long)]
    sequential: bool,
    /// Delete the znode after its last child is deleted
    #[arg(long, group = "lifetime", conflicts_with = "sequential")]
    container: bool,
    /// Delete the znode once it has no children and has not changed for this long
    #[arg(long, group = "lifetime", value_parser = text::parse_duration, value_name = "TIME")]
    ttl: Option<Duration>,
    /// An ACL entry; may be repeated [default: world:anyone:cdrwa]
    #[arg(long, value_parser = acl::parse, value_name = "SCHEME:ID:PERMS")]
    acl: Vec<Acl>,
}

impl NodeArgs {
    pub(crate) fn build(&self, shell: &Shell) -> Outcome<NewNode> {
        let mut path = shell.path(&self.path)?;
        // Keep a trailing slash, so that the sequence number becomes the name of a child.
        if self.sequential && self.path.ends_with('/') && path != "/" {
            path.push('/');
        }
        let lifetime = match self.ttl {
            Some(ttl) => Lifetime::Ttl(ttl.as_millis() as i64),
            None if self.ephemeral => Lifetime::Ephemeral,
            None if self.container => Lifetime::Container,
            None => Lifetime::Persistent,
        };
        let acl = if self.acl.is_empty() { OPEN_ACL.to_vec() } else { self.acl.clone() };
        let data = Some(self.content.read()?.unwrap_or_default());
        Ok(NewNode { path, data, acl, lifetime, is_sequential: self.sequential })
    }
}

pub(super) fn create(shell: &Shell, args: &Create) -> Outcome {
    let node = args.node.build(shell)?;
    if shell.may_write([("create", node.path.as_str())])? {
        if args.parents {
            create_parents(&*shell.client()?, &node, !args.node.acl.is_empty(), args.no_acl)?;
        }
        let path = if args.if_absent { create_if_absent(shell, node) } else { create_node(shell, node) };
        shell.out().row(&["path"], &[Cell::text(path?)])?;
    }
    Ok(())
}

/// Creates the missing parents of `node`. They are open to all, unless their nearest ancestor restricts reading. The
/// user must then choose the ACL of `node`, and the parents get the ancestor's. `no_acl` turns this protection off.
fn create_parents(client: &Client, node: &NewNode, is_acl_chosen: bool, no_acl: bool) -> Outcome {
    let is_protected = |it: &exposure::Ancestor<'_>| it.acl.as_deref().is_none_or(exposure::restricts_reading);
    let ancestor = if no_acl { None } else { exposure::nearest_ancestor(client, &node.path)?.filter(is_protected) };
    let Some(exposure::Ancestor { path: top, acl }) = ancestor else {
        return batch::make_parents(client, &node.path, &OPEN_ACL);
    };
    let is_new = || node.is_sequential || client.stat(&node.path, false).found() == Ok(None);
    if !is_acl_chosen && is_new() {
        let why = format!("{} would be open to all, unlike {top}; create it with --acl, or add --no-acl", node.path);
        return Err(Kind::Usage.because(why));
    }
    match (path::parent(&node.path).filter(|parent| *parent != top), acl.filter(|acl| !exposure::is_incomplete(acl))) {
        (None, _) => Ok(()),
        (Some(_), Some(acl)) => batch::make_parents(client, &node.path, &acl),
        (Some(parent), None) => {
            Err(Kind::Denied.because(format!("the ACL of {top} is hidden, so {parent} cannot get it; create it first")))
        }
    }
}

fn create_if_absent(shell: &Shell, node: NewNode) -> Outcome<String> {
    let (client, path) = (shell.client()?, node.path.clone());
    // Use ClickHouse Keeper's create-if-not-exists operation if the server has it.
    if client.abilities().about(&path)?.has_keeper_writes {
        match client.create_if_absent(node.clone()).wait() {
            Err(Error::Refused(ErrorCode::NoNode)) => {} // `create_node` knows what to do about the parent.
            created => {
                return with_write_context(created, &path, node.data.map_or(0, |data| data.len())).map(|()| path);
            }
        }
    }
    create_node(shell, node).or_else(|failure| if failure.is(Kind::Exists) { Ok(path) } else { Err(failure) })
}

fn create_node(shell: &Shell, node: NewNode) -> Outcome<String> {
    let (client, path, size) = (shell.client()?, node.path.clone(), node.data.as_ref().map_or(0, Vec::len));
    let is_container_or_ttl = matches!(node.lifetime, Lifetime::Container | Lifetime::Ttl(_));
    match client.create(node).wait() {
        Err(Error::Refused(ErrorCode::NoNode)) => {
            Err(Kind::NoNode.because(format!("{path} has no parent; -p creates it")))
        }
        // ClickHouse Keeper closes the connection at an operation that it does not know.
        created @ Err(Error::ConnectionLoss) if is_container_or_ttl => with_write_context(created, &path, size)
            .map_err(|failure| failure.hint("the server may lack --ttl and --container")),
        created => with_write_context(created, &path, size),
    }
}

/// Adds the path to the error of a write. If a large value caused a lost connection, also adds a hint: a server closes
/// the connection without a reason when a request exceeds `jute.maxbuffer`.
fn with_write_context<T>(result: Result<T, Error>, path: &str, size: usize) -> Outcome<T> {
    let is_too_long = size > 1_000_000 && matches!(result, Err(Error::ConnectionLoss));
    result.about(path).map_err(|failure| {
        if is_too_long { failure.hint("the value may exceed the server's jute.maxbuffer") } else { failure }
    })
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    pub path: String,
    #[command(flatten)]
    content: Content,
    /// Only if the znode has this version
    #[arg(short = 'v', long, value_name = "VERSION")]
    if_version: Option<i32>,
}

impl Set {
    /// The path, the value and the version.
    pub(crate) fn build(&self, shell: &Shell) -> Outcome<(String, Vec<u8>, i32)> {
        let data = self.content.read()?.ok_or_else(|| Kind::Usage.because("set needs a value, or --file"))?;
        Ok((shell.path(&self.path)?, data, self.if_version.unwrap_or(ANY_VERSION)))
    }
}

pub(super) fn set(shell: &Shell, args: &Set) -> Outcome {
    let (path, data, version) = args.build(shell)?;
    if shell.may_write([("set", path.as_str())])? {
        let size = data.len();
        let stat = with_write_context(shell.client()?.set(&path, Some(data), version).wait(), &path, size)?;
        print_version(shell, path, stat.version)?;
    }
    Ok(())
}

#[derive(Debug, Args)]
pub(crate) struct Put {
    pub path: String,
    #[command(flatten)]
    content: Content,
    /// Create missing parents, too
    #[arg(short, long)]
    parents: bool,
    /// An ACL entry for a new znode; may be repeated. An existing znode keeps its ACL [default: world:anyone:cdrwa]
    #[arg(long, value_parser = acl::parse, value_name = "SCHEME:ID:PERMS")]
    acl: Vec<Acl>,
    /// Create an open znode even below a znode that not everyone may read
    #[arg(long, conflicts_with = "acl")]
    no_acl: bool,
}

pub(super) fn put(shell: &Shell, args: &Put) -> Outcome {
    let data = args.content.read()?.ok_or_else(|| Kind::Usage.because("put needs a value, or --file"))?;
    let (path, client) = (shell.path(&args.path)?, shell.client()?);
    if !shell.may_write([("put", path.as_str())])? {
        return Ok(());
    }
    let acl = if args.acl.is_empty() { OPEN_ACL.to_vec() } else { args.acl.clone() };
    let node = NewNode { acl, ..NewNode::new(&path, &data) };
    // Another client may create or delete the znode between the two requests.
    let version = loop {
        match client.set(&path, node.data.clone(), ANY_VERSION).found().transpose() {
            Some(set) => break with_write_context(set, &path, data.len())?.version,
            None => signals::check()?,
        }
        // A user who expects to overwrite a protected value must not publish it instead. So the check of `create -p`
        // applies to every new znode.
        let has_parent = || path::parent(&path).is_none_or(|parent| client.stat(parent, false).found() != Ok(None));
        if args.parents || has_parent() {
            create_parents(&client, &node, !args.acl.is_empty(), args.no_acl)?;
        }
        match create_node(shell, node.clone()) {
            Err(failure) if failure.is(Kind::Exists) => {}
            created => break created.map(|_| 0)?,
        }
    };
    print_version(shell, path, version)
}

fn print_version(shell: &Shell, path: String, version: i32) -> Outcome {
    if shell.out().format == Format::Json {
        shell.out().row(&["path", "version"], &[Cell::text(path), Cell::Count(version.into())])?;
    }
    Ok(())
}

#[derive(Debug, Args)]
pub(crate) struct Touch {
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    /// Create missing parents, too
    #[arg(short, long)]
    parents: bool,
    /// With --parents: create open znodes even below a znode that not everyone may read
    #[arg(long, requires = "parents")]
    no_acl: bool,
}

pub(super) fn touch(shell: &Shell, args: &Touch) -> Outcome {
    for path in &args.paths {
        let (path, client) = (shell.path(path)?, shell.client()?);
        let touched = match client.get(&path, false).found().about(&path)? {
            _ if !shell.may_write([("touch", path.as_str())])? => Ok(()),
            Some(node) => client.set(&path, node.data, node.stat.version).wait().about(&path).map(drop),
            None => {
                let node = NewNode::new(&path, b"");
                if args.parents {
                    create_parents(&client, &node, false, args.no_acl)?;
                }
                create_node(shell, node).map(drop)
            }
        };
        // A concurrent write by another client has triggered the watches too, so it counts as success.
        touched.or_else(
            |failure| if failure.is(Kind::Exists) || failure.is(Kind::Conflict) { Ok(()) } else { Err(failure) },
        )?;
    }
    Ok(())
}

#[derive(Debug, Args)]
pub(crate) struct Rm {
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    /// Include all descendants
    #[arg(short, long)]
    recursive: bool,
    /// Delete in one atomic transaction; the server must support ClickHouse Keeper's write operations
    #[arg(long, requires = "recursive")]
    atomic: bool,
    /// Ignore znodes that do not exist
    #[arg(short, long)]
    force: bool,
    /// Only if the znode has this version
    #[arg(short = 'v', long, value_name = "VERSION", conflicts_with = "recursive")]
    if_version: Option<i32>,
}

pub(super) fn rm(shell: &Shell, args: &Rm) -> Outcome {
    for path in &args.paths {
        let path = shell.path(path)?;
        match if args.recursive { remove_tree(shell, &path, args) } else { remove(shell, &path, args.if_version) } {
            Err(failure) if failure.is(Kind::NoNode) && args.force => {}
            Err(failure) if failure.is(Kind::Exists) && !args.atomic => {
                return Err(failure.hint("rm -r deletes them, too"));
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

fn remove(shell: &Shell, path: &str, version: Option<i32>) -> Outcome {
    if shell.may_write([("delete", path)])? {
        shell.client()?.delete(path, version.unwrap_or(ANY_VERSION)).wait().about(path)?;
    }
    Ok(())
}

fn remove_tree(shell: &Shell, root: &str, args: &Rm) -> Outcome {
    // Refuse the root, and any subtree that contains `/zookeeper/quota`.
    if root == "/" || paths::within(&shell.options.server_path(root), path::QUOTA).is_some() {
        return Err(Kind::Usage.because(format!("{root} cannot be deleted; name the znodes below it")));
    }
    let (client, mut changes, mut stats) = (shell.client()?, Vec::new(), Vec::new());
    if args.atomic && !client.abilities().about(root)?.has_keeper_writes {
        return Err(Kind::Usage
            .because("--atomic needs an ensemble in which all voters support ClickHouse Keeper's write operations"));
    }
    for visit in Walk::new(&client, root, WalkOptions::default()) {
        let visit = visit?;
        stats.push(visit.stat);
        changes.push(Change::Delete { path: visit.path, version: ANY_VERSION });
    }
    changes.reverse();
    if shell.may_write(changes.iter().map(batch::describe))? {
        shell.confirm(|| describe_deletion(shell, root, &stats))?;
        if args.atomic { remove_atomically(&client, root, changes.len())? } else { batch::apply(&client, &changes)? }
    }
    Ok(())
}

/// Deletes the subtree in one transaction, unless it has more than the `count` znodes that the user confirmed.
fn remove_atomically(client: &Client, root: &str, count: usize) -> Outcome {
    let has_not_grown = || client.descendant_count(root).wait().is_ok_and(|below| (below as usize) < count);
    let deleted = client.delete_tree(root, count).wait().map_err(|error| match error {
        // NotEmpty has two causes: the subtree has grown beyond `count`, or it exceeds the server's own limit. If it
        // has not grown, change the error to MarshallingError, which the match below reports as "too large".
        Error::Refused(ErrorCode::NotEmpty) if has_not_grown() => Error::Refused(ErrorCode::MarshallingError),
        error => error,
    });
    let why = match deleted {
        Err(Error::Refused(ErrorCode::NotEmpty)) => "it has grown meanwhile, and nothing is deleted",
        Err(Error::Refused(ErrorCode::MarshallingError)) => "it is too large for one transaction; nothing was deleted",
        Err(Error::Refused(ErrorCode::NoAuth)) => {
            "each access rule and each parent in it must allow deleting, and nothing is deleted"
        }
        _ => return deleted.about(root),
    };
    deleted.about(root).map_err(|failure| failure.hint(why))
}

/// Describes the effect of deleting a subtree.
fn describe_deletion(shell: &Shell, root: &str, stats: &[Stat]) -> String {
    let size = text::size(stats.iter().map(|stat| i64::from(stat.data_length)).sum());
    let ephemeral = stats.iter().filter(|stat| stat.ephemeral_owner.0 != 0).count();
    let mut text = format!(
        "This deletes {root}: {} with {size}, {ephemeral} of them ephemeral. The servers are {}.",
        plural(stats.len(), "znode"),
        crate::operate::comma_separated(&shell.options.servers)
    );
    // List watchers only through the admin port. The fallback, `wchp`, would make the servers dump all their watches.
    let info = Some(ServerInfo::find(shell)).filter(ServerInfo::has_console);
    let mut hosts = BTreeMap::<String, usize>::new();
    for watcher in
        info.and_then(|info| info.watchers(root, Scope::Subtree).ok()).map(|found| found.items).unwrap_or_default()
    {
        *hosts.entry(watcher.host).or_default() += 1;
    }
    text.extend(
        hosts.iter().map(|(host, count)| format!("\n  {} on {host} will be notified", plural(*count, "watcher"))),
    );
    text
}
