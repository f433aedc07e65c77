//! The manual inside the binary: `help`, `explain`, man pages and HTML, all from the Markdown in `deploy/manual`.
//!
//! ```text
//! pages.rs        lists all pages
//! reference.rs    generates the reference pages from the program's tables
//! blocks.rs       parses Markdown into headings, paragraphs and tables
//! text.rs         renders for a terminal
//! roff.rs         renders for man
//! files.rs        writes the whole manual to a directory
//! lookup.rs       finds the text for `help WORD`
//! search.rs       ranks pages in a full-text search
//! copies_test.rs  checks that `deploy/manual/reference` is up to date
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

use ringkeeper_sys::{out, output};
use ringkeeper_tools::error::{CommandError, Outcome};

use std::path::PathBuf;

use blocks::Block;
use clap::Args;
use lookup::{Manual, section};

/// A topic and its text.
type Page = (&'static str, Vec<Block>);

#[derive(Clone, Debug, Args)]
pub(crate) struct HelpArgs {
    /// A topic, command, setting, metric or alert, or words to search for [default: the table of contents].
    pub topic: Vec<String>,

    /// Write the whole manual to DIR: man pages in man1 and man7, web pages in html.
    #[arg(long, value_name = "DIR", conflicts_with = "topic")]
    pub write: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ExplainArgs {
    /// The code from a message, for example RK2101 [default: list all codes].
    pub code: Option<String>,
}

/// Runs `help`. Fails if the topic is unknown, or the directory cannot be written.
pub(crate) fn help(args: &HelpArgs) -> Outcome {
    if let Some(folder) = &args.write {
        return files::write(folder)
            .map_err(|error| CommandError::new("RK1403", format!("cannot write to {}: {error}", folder.display())));
    }
    let topic = if args.topic.is_empty() { "index".to_owned() } else { args.topic.join(" ") };
    let manual = Manual::load();
    let found = manual.find(&topic);
    if found.is_empty() {
        let closest = manual.closest_as_text(&topic).map_or("; ".to_owned(), |hits| format!(". Best matches:\n{hits}"));
        let why = format!("the manual has no topic {topic:?}{closest}`ringkeeper help` lists the topics");
        return Err(CommandError::new("RK1402", why));
    }
    out!("{}", found.join("\n"));
    Ok(())
}

pub(crate) fn closest_topic(word: &str) -> Option<String> {
    Manual::load().closest(word).into_iter().next().map(|hit| hit.topic)
}

/// Lets the console link into the manual.
pub(crate) fn offer_to_console() {
    ringkeeper_console::offer_manual(ringkeeper_console::Manual { pages: pages::all, topic_of: pages::topic_of });
}

/// Runs `explain`. Fails if the code is unknown.
pub(crate) fn explain(args: &ExplainArgs) -> Outcome {
    let codes = pages::codes();
    let Some(code) = &args.code else {
        out!("{}", codes.split_inclusive('\n').filter_map(|line| line.strip_prefix("### ")).collect::<String>());
        return Ok(());
    };
    let digits: String = code.chars().filter(char::is_ascii_digit).collect();
    let blocks = blocks::parse(&codes);
    let found = section(&blocks, &format!("RK{digits}")).ok_or_else(|| {
        CommandError::new("RK1402", format!("this version has no code {code}"))
            .hint("`ringkeeper explain` lists its codes")
    })?;
    out!("{}", for_terminal(&found));
    Ok(())
}

fn for_terminal(blocks: &[Block]) -> String {
    let width = output::terminal_size().map_or(100, |(columns, _)| columns.clamp(40, 120));
    text::render(blocks, width, output::is_terminal() && std::env::var_os("NO_COLOR").is_none())
}
