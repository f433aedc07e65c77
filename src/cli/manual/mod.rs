//! The manual inside the binary: `help`, `explain`, man pages and HTML, all from the Markdown in `deploy/manual`.
//!
//! ```text
//! pages.rs    the pages, written or generated       blocks.rs   Markdown -> headings, paragraphs, tables
//! text.rs     blocks for a terminal                 roff.rs     blocks for man
//! files.rs    the whole manual in a folder           reference.rs  pages made from tables
//! lookup.rs   what `help WORD` shows                search.rs   ranks pages for other words
//! copies_test.rs  keeps their copies in `deploy/manual/reference` true
//! ```

mod blocks;
#[cfg(test)]
mod copies_test;
mod files;
mod lookup;
mod pages;
mod reference;
mod roff;
mod search;
mod text;

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;

use blocks::Block;
use clap::Args;
use lookup::{Manual, section};

/// A topic and its text.
type Page = (&'static str, Vec<Block>);

#[derive(Clone, Debug, Args)]
pub struct HelpArgs {
    /// A topic, command, setting, metric or alert, or words to search for [default: the table of contents].
    pub topic: Vec<String>,

    /// Write the whole manual to DIR: man pages in man1 and man7, web pages in html.
    #[arg(long, value_name = "DIR", conflicts_with = "topic")]
    pub write: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub struct ExplainArgs {
    /// The code from a message, for example RK2101 [default: list all codes].
    pub code: Option<String>,
}

/// Errors: the topic is unknown, or the folder cannot be written.
pub fn help(args: &HelpArgs) -> Result<(), String> {
    if let Some(folder) = &args.write {
        return files::write(folder).map_err(|error| format!("cannot write to {}: {error} [RK1403]", folder.display()));
    }
    let topic = if args.topic.is_empty() { "index".to_owned() } else { args.topic.join(" ") };
    let manual = Manual::load();
    let found = manual.find(&topic);
    if found.is_empty() {
        let closest = manual.closest_as_text(&topic).map_or("; ".to_owned(), |hits| format!(". Best matches:\n{hits}"));
        return Err(format!("the manual has no topic {topic:?}{closest}`ringkeeper help` lists the topics [RK1402]"));
    }
    show(&found.join("\n"))
}

pub fn closest_topic(word: &str) -> Option<String> {
    Manual::load().closest(word).into_iter().next().map(|hit| hit.topic)
}

/// Lets the console link into the manual.
pub fn offer_to_console() {
    ringkeeper_console::offer_manual(pages::with_merged);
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
