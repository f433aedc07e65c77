//! Commands that look through many znodes: ls, tree, du, find.

use std::cmp::Reverse;
use std::time::Duration;

use clap::Args;
use ringkeeper_client::{Client, Error, pipelined_small};
use ringkeeper_wire::base::{ErrorCode, Stat, path};
use ringkeeper_wire::codec::extension::Details;
use unicode_width::UnicodeWidthStr;

use super::past::{self, When};
use super::pattern::Pattern;
use crate::error::{Explain, Kind, Outcome};
use crate::output::{Cell, Format, Output, Style, screen, start_progress};
use crate::znodes::context::Context;
use crate::znodes::paths;
use crate::znodes::walk::{Visit, Walk, WalkOptions, each_readable};
use crate::{signals, text};

/// `ls` colours a name by its stat, which costs one request per child. A list with more names than this is not
/// coloured.
const COLOURED_MAX: usize = 500;

/// Up to this many children, a single getChildren is used. Unlike paging, it is atomic and works through any proxy.
const UNPAGED_MAX: i32 = 1000;

#[derive(Debug, Args)]
pub(crate) struct Ls {
    #[arg(default_value = ".")]
    path: String,
    /// Also show size, children, version, modification time and owner
    #[arg(short, long)]
    long: bool,
    /// Sort by modification time, newest first
    #[arg(short, long)]
    time: bool,
    /// List at most COUNT children
    #[arg(short = 'n', long, value_name = "COUNT")]
    limit: Option<usize>,
    /// List only names that sort after NAME, which need not exist
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    after: String,
    #[command(flatten)]
    when: When,
}

/// A child, and its stat if that was asked for and may be read.
type Listed = (String, Option<Stat>);

pub(super) fn ls(shell: &Context, args: &Ls) -> Outcome {
    let (path, out) = (shell.path(&args.path)?, shell.out());
    let mut listed =
        if args.when.is_past() { past_children(shell, &path, &args.when)? } else { children(shell, &path, args)? };
    listed.retain(|(name, _)| *name > args.after);
    if args.time {
        listed.sort_by_key(|(_, stat)| Reverse(stat.map(|stat| stat.mzxid)));
    }
    listed.truncate(args.limit.unwrap_or(usize::MAX));
    match (args.long, out.format) {
        (true, _) => {
            let rows: Vec<_> = listed.into_iter().map(long_row).collect();
            out.table(&["name", "size", "children", "version", "modified", "owner"], &rows)
        }
        (false, Format::Table) => columns(out, listed),
        (false, _) => out.table(&["name"], &listed.iter().map(|(name, _)| vec![Cell::text(name)]).collect::<Vec<_>>()),
    }
}

/// Lists the current children, sorted by name. With `--time` the limit is not applied here, because the caller must
/// first sort all children by time.
fn children(shell: &Context, path: &str, args: &Ls) -> Outcome<Vec<Listed>> {
    let client = shell.client()?;
    // `has_pages` means that the server supports a protocol extension that lists children in pages.
    if client.stat(path, false).wait().about(path)?.num_children > UNPAGED_MAX
        && client.abilities().about(path)?.has_pages
    {
        let stat = args.long || args.time || shell.out().format == Format::Table;
        let limit = args.limit.filter(|_| !args.time).unwrap_or(usize::MAX);
        if let Some(mut listed) = in_pages(&client, path, &args.after, limit, Details { stat, data: false })? {
            if !(args.long || args.time) && listed.len() > COLOURED_MAX {
                listed.iter_mut().for_each(|(_, stat)| *stat = None);
            }
            return Ok(listed);
        }
    }
    let (mut names, _) = client.children(path, false).wait().about(path)?;
    names.retain(|name| *name > args.after);
    names.sort_unstable();
    if !args.time {
        names.truncate(args.limit.unwrap_or(usize::MAX));
    }
    if args.long || args.time || shell.out().format == Format::Table && names.len() <= COLOURED_MAX {
        with_stats(&client, path, names)
    } else {
        Ok(names.into_iter().map(|name| (name, None)).collect())
    }
}

/// Lists the children page by page. Returns `None` if the server lacks the memory to sort that many names.
fn in_pages(client: &Client, path: &str, after: &str, limit: usize, details: Details) -> Outcome<Option<Vec<Listed>>> {
    let (mut listed, mut progress) = (Vec::<Listed>::new(), start_progress());
    loop {
        let after = listed.last().map_or(after, |(name, _)| name);
        let page = match client.children_page(path, after, (limit - listed.len()).max(1), details).wait() {
            Err(Error::Refused(ErrorCode::QuotaExceeded)) => return Ok(None),
            page => page.about(path)?,
        };
        listed.extend(page.names.into_iter().zip(page.stats.into_iter().chain(std::iter::repeat(None))));
        if !page.has_more || listed.len() >= limit {
            return Ok(Some(listed));
        }
        signals::check()?;
        progress.report_if_due(|| format!("{} children read", listed.len()));
    }
}

