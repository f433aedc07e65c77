//! Commands that write one znode's value: create, set, put, touch.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueHint};
use ringkeeper_client::{ANY_VERSION, Client, Error, Lifetime, NewNode};
use ringkeeper_wire::base::{Acl, ErrorCode, OPEN_ACL, Stat};

use super::exposure::{self, Protection, Wanted};
use super::{acl, copy};
use crate::error::{CommandError, Explain, Kind, Outcome};
use crate::output::{Cell, Format};
use crate::text::acl_list;
use crate::znodes::batch;
use crate::znodes::context::Context;
use crate::znodes::preflight::SAFE_VALUE_BYTES;
use crate::{signals, text};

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
    /// Succeed without a change if the znode already exists; with --acl, it must have that ACL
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
    #[command(flatten)]
    access: Access,
}

/// The user's choice of an ACL.
#[derive(Debug, Default, Args)]
struct Access {
    /// An ACL entry; may be repeated [default: world:anyone:cdrwa, unless not everyone may read the parent]
    #[arg(long, value_parser = acl::Entry, value_name = "SCHEME:ID:PERMS")]
    acl: Vec<Acl>,
    /// Create open znodes even below a znode that not everyone may read
    #[arg(long, conflicts_with = "acl")]
    no_acl: bool,
}

impl Access {
    /// Empty if the user has chosen none.
    fn for_new_znode(&self) -> Vec<Acl> {
        if self.no_acl { OPEN_ACL.to_vec() } else { self.acl.clone() }
    }
}

impl NodeArgs {
    pub(crate) fn build(&self, shell: &Context) -> Outcome<NewNode> {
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
        let data = Some(self.content.read()?.unwrap_or_default());
        Ok(NewNode { path, data, acl: self.access.for_new_znode(), lifetime, is_sequential: self.sequential })
    }
}

pub(super) fn create(shell: &Context, args: &Create) -> Outcome {
    let (node, client) = (args.node.build(shell)?, shell.client()?);
    let (path, access) = (node.path.clone(), &args.node.access);
    // With `--acl`, it matters whether the znode was there already.
    let created =
        match create_node(shell, "create", node, access, args.parents, args.if_absent && access.acl.is_empty()) {
            Err(failure) if args.if_absent && failure.is(Kind::Exists) => match other_acl(&client, &path, &access.acl)?
            {
                Some(_) => return Err(failure.hint("it has another ACL than --acl names, which `acl` can change")),
                None => Some(path),
            },
            created => created?,
        };
    created.map_or(Ok(()), |path| shell.out().row(&["path"], &[Cell::text(path)]))
}

/// Creates a znode for `create`, `put` and `touch`, and returns its path. Returns `None` in a dry run.
fn create_node(
    shell: &Context,
    verb: &str,
    mut node: NewNode,
    access: &Access,
    makes_parents: bool,
    may_exist: bool,
) -> Outcome<Option<String>> {
    let (client, path, size) = (shell.client()?, node.path.clone(), node.data.as_ref().map_or(0, Vec::len));
    let no_parent = || Kind::NoNode.because(format!("{path} has no parent; -p creates it"));
    let planned = std::iter::once((&*node.path, &mut node.acl));
    if let Err(failure) = exposure::admit(&client, Protection::Reading, planned, &BTreeSet::new()) {
        // Advice on the ACL would not help if the create fails anyway.
        return Err(if !node.is_sequential && client.stat(&path, false).found().is_ok_and(|it| it.is_some()) {
            CommandError::from(Error::Refused(ErrorCode::NodeExists)).about(&path)
        } else if !makes_parents && !batch::missing_parents(&client, &path).is_empty() {
            no_parent()
        } else {
            failure
        });
    }
    if !shell.may_write([(verb, path.as_str())])? {
        return Ok(None);
    }
    if makes_parents {
        let protection = (!access.no_acl).then_some(Protection::Reading);
        batch::create_parents(&client, &exposure::missing_parents(&client, &path, protection)?)?;
    }
    let is_container_or_ttl = matches!(node.lifetime, Lifetime::Container | Lifetime::Ttl(_));
    // ClickHouse Keeper's create-if-not-exists operation, where the server has it, leaves no error in the log.
    let created = match may_exist && client.abilities().about(&path)?.has_keeper_writes {
        true => client.create_if_absent(node).wait().map(|()| Some(path.clone())),
        false => client.create(node).wait().map(Some),
    };
    match created {
        Err(Error::Refused(ErrorCode::NoNode)) => Err(no_parent()),
        // ClickHouse Keeper closes the connection at an operation that it does not know.
        created @ Err(Error::ConnectionLoss) if is_container_or_ttl => with_write_context(created, &path, size)
            .map_err(|failure| failure.hint("the server may lack --ttl and --container")),
        created => with_write_context(created, &path, size),
    }
}

