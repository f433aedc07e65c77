//! Prints the results of commands as a table, as plain text or as JSON.
//! Only results go to standard output. Messages and progress go to standard error, through [`note`].

use std::cell::RefCell;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anstyle::AnsiColor;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringkeeper_convert::progress::Progress;
use ringkeeper_sys::process::local_time;
use ringkeeper_sys::{errln, output};
use ringkeeper_wire::base::{Stat, WallMs};
use serde_json::Value;
use unicode_width::UnicodeWidthStr;

use super::text::{self, as_text, sanitize};
use crate::error::Outcome;
use crate::table::{self, Field};

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Format {
    Table,
    Plain,
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Normal,
    Bold,
    Dim,
    Red,
    Green,
    Yellow,
    Cyan,
}

impl Style {
    fn ansi(self) -> anstyle::Style {
        match self {
            Style::Normal => anstyle::Style::new(),
            Style::Bold => anstyle::Style::new().bold(),
            Style::Dim => anstyle::Style::new().dimmed(),
            Style::Red => AnsiColor::Red.on_default(),
            Style::Green => AnsiColor::Green.on_default(),
            Style::Yellow => AnsiColor::Yellow.on_default(),
            Style::Cyan => AnsiColor::Cyan.on_default(),
        }
    }

    /// The colour of a znode's name: yellow if it is ephemeral, and cyan if it has children.
    pub(crate) fn of(stat: &Stat) -> Style {
        match (stat.ephemeral_owner.0, stat.num_children) {
            (0, 0) => Style::Normal,
            (0, _) => Style::Cyan,
            _ => Style::Yellow,
        }
    }
}

/// One field of a result.
pub(crate) enum Cell {
    None,
    /// Also used for 64-bit ids, which JSON numbers cannot hold exactly.
    Text(String, Style),
    Count(i64),
    Fraction(f64),
    Size(i64),
    Time(WallMs),
    /// A znode's value. If it is not text, JSON output encodes it in Base64, under the key `base64`.
    Data(Vec<u8>),
}

impl Cell {
    pub(crate) fn text(text: impl Display) -> Cell {
        Cell::Text(text.to_string(), Style::Normal)
    }

    pub(crate) fn owner(stat: &Stat) -> Cell {
        if stat.ephemeral_owner.0 == 0 { Cell::None } else { Cell::text(stat.ephemeral_owner) }
    }

    fn plain(&self) -> String {
        match self {
            Cell::None => "-".to_owned(),
            Cell::Text(text, _) => sanitize(text, ""),
            Cell::Count(number) | Cell::Size(number) => number.to_string(),
            Cell::Fraction(number) => format!("{number:.1}"),
            Cell::Time(time) => local_time(*time, c"%Y-%m-%dT%H:%M:%S%z"),
            Cell::Data(bytes) => {
                as_text(bytes).map_or_else(|| bytes.escape_ascii().to_string(), |text| sanitize(text, ""))
            }
        }
    }

    pub(crate) fn human_readable(&self) -> String {
        match self {
            Cell::Size(bytes) => text::size(*bytes),
            Cell::Time(WallMs(0)) => Cell::None.plain(),
            Cell::Time(time) => text::ago(*time),
            Cell::Data(_) => text::shorten(&self.plain(), 48),
            _ => self.plain(),
        }
    }

    fn style(&self) -> Style {
        match self {
            Cell::Text(_, style) => *style,
            Cell::None => Style::Dim,
            _ => Style::Normal,
        }
    }

    fn json(&self, key: &str) -> (String, Value) {
        let value = match self {
            Cell::None => Value::Null,
            Cell::Text(text, _) => text.as_str().into(),
            Cell::Count(number) | Cell::Size(number) | Cell::Time(WallMs(number)) => (*number).into(),
            Cell::Fraction(number) => (*number).into(),
            Cell::Data(bytes) => match as_text(bytes) {
                Some(text) => text.into(),
                None => return ("base64".to_owned(), STANDARD.encode(bytes).into()),
            },
        };
        (key.replace("/s", "_per_second"), value)
    }
}

fn json_line(keys: &[&str], row: &[Cell]) -> String {
    json_text(&Value::Object(keys.iter().zip(row).map(|(key, cell)| cell.json(key)).collect()))
}

/// Serializes `value`. JSON allows the control characters U+0080 to U+009F unescaped, but a terminal may act on them,
/// so they are escaped too.
pub(crate) fn json_text(value: &Value) -> String {
    let line = value.to_string();
    if line.is_ascii() {
        return line;
    }
    let present = ('\u{80}'..='\u{9f}').filter(|c| line.contains(*c));
    present.fold(line.clone(), |line, c| line.replace(c, &format!("\\u{:04x}", u32::from(c))))
}

#[derive(Clone, Copy)]
pub(crate) struct Output {
    pub format: Format,
    has_colour: bool,
    fails_on_closed_pipe: bool,
}