/// Lists the children at a past moment (`--at`). A child whose history is hidden from this user has no stat.
fn past_children(shell: &Context, parent: &str, when: &When) -> Outcome<Vec<Listed>> {
    let former = when.read_existing(shell, parent, Some(1))?;
    let known = former.visits.iter().map(|it| (&it.path, Some(it.stat)));
    let all = known.chain(former.hidden.iter().map(|path| (path, None)));
    let children = all.filter(|(path, _)| path::parent(path) == Some(parent));
    let mut listed: Vec<Listed> = children.map(|(path, stat)| (path::name(path).to_owned(), stat)).collect();
    listed.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    Ok(listed)
}

fn with_stats(client: &Client, parent: &str, names: Vec<String>) -> Outcome<Vec<Listed>> {
    let (mut listed, mut progress, count) = (Vec::new(), start_progress(), names.len());
    for (stat, name) in
        pipelined_small(names.into_iter().map(|name| (client.stat(&paths::join(parent, &name), false), name)))
    {
        signals::check()?;
        progress.report_if_due(|| format!("{} of {count} children read", listed.len()));
        match stat.found() {
            Ok(None) => {}
            Err(Error::Refused(ErrorCode::NoAuth)) => listed.push((name, None)),
            stat => listed.push((name, stat.about(parent)?)),
        }
    }
    Ok(listed)
}

fn long_row((name, stat): Listed) -> Vec<Cell> {
    let Some(stat) = stat else { return [Cell::text(name)].into_iter().chain([const { Cell::None }; 5]).collect() };
    vec![
        Cell::Text(name, Style::of(&stat)),
        Cell::Size(stat.data_length.into()),
        Cell::Count(stat.num_children.into()),
        Cell::Count(stat.version.into()),
        Cell::Time(stat.mtime),
        Cell::owner(&stat),
    ]
}

/// Names side by side, to be read downwards.
fn columns(out: Output, listed: Vec<Listed>) -> Outcome {
    let marked = |(name, stat): Listed| {
        let stat = stat.unwrap_or_default();
        (name + if stat.num_children > 0 { "/" } else { "" }, Style::of(&stat))
    };
    let names: Vec<_> = listed.into_iter().map(marked).collect();
    let width = names.iter().map(|(name, _)| name.width()).max().unwrap_or(0) + 2;
    let rows = names.len().div_ceil((screen().0 / width).max(1));
    let print_row = |row: usize| {
        signals::check()?;
        let cells = names[row..]
            .iter()
            .step_by(rows)
            .map(|(name, style)| out.paint(*style, name) + &" ".repeat(width - name.width()));
        out.line(cells.collect::<String>().trim_end())
    };
    out.batched(|| (0..rows).try_for_each(print_row))
}

#[derive(Debug, Args)]
pub(crate) struct Tree {
    #[arg(default_value = ".")]
    path: String,
    /// Maximum depth
    #[arg(short, long, value_name = "LEVELS")]
    depth: Option<usize>,
    /// Also show the start of each value
    #[arg(short, long)]
    values: bool,
    #[command(flatten)]
    when: When,
}

pub(super) fn tree(shell: &Context, args: &Tree) -> Outcome {
    let (root, out) = (shell.path(&args.path)?, shell.out());
    // Each ancestor adds to the indentation: a vertical line if more of its siblings follow. `indent_ends` has the length
    // that the indentation has below each of them.
    let (mut indentation, mut indent_ends) = (String::new(), Vec::new());
    let draw = |visit: Visit| {
        let (value, children) = (Cell::Data(visit.data.unwrap_or_default()), visit.stat.num_children);
        if out.format == Format::Json {
            let row = [Cell::text(visit.path), Cell::Count(children.into()), value];
            return out.row(&["path", "children", "value"], &row[..2 + usize::from(args.values)]);
        }
        let (name, branch, indent) = match (visit.depth, visit.is_last) {
            (0, _) => (visit.path.as_str(), "", ""),
            (_, false) => (path::name(&visit.path), "├── ", "│   "),
            (_, true) => (path::name(&visit.path), "└── ", "    "),
        };
        indent_ends.truncate(visit.depth);
        indentation.truncate(indent_ends.last().copied().unwrap_or(0));
        let mut line = out.paint_trusted(Style::Dim, [&indentation, branch].concat());
        line += &out.paint(Style::of(&visit.stat), name);
        indentation += indent;
        indent_ends.push(indentation.len());
        if args.depth == Some(visit.depth) && children > 0 {
            line += &out.paint(Style::Dim, &format!(" (+{children})"));
        }
        if args.values && visit.stat.data_length > 0 {
            line += &out.paint(Style::Dim, &format!(" = {}", value.human_readable()));
        }
        out.line(&line)
    };
    if args.when.is_past() {
        let former = args.when.read_existing(shell, &root, args.depth)?;
        let hidden = former.hidden.iter().map(|path| Err(past::hidden(path)));
        return each_readable(former.visits.into_iter().map(Ok).chain(hidden), out, draw);
    }
    let options = WalkOptions { depth: args.depth, data: args.values, ..WalkOptions::default() };
    Walk::new(&*shell.client()?, &root, options).each_readable(out, draw)
}

