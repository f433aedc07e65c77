//! The manual inside the binary: `help`, `explain`, man pages and HTML, all from the Markdown in `deploy/manual`.
//!
//! ```text
//! pages.rs    the pages, written or generated       blocks.rs   Markdown -> headings, paragraphs, tables
//! text.rs     blocks for a terminal                 roff.rs     blocks for man
//! files.rs    the whole manual in a folder           reference.rs  pages made from tables
//! copies_test.rs  keeps their copies in `deploy/manual/reference` true
//! ```

mod blocks;
#[cfg(test)]
mod copies_test;
mod files;
mod pages;
mod reference;
mod roff;
mod text;

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use blocks::{Block, plain};
use clap::{Args, CommandFactory};

use super::Cli;

#[derive(Clone, Debug, Args)]
pub struct HelpArgs {
    /// What to read about. Without it: the contents.
    pub topic: Vec<String>,

    /// Write the whole manual there instead: man pages in man1 and man7, web pages in html.
    #[arg(long, value_name = "DIR", conflicts_with = "topic")]
    pub write: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub struct ExplainArgs {
    /// As the log has it, for example RK2101. Without it: all codes.
    pub code: Option<String>,
}

/// Errors: the topic is unknown, or the folder cannot be written.
pub fn help(args: &HelpArgs) -> Result<(), String> {
    if let Some(folder) = &args.write {
        return files::write(folder).map_err(|error| format!("cannot write to {}: {error} [RK1403]", folder.display()));
    }
    let topic = if args.topic.is_empty() { "index".to_owned() } else { args.topic.join(" ") };
    let pages: Vec<_> = pages::all().into_iter().map(|(name, text)| (name, blocks::parse(&text))).collect();
    let page = pages.iter().find(|(name, _)| *name == topic).map(|(_, page)| for_terminal(page));
    let mut found: Vec<String> = usage(&topic).into_iter().chain(page).collect();
    if found.is_empty() {
        let parts = pages.iter().filter_map(|(_, page)| section(page, &topic).or_else(|| row(page, &topic)));
        found.extend(parts.map(|part| for_terminal(&part)));
    }
    if found.is_empty() {
        found.extend(longer_name(&topic).and_then(|name| {
            usage(&name).or_else(|| pages.iter().find_map(|(_, page)| row(page, &name)).map(|it| for_terminal(&it)))
        }));
    }
    if found.is_empty() {
        return Err(format!("the manual has no topic {topic:?}; {} [RK1402]", mentions(&topic)));
    }
    show(&found.join("\n"))
}

/// Lets the console link into the manual.
pub fn offer_to_console() {
    ringkeeper_console::offer_manual(pages::all);
}

/// Errors: the code is unknown.
pub fn explain(args: &ExplainArgs) -> Result<(), String> {
    let codes = pages::codes();
    let Some(code) = &args.code else {
        return show(&codes.split_inclusive('\n').filter_map(|line| line.strip_prefix("### ")).collect::<String>());
    };
    let digits: String = code.chars().filter(char::is_ascii_digit).collect();
    match section(&blocks::parse(&codes), &format!("RK{digits}")) {
        Some(found) => show(&for_terminal(&found)),
        None => Err(format!("this version has no code {code}; `ringkeeper explain` lists its codes [RK1402]")),
    }
}

/// The command that begins with this word, or else the one setting that ends with it.
fn longer_name(word: &str) -> Option<String> {
    let root = Cli::command();
    let command = root.get_subcommands().map(|it| it.get_name()).find(|name| name.split('-').next() == Some(word));
    let names = ringkeeper_config::keys::KEYS.iter().map(|key| key.name);
    let settings: Vec<&str> = names.filter(|name| name.rsplit('.').next() == Some(word)).collect();
    command.or(settings.first().copied().filter(|_| settings.len() == 1)).map(str::to_owned)
}

/// The text that `--help` prints for a command.
fn usage(topic: &str) -> Option<String> {
    let mut root = super::profile::command();
    root.build();
    let command = topic.split(' ').try_fold(&mut root, |command, word| command.find_subcommand_mut(word))?;
    Some(command.render_long_help().to_string())
}

/// The heading `name` or `name: ...`, and what stands under it.
fn section(page: &[Block], name: &str) -> Option<Vec<Block>> {
    let (start, level) = page.iter().enumerate().find_map(|(at, block)| match block {
        Block::Heading(level, title) if plain(title).split(':').next()?.eq_ignore_ascii_case(name) => Some((at, level)),
        _ => None,
    })?;
    let is_inside = |block: &&Block| !matches!(block, Block::Heading(next, _) if next <= level);
    Some([&page[start]].into_iter().chain(page[start + 1..].iter().take_while(is_inside)).cloned().collect())
}

/// The row of a table whose first cell names `name`. A metric may have the `zk_` that `mntr` gives it.
fn row(page: &[Block], name: &str) -> Option<Vec<Block>> {
    let name = name.strip_prefix("zk_").unwrap_or(name);
    page.iter().find_map(|block| {
        let Block::Table(rows) = block else { return None };
        let row = rows[1..].iter().find(|row| row[0].iter().any(|span| span.text.eq_ignore_ascii_case(name)))?;
        Some(vec![Block::Table(vec![rows[0].clone(), row.clone()])])
    })
}

/// Where to look for a word that is no topic.
fn mentions(word: &str) -> String {
    let pages = pages::all().into_iter().filter(|(_, text)| text.to_lowercase().contains(&word.to_lowercase()));
    let names: Vec<&str> = pages.map(|(name, _)| name).collect();
    match names.is_empty() {
        true => "`ringkeeper help` lists the topics".to_owned(),
        false => format!("these topics mention it: {}", names.join(", ")),
    }
}

fn for_terminal(blocks: &[Block]) -> String {
    let columns = rustix::termios::tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_col));
    let width = if columns == 0 { 100 } else { columns.clamp(40, 120) };
    text::render(blocks, width, io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none())
}

/// A reader that has seen enough, as `head` does, is no error.
fn show(text: &str) -> Result<(), String> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(format!("cannot print: {error} [RK1403]")),
        _ => Ok(()),
    }
}