impl Output {
    pub(crate) fn new(format: Option<Format>) -> Output {
        let is_terminal = output::is_terminal();
        let format = format.unwrap_or(if is_terminal { Format::Table } else { Format::Plain });
        let variable = |name| std::env::var(name).unwrap_or_default();
        let likes_colour = variable("NO_COLOR").is_empty() && variable("TERM") != "dumb";
        Output {
            format,
            has_colour: is_terminal && format == Format::Table && likes_colour,
            fails_on_closed_pipe: true,
        }
    }

    /// Sets whether a closed pipe ends the command. It does by default, but must not if changes are still to be made.
    pub(crate) fn fails_on_closed_pipe(self, fails_on_closed_pipe: bool) -> Output {
        Output { fails_on_closed_pipe, ..self }
    }

    /// Escapes control characters in `text`, and applies the style if colours are on.
    pub(crate) fn paint(self, style: Style, text: &str) -> String {
        self.paint_trusted(style, sanitize(text, "\t"))
    }

    /// As [`Output::paint`], for text without control characters.
    pub(crate) fn paint_trusted(self, style: Style, text: String) -> String {
        let style = style.ansi();
        if self.has_colour { format!("{style}{text}{style:#}") } else { text }
    }

    /// Runs `print`, and writes what it prints in large pieces. It must call [`Output::flush`] before it waits.
    pub(crate) fn batched(self, print: impl FnOnce() -> Outcome) -> Outcome {
        BATCH.set(Some(Vec::new()));
        let outcome = print();
        let flushed = self.flush();
        BATCH.set(None);
        outcome.and(flushed)
    }

    pub(crate) fn flush(self) -> Outcome {
        let batch = BATCH.with_borrow_mut(|batch| batch.as_mut().map(std::mem::take));
        batch.filter(|batch| !batch.is_empty()).map_or(Ok(()), |batch| self.write(&batch))
    }

    pub(crate) fn bytes(self, bytes: &[u8]) -> Outcome {
        self.print(&[bytes])
    }

    fn print(self, parts: &[&[u8]]) -> Outcome {
        let append = |batch: &mut Vec<u8>| {
            parts.iter().for_each(|part| batch.extend_from_slice(part));
            batch.len()
        };
        match BATCH.with_borrow_mut(|batch| batch.as_mut().map(append)) {
            None => self.write(&parts.concat()),
            Some(BATCH_BYTES..) => self.flush(),
            Some(_) => Ok(()),
        }
    }

    fn write(self, bytes: &[u8]) -> Outcome {
        let written = output::Stream.write_all(bytes);
        HAS_LOST_READER.fetch_or(written.is_err(), Ordering::Relaxed);
        Ok(if self.fails_on_closed_pipe { written } else { output::ignore_closed_pipe(written) }?)
    }

    pub(crate) fn line(self, line: &str) -> Outcome {
        self.print(&[line.as_bytes(), b"\n"])
    }

    pub(crate) fn json(self, value: &Value) -> Outcome {
        self.line(&json_text(value))
    }

    /// Prints one row, for results that are streamed.
    pub(crate) fn row(self, keys: &[&str], row: &[Cell]) -> Outcome {
        self.line(&self.render_row(keys, row))
    }

    fn render_row(self, keys: &[&str], row: &[Cell]) -> String {
        match self.format {
            Format::Json => json_line(keys, row),
            _ => row.iter().map(|cell| self.paint(cell.style(), &cell.plain())).collect::<Vec<_>>().join("\t"),
        }
    }

    pub(crate) fn table(self, keys: &[&str], rows: &[Vec<Cell>]) -> Outcome {
        if rows.is_empty() { Ok(()) } else { self.line(&self.render_table(keys, rows).join("\n")) }
    }

    pub(crate) fn render_table(self, keys: &[&str], rows: &[Vec<Cell>]) -> Vec<String> {
        if self.format != Format::Table {
            return rows.iter().map(|row| self.render_row(keys, row)).collect();
        }
        let is_number = |column: usize| {
            rows.iter().any(|row| matches!(row[column], Cell::Count(_) | Cell::Size(_) | Cell::Fraction(_)))
        };
        let are_numbers = Vec::from_iter((0..keys.len()).map(is_number));
        let field = |((text, style), is_number): ((String, Style), &bool)| Field {
            shown: self.paint(style, &text),
            width: text.width(),
            is_right_aligned: *is_number,
        };
        let head = keys.iter().map(|key| (key.to_uppercase().replace('_', " "), Style::Dim));
        let mut fields = vec![Vec::from_iter(head.zip(&are_numbers).map(field))];
        for row in rows {
            fields.push(
                row.iter().map(|cell| (cell.human_readable(), cell.style())).zip(&are_numbers).map(field).collect(),
            );
        }
        table::lines(&fields)
    }

