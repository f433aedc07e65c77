//! Renders a parsed page of the manual as text for a terminal.

use clap::builder::styling;
use unicode_width::UnicodeWidthStr;

use super::blocks::{Block, Line, Span, Style, labelled};

const BOLD: styling::Style = styling::Style::new().bold();

/// Wraps lines at `width`, except for code and very long words. Headings are bold if `has_bold`, and otherwise
/// underlined.
pub(super) fn render(blocks: &[Block], width: usize, has_bold: bool) -> String {
    let render = |block: &Block| match block {
        Block::Heading(_, title) if has_bold => format!("{BOLD}{}{BOLD:#}\n", line_text(title)),
        Block::Heading(level, title) => {
            let (title, rule) = (line_text(title), if *level == 1 { "=" } else { "-" });
            format!("{title}\n{}\n", rule.repeat(title.width()))
        }
        Block::Paragraph(line) => wrap("", &line_text(line), width),
        Block::Item(bullet, line) => wrap(&format!("  {bullet} "), &line_text(line), width),
        Block::Code(code) => code.split_inclusive('\n').flat_map(|line| ["    ", line]).collect(),
        Block::Table(rows) => table(&rows[0], &rows[1..], width),
    };
    blocks.iter().map(render).collect::<Vec<String>>().join("\n")
}

fn line_text(line: &[Span]) -> String {
    let word = |Span { style, text }: &Span| match style {
        Style::Code if text.contains(' ') => format!("`{text}`"),
        Style::Topic => format!(" (`ringkeeper help {text}`)"),
        _ => text.clone(),
    };
    line.iter().map(word).collect()
}

/// `prefix` begins the first line, and the other lines are indented as far.
fn wrap(prefix: &str, text: &str, width: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if prefix.width() + line.width() + word.width() < width => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    format!("{prefix}{}\n", lines.join(&format!("\n{}", " ".repeat(prefix.width()))))
}

/// Two columns stand side by side if the first is narrow. Otherwise each row is a name with lines under it.
fn table(head: &[Line], rows: &[Vec<Line>], width: usize) -> String {
    let first = rows.iter().map(|row| line_text(&row[0]).width()).max().unwrap_or(0);
    let mut text = String::new();
    for row in rows {
        if head.len() == 2 && first < width / 3 {
            text += &wrap(&format!("  {:first$}  ", line_text(&row[0])), &line_text(&row[1]), width);
        } else {
            text += &wrap("  ", &line_text(&row[0]), width);
            text.extend(labelled(head, row).iter().map(|cell| wrap("      ", &line_text(cell), width)));
        }
    }
    text
}