#[derive(Debug, Args)]
pub(crate) struct Du {
    #[arg(default_value = ".")]
    path: String,
    /// Maximum depth of the listed znodes
    #[arg(short, long, default_value_t = 1, value_name = "LEVELS")]
    depth: usize,
    /// Order by the number of znodes, not by bytes
    #[arg(short = 'c', long)]
    by_count: bool,
}

pub(super) fn du(shell: &Context, args: &Du) -> Outcome {
    let (root, client) = (shell.path(&args.path)?, shell.client()?);
    // `sums` has the bytes, znode count and path of each output row. `enclosing_rows` indexes the rows that contain
    // this znode.
    let (mut sums, mut enclosing_rows) = (Vec::<(i64, i64, String)>::new(), Vec::new());
    let walked = Walk::new(&client, &root, WalkOptions::default()).each_readable(shell.out(), |visit| {
        enclosing_rows.truncate(visit.depth);
        if visit.depth <= args.depth {
            enclosing_rows.push(sums.len());
            sums.push((0, 0, visit.path));
        }
        for line in &enclosing_rows {
            sums[*line].0 += i64::from(visit.stat.data_length);
            sums[*line].1 += 1;
        }
        Ok(())
    });
    // Print the sums even if some subtrees could not be read for lack of a permission. The command still fails.
    if walked.as_ref().err().is_none_or(|failure| failure.is(Kind::Denied)) {
        sums.sort_by_key(|(bytes, count, _)| Reverse(if args.by_count { *count } else { *bytes }));
        let row = |(bytes, count, path)| vec![Cell::Size(bytes), Cell::Count(count), Cell::text(path)];
        shell.out().table(&["size", "znodes", "path"], &sums.into_iter().map(row).collect::<Vec<_>>())?;
    }
    walked
}

#[derive(Debug, Args)]
pub(crate) struct Find {
    #[arg(default_value = ".")]
    path: String,
    /// Match names against this pattern, with * and ?
    #[arg(long, value_parser = glob, value_name = "PATTERN")]
    name: Option<Pattern>,
    /// Match paths against this regular expression
    #[arg(long, value_parser = |text: &str| Pattern::new(text, false, false))]
    regex: Option<Pattern>,
    /// Only ephemeral znodes
    #[arg(short, long)]
    ephemeral: bool,
    /// Only znodes owned by this session
    #[arg(long, value_name = "SESSION", value_parser = owner, allow_negative_numbers = true)]
    owner: Option<u64>,
    /// Only znodes modified within this time, like 1h
    #[arg(long, value_parser = text::parse_duration, value_name = "TIME")]
    newer: Option<Duration>,
    /// Only znodes not modified within this time, like 7d
    #[arg(long, value_parser = text::parse_duration, value_name = "TIME")]
    older: Option<Duration>,
    /// Only znodes whose value is larger than SIZE
    #[arg(long, value_parser = text::parse_size, value_name = "SIZE")]
    larger: Option<u64>,
    /// Only znodes with at least COUNT children
    #[arg(long, value_name = "COUNT")]
    children: Option<i32>,
    /// Maximum depth
    #[arg(short, long, value_name = "LEVELS")]
    depth: Option<usize>,
}

/// Parses a session id. Digits without `0x` are read as hexadecimal, or as decimal if they would overflow.
fn owner(text: &str) -> Result<u64, &'static str> {
    u64::from_str_radix(text.trim_start_matches("0x"), 16)
        .or_else(|_| Ok(crate::parse_session(text)?.0.cast_unsigned()))
}

fn glob(pattern: &str) -> Result<Pattern, regex_lite::Error> {
    let part = |c: char| match c {
        '*' => ".*".to_owned(),
        '?' => ".".to_owned(),
        c => regex_lite::escape(&c.to_string()),
    };
    Pattern::new(&format!("^{}$", pattern.chars().map(part).collect::<String>()), false, false)
}

impl Find {
    fn matches(&self, path: &str, stat: &Stat) -> bool {
        self.name.as_ref().is_none_or(|name| name.is_in(path::name(path)))
            && self.regex.as_ref().is_none_or(|regex| regex.is_in(path))
            && (!self.ephemeral || stat.ephemeral_owner.0 != 0)
            && self.owner.is_none_or(|owner| owner == stat.ephemeral_owner.0 as u64)
            && self.newer.is_none_or(|time| text::age(stat.mtime) <= time)
            && self.older.is_none_or(|time| text::age(stat.mtime) > time)
            && self.larger.is_none_or(|size| stat.data_length as u64 > size)
            && self.children.is_none_or(|count| stat.num_children >= count)
    }
}

pub(super) fn find(shell: &Context, args: &Find) -> Outcome {
    let (root, client, out) = (shell.path(&args.path)?, shell.client()?, shell.out());
    Walk::new(&client, &root, WalkOptions { depth: args.depth, ..WalkOptions::default() }).each_readable(out, |visit| {
        if args.matches(&visit.path, &visit.stat) {
            out.row(&["path"], &[Cell::Text(visit.path, Style::of(&visit.stat))])?;
        }
        Ok(())
    })
}
