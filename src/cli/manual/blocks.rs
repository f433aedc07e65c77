//! Parses the manual's Markdown into a flat list of blocks, which is all the structure that a terminal or `man` needs.

use std::mem::take;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::pages::topic_of;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Strong,
    Code,
    /// The topic to which the preceding link text points.
    Topic,
}

#[derive(Clone)]
pub(super) struct Span {
    pub style: Style,
    pub text: String,
}

pub(super) type Line = Vec<Span>;

#[derive(Clone)]
pub(super) enum Block {
    /// Its level, from 1, and its words.
    Heading(usize, Line),
    Paragraph(Line),
    /// An item of a list: its bullet or number, and its words.
    Item(String, Line),
    Code(String),
    /// The first row is the head. All rows have the same number of cells, at least one.
    Table(Vec<Vec<Line>>),
}

/// The words without their styles.
pub(super) fn plain(line: &[Span]) -> String {
    line.iter().map(|span| span.text.as_str()).collect()
}

/// The non-empty cells of a row after the first. With more than two columns, each is prefixed with its column name.
pub(super) fn labelled(head: &[Line], row: &[Line]) -> Vec<Line> {
    let cells = head.iter().zip(row).skip(1).filter(|(_, cell)| !cell.is_empty());
    let label = |name: &Line| {
        (!name.is_empty() && head.len() > 2).then(|| Span { style: Style::Plain, text: plain(name) + ": " })
    };
    cells.map(|(name, cell)| label(name).into_iter().chain(cell.iter().cloned()).collect()).collect()
}

pub(super) fn events(markdown: &str) -> Parser<'_> {
    Parser::new_ext(markdown, Options::ENABLE_TABLES)
}

pub(super) fn parse(markdown: &str) -> Vec<Block> {
    let mut reader = Reader::default();
    events(markdown).for_each(|event| reader.read(event));
    reader.blocks
}

#[derive(Default)]
struct Reader {
    blocks: Vec<Block>,
    /// The text of the block or table cell that is being read.
    line: Line,
    is_strong: bool,
    /// The destination of the open link.
    link: String,
    /// The open lists, each with its next number if it has numbers.
    lists: Vec<Option<u64>>,
    /// The bullet or number of the open list item.
    bullet: Option<String>,
    cells: Vec<Line>,
    rows: Vec<Vec<Line>>,
}

impl Reader {
    fn read(&mut self, event: Event<'_>) {
        match event {
            Event::Text(text) | Event::InlineHtml(text) => {
                self.push_span(if self.is_strong { Style::Strong } else { Style::Plain }, &text);
            }
            Event::Code(text) => self.push_span(Style::Code, &text),
            Event::SoftBreak | Event::HardBreak => self.push_span(Style::Plain, " "),
            Event::Start(Tag::Strong | Tag::Emphasis) => self.is_strong = true,
            Event::End(TagEnd::Strong | TagEnd::Emphasis) => self.is_strong = false,
            Event::Start(Tag::Link { dest_url, .. }) => self.link = dest_url.into_string(),
            Event::End(TagEnd::Link) => self.end_link(),
            Event::Start(Tag::List(first)) => {
                self.end_paragraph();
                self.lists.push(first);
            }
            Event::End(TagEnd::List(_)) => self.lists.truncate(self.lists.len() - 1),
            Event::Start(Tag::Item) => {
                let number = self.lists.last_mut().and_then(|next| next.replace((*next)? + 1));
                self.bullet = Some(number.map_or("-".to_owned(), |number| format!("{number}.")));
            }
            Event::Start(Tag::CodeBlock(_)) | Event::End(TagEnd::Paragraph | TagEnd::Item) => self.end_paragraph(),
            Event::End(TagEnd::Heading(level)) => {
                self.blocks.push(Block::Heading(level as usize, take(&mut self.line)))
            }
            Event::End(TagEnd::CodeBlock) => self.blocks.push(Block::Code(plain(&take(&mut self.line)))),
            Event::End(TagEnd::TableCell) => self.cells.push(take(&mut self.line)),
            Event::End(TagEnd::TableHead | TagEnd::TableRow) => self.rows.push(take(&mut self.cells)),
            Event::End(TagEnd::Table) => self.blocks.push(Block::Table(take(&mut self.rows))),
            _ => {}
        }
    }

    fn push_span(&mut self, style: Style, text: &str) {
        self.line.push(Span { style, text: text.to_owned() });
    }

    fn end_link(&mut self) {
        let link = take(&mut self.link);
        match topic_of(&link) {
            // Do not repeat the topic if it is the whole text of the line, as in the table of contents.
            Some(topic) if plain(&self.line) == topic => {}
            Some(topic) => self.push_span(Style::Topic, topic),
            None if link.starts_with('#') => {}
            None => self.push_span(Style::Plain, &format!(" ({link})")),
        }
    }

    fn end_paragraph(&mut self) {
        let line = take(&mut self.line);
        match self.bullet.take() {
            Some(bullet) => self.blocks.push(Block::Item(bullet, line)),
            None if line.is_empty() => {}
            None => self.blocks.push(Block::Paragraph(line)),
        }
    }
}