/// The ACL and the stat of a znode that exists with another ACL than `--acl` names.
fn other_acl(client: &Client, path: &str, wanted: &[Acl]) -> Outcome<Option<(Vec<Acl>, Stat)>> {
    if wanted.is_empty() {
        return Ok(None);
    }
    let Some(present) = client.acl(path).found().about(format_args!("cannot compare --acl with the ACL of {path}"))?
    else {
        return Ok(None);
    };
    Ok((!Wanted::new(client, wanted)?.is(&present.0)).then_some(present))
}

/// Adds the path to the error of a write. If a large value caused a lost connection, also adds a hint: a server closes
/// the connection without a reason when a request exceeds `jute.maxbuffer`.
fn with_write_context<T>(result: Result<T, Error>, path: &str, size: usize) -> Outcome<T> {
    let is_too_long = size > SAFE_VALUE_BYTES && matches!(result, Err(Error::ConnectionLoss));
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
    pub(crate) fn build(&self, shell: &Context) -> Outcome<(String, Vec<u8>, i32)> {
        let data = self.content.read()?.ok_or_else(|| Kind::Usage.because("set needs a value, or --file"))?;
        Ok((shell.path(&self.path)?, data, self.if_version.unwrap_or(ANY_VERSION)))
    }
}

pub(super) fn set(shell: &Context, args: &Set) -> Outcome {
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
    #[command(flatten)]
    access: Access,
}

pub(super) fn put(shell: &Context, args: &Put) -> Outcome {
    let data = args.content.read()?.ok_or_else(|| Kind::Usage.because("put needs a value, or --file"))?;
    let (path, client, wanted) = (shell.path(&args.path)?, shell.client()?, &args.access.acl);
    // A plain put just tries to overwrite, which saves a round trip. A user who may not read the path cannot check
    // `--acl` against a present znode, but may create a new one.
    let mut is_missing = (shell.flags.dry_run || !wanted.is_empty())
        && client.stat(&path, false).found().map_or(!wanted.is_empty(), |stat| stat.is_none());
    // Another client may create or delete the znode between the requests.
    let version = loop {
        signals::check()?;
        if is_missing {
            let node = NewNode { acl: args.access.for_new_znode(), ..NewNode::new(&path, &data) };
            match create_node(shell, "put", node, &args.access, args.parents, false) {
                Err(failure) if failure.is(Kind::Exists) => {}
                created => break created?.map(|_| 0),
            }
        }
        let other = other_acl(&client, &path, wanted)?;
        let verbs = other.iter().map(|_| "set-acl").chain(["put"]);
        if !shell.may_write(verbs.map(|verb| (verb, &path)))? {
            break None;
        }
        if let Some((old, stat)) = other {
            shell.confirm(|| acl::describe_change(&path, &acl_list(&old), wanted))?;
            copy::replace(&client, &path, (old, stat), (wanted.clone(), data))?;
            break Some(stat.version.wrapping_add(1));
        }
        if let Some(set) = client.set(&path, Some(data.clone()), ANY_VERSION).found().transpose() {
            break Some(with_write_context(set, &path, data.len())?.version);
        }
        is_missing = true;
    };
    version.map_or(Ok(()), |version| print_version(shell, path, version))
}

fn print_version(shell: &Context, path: String, version: i32) -> Outcome {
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
    /// Create open znodes even below a znode that not everyone may read
    #[arg(long)]
    no_acl: bool,
}

pub(super) fn touch(shell: &Context, args: &Touch) -> Outcome {
    for path in &args.paths {
        let (path, client) = (shell.path(path)?, shell.client()?);
        let touched = match client.get(&path, false).found().about(&path)? {
            None => {
                let access = Access { no_acl: args.no_acl, ..Access::default() };
                let node = NewNode { acl: access.for_new_znode(), ..NewNode::new(&path, b"") };
                create_node(shell, "touch", node, &access, args.parents, false).map(drop)
            }
            _ if !shell.may_write([("touch", path.as_str())])? => Ok(()),
            Some(node) => client.set(&path, node.data, node.stat.version).wait().about(&path).map(drop),
        };
        // A concurrent write by another client has triggered the watches too, so it counts as success.
        touched.or_else(
            |failure| if failure.is(Kind::Exists) || failure.is(Kind::Conflict) { Ok(()) } else { Err(failure) },
        )?;
    }
    Ok(())
}