    /// A single result, with a line for each field.
    pub(crate) fn record(self, keys: &[&str], row: &[Cell]) -> Outcome {
        if self.format == Format::Json {
            return self.row(keys, row);
        }
        let width = keys.iter().map(|key| key.len()).max().unwrap_or(0);
        keys.iter().zip(row).try_for_each(|(key, cell)| {
            let label = self.paint(Style::Dim, &format!("{key:width$}"));
            self.line(&match (self.format, cell) {
                (Format::Plain, _) => format!("{key}\t{}", cell.plain()),
                (_, Cell::Time(time)) if time.0 != 0 => {
                    format!("{label}  {} ({})", local_time(*time, c"%F %T %Z"), text::ago(*time))
                }
                _ => format!("{label}  {}", cell.human_readable()),
            })
        })
    }
}

const BATCH_BYTES: usize = 64 << 10;

thread_local! {
    /// The unwritten output, within [`Output::batched`].
    static BATCH: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

static HAS_LOST_READER: AtomicBool = AtomicBool::new(false);

/// Whether a result could not be written.
pub(crate) fn has_lost_reader() -> bool {
    HAS_LOST_READER.load(Ordering::Relaxed)
}

/// The columns and rows of the terminal.
pub(crate) fn screen() -> (usize, usize) {
    output::terminal_size().unwrap_or((80, 24))
}

/// Prints a line on standard error.
pub(crate) fn note(text: &str) {
    errln!("{}", sanitize(text, "\n\t"));
}

pub(crate) fn start_progress() -> Progress {
    Progress::new(note)
}

/// A bar on standard error for a long job of a known size: redrawn on a terminal, and otherwise a line now and then.
pub(crate) struct Bar {
    lines: Progress,
    is_drawn: bool,
}

impl Bar {
    const WIDTH: usize = 30;

    pub(crate) fn start() -> Bar {
        Bar { lines: start_progress(), is_drawn: false }
    }

    pub(crate) fn show(&mut self, done: usize, all: usize, what: &str) {
        let text =
            || format!("[{:.<1$}] {done} of {all} {what}", "#".repeat(done * Bar::WIDTH / all.max(1)), Bar::WIDTH);
        if !io::stderr().is_terminal() {
            self.lines.report_if_due(text);
        } else if self.is_drawn || done < all {
            self.is_drawn = write!(io::stderr(), "\r{}", text()).is_ok();
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        if self.is_drawn {
            note("");
        }
    }
}

/// A unified diff, without its last line end.
pub(crate) fn difference(old: &[u8], new: &[u8]) -> String {
    let (Some(old), Some(new)) = (as_text(old), as_text(new)) else {
        return format!("binary values of {} and {} bytes", old.len(), new.len());
    };
    let diff = similar::TextDiff::configure().timeout(Duration::from_secs(1)).diff_lines(old, new);
    let text = diff.unified_diff().missing_newline_hint(old.ends_with('\n') != new.ends_with('\n')).to_string();
    text.trim_end_matches('\n').to_owned()
}

/// A row for a znode that differs, and below it the lines of `details`.
pub(crate) fn print_difference(out: Output, (word, style): (&str, Style), path: &str, details: &str) -> Outcome {
    let row = [Cell::Text(word.to_owned(), style), Cell::text(path), Cell::text(details)];
    let is_json = out.format == Format::Json;
    out.row(&["difference", "path", "details"], &row[..2 + usize::from(is_json)])?;
    details.lines().filter(|_| !is_json).try_for_each(|line| {
        let style = match line.chars().next() {
            Some('+') => Style::Green,
            Some('-') => Style::Red,
            _ => Style::Dim,
        };
        out.line(&format!("\t{}", out.paint(style, line)))
    })
}

/// Reads a line from the terminal. It is empty after Ctrl-C or Ctrl-D.
pub(crate) fn ask(prompt: &str) -> Outcome<String> {
    Ok(ask_unless_cancelled(prompt)?.unwrap_or_default())
}

/// As [`ask`], but returns `None` after Ctrl-C or Ctrl-D.
pub(crate) fn ask_unless_cancelled(prompt: &str) -> Outcome<Option<String>> {
    let config = rustyline::Config::builder().behavior(rustyline::Behavior::PreferTerm).build();
    Ok(rustyline::DefaultEditor::with_config(config)?.readline(prompt).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_style_is_one_escape_sequence_and_only_for_a_terminal() {
        let terminal = Output { format: Format::Table, has_colour: true, fails_on_closed_pipe: true };
        let styles = [Style::Bold, Style::Dim, Style::Red, Style::Green, Style::Yellow, Style::Cyan];
        for (style, code) in styles.into_iter().zip([1, 2, 31, 32, 33, 36]) {
            assert_eq!(terminal.paint(style, "a"), format!("\x1b[{code}ma\x1b[0m"));
            assert_eq!(Output { has_colour: false, ..terminal }.paint(style, "a"), "a");
        }
        assert_eq!(terminal.paint(Style::Normal, "\x1b"), "\\u{1b}");
    }
}
