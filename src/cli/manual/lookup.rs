//! Finds the text for `ringkeeper help WORD`: a page, a command's usage, a part of a page, or else the closest topics.

use clap::CommandFactory;
use ringkeeper_config::keys::KEYS;

use super::blocks::{self, Block, plain};
use super::search::{self, Hit};
use super::{Page, for_terminal, pages};
use crate::cli::{Cli, profile, suggest};

/// On these pages, a row or section that is named after a word defines that word.
const REFERENCE_PAGES: [&str; 6] = ["settings", "variables", "metrics", "paths", "words", "codes"];
const HITS_MAX: usize = 5;

pub(super) struct Manual(Vec<Page>);

impl Manual {
    pub(super) fn load() -> Manual {
        Manual(pages::all().into_iter().map(|(name, text)| (name, blocks::parse(&text))).collect())
    }

    fn page(&self, topic: &str) -> Option<&Page> {
        self.0.iter().find(|(name, _)| *name == topic)
    }

    /// The texts for a topic; empty if there is no such topic. Looks in this order:
    ///
    /// 1. A command or page with exactly this name. A command whose name is a keyword also gets that page.
    /// 2. A page for the word in lowercase or as a keyword, and entries in the reference pages.
    /// 3. Without such a page: subcommands, longer names, and sections or table rows of other pages.
    pub(super) fn find(&self, topic: &str) -> Vec<String> {
        let exact = |topic: &str| {
            let page = self.page(topic).map(|(_, page)| for_terminal(page));
            Vec::from_iter(usage(topic).into_iter().chain(page))
        };
        let (mut found, word) = (exact(topic), topic.to_lowercase());
        let by_keyword = pages::for_keyword(&word).and_then(|name| self.page(name));
        let by_keyword = by_keyword.map(|page| section_or_page(page, &word));
        if !found.is_empty() {
            found.extend(by_keyword);
            return found;
        }
        let (reference_pages, other_pages): (Vec<_>, Vec<_>) =
            self.0.iter().partition(|(name, _)| REFERENCE_PAGES.contains(name));
        let part = |page: &Page| section(&page.1, topic).or_else(|| row(&page.1, topic));
        found.extend(exact(&word));
        found.extend(by_keyword);
        let has_page = !found.is_empty();
        found.extend(reference_pages.into_iter().filter_map(part).map(|it| for_terminal(&it)));
        let commands = suggest::nested(&Cli::command(), |name| name == word);
        if has_page {
            found.extend(commands.iter().map(|name| format!("For the command, see `ringkeeper help {name}`.\n")));
            return found;
        }
        found.extend(commands.iter().filter_map(|name| usage(name)));
        if found.is_empty() {
            found.extend(complete_name(topic).iter().flat_map(|name| self.find(name)));
        }
        let is_defined = !found.is_empty();
        found.extend(other_pages.into_iter().filter_map(|page| Some(excerpt(page.0, &part(page)?))));
        if !is_defined && !found.is_empty() {
            // The word was found only as a heading or table row of an ordinary page, which may be a coincidence.
            // So show the results of a full-text search above those excerpts.
            found.splice(..0, self.closest_as_text(topic).map(|hits| format!("Best matches:\n{hits}")));
        }
        found
    }

    /// The topics that match `query`, best first. A word that occurs nowhere is treated as a misspelled name.
    pub(super) fn closest(&self, query: &str) -> Vec<Hit> {
        let word = query.to_lowercase();
        let mut hits = search::ranked(&self.0, query);
        if let Some(name) = self.page(&word).map(|page| page.0).or(pages::for_keyword(&word)) {
            hits.sort_by_key(|hit| hit.topic != name);
        }
        if hits.is_empty() {
            let root = Cli::command();
            let names = self.0.iter().flat_map(|page| pages::keywords_of(page.0).split_whitespace().chain([page.0]));
            let mut names: Vec<&str> = names.chain(KEYS.iter().map(|key| key.name)).collect();
            names.extend(root.get_subcommands().map(|it| it.get_name()).filter(|it| self.page(it).is_none()));
            names.retain(|name| suggest::is_typo(&word, name));
            hits.extend(names.into_iter().map(|name| Hit { topic: name.to_owned(), heading: String::new() }));
        }
        hits.truncate(HITS_MAX);
        hits
    }

    pub(super) fn closest_as_text(&self, query: &str) -> Option<String> {
        let hits = self.closest(query);
        let width = hits.iter().map(|hit| hit.topic.len()).max()?;
        let line = |Hit { topic, heading }| {
            format!("  ringkeeper help {topic:width$}  {heading}").trim_end().to_owned() + "\n"
        };
        Some(hits.into_iter().map(line).collect())
    }
}

/// The one section of a page whose heading has the word, or else the whole page.
fn section_or_page((name, page): &Page, word: &str) -> String {
    let wanted = search::terms(word);
    let has_word = |at: &usize| matches!(&page[*at], Block::Heading(_, title) if wanted.iter().all(|it| search::terms(&plain(title)).contains(it)));
    match Vec::from_iter((0..page.len()).filter(has_word))[..] {
        [only] => excerpt(name, &section_at(page, only)),
        _ => excerpt(name, page),
    }
}

fn excerpt(page: &str, part: &[Block]) -> String {
    format!("From `ringkeeper help {page}`:\n\n{}", for_terminal(part))
}

/// Completes a partial name: `check` becomes the command `check-config`, and `shardCpus` becomes the setting
/// `ringkeeper.shardCpus`. A setting is returned only if no other has the same ending.
fn complete_name(word: &str) -> Option<String> {
    let root = Cli::command();
    let command = root.get_subcommands().map(|it| it.get_name()).find(|name| name.split('-').next() == Some(word));
    let names = KEYS.iter().map(|key| key.name);
    let settings: Vec<&str> = names.filter(|name| name.rsplit_once('.').is_some_and(|it| it.1 == word)).collect();
    command.or(settings.first().copied().filter(|_| settings.len() == 1)).map(str::to_owned)
}

/// The text that `--help` prints for a command.
fn usage(topic: &str) -> Option<String> {
    let mut root = profile::command();
    root.build();
    let command = topic.split(' ').try_fold(&mut root, |command, word| command.find_subcommand_mut(word))?;
    Some(command.render_long_help().to_string())
}

/// The heading `name` or `name: ...`, with its text.
pub(super) fn section(page: &[Block], name: &str) -> Option<Vec<Block>> {
    let is_named = |title: &str| title.split(':').next().is_some_and(|it| it.eq_ignore_ascii_case(name));
    let start = page.iter().position(|block| matches!(block, Block::Heading(_, title) if is_named(&plain(title))))?;
    Some(section_at(page, start))
}

/// The heading at `start`, and all blocks up to the next heading of the same or a higher rank.
fn section_at(page: &[Block], start: usize) -> Vec<Block> {
    let is_inside = |block: &&Block| !matches!((block, &page[start]), (Block::Heading(next, _), Block::Heading(level, _)) if next <= level);
    [&page[start]].into_iter().chain(page[start + 1..].iter().take_while(is_inside)).cloned().collect()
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
