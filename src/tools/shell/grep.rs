//! The shell command `grep`.

use clap::Args;
use ringkeeper_sys::gzip;

use super::pattern::Pattern;
use super::show::UNPACKED_BYTES_MAX;
use crate::error::{Kind, NEGATIVE_RESULT, Outcome};
use crate::output::{Cell, Format, Style, note};
use crate::text;
use crate::znodes::context::Context;
use crate::znodes::walk::{Walk, WalkOptions};

#[derive(Debug, Args)]
pub(crate) struct Grep {
    /// A regular expression
    pattern: String,
    #[arg(default_value = ".")]
    path: String,
    /// Ignore the case of ASCII letters
    #[arg(short, long)]
    ignore_case: bool,
    /// Treat the pattern as literal text
    #[arg(short = 'F', long)]
    fixed: bool,
    /// Print only the paths
    #[arg(short, long)]
    list: bool,
}

/// The content of a gzip value. Any other value stays as it is.
fn unpacked(value: Vec<u8>, path: &str) -> Vec<u8> {
    match gzip::is_packed(&value).then(|| gzip::unpack(&value, UNPACKED_BYTES_MAX)) {
        Some(Ok(Some(content))) => content,
        Some(Ok(None)) => {
            note(&format!("{path} unpacks to more than 64 MiB, so its content was not searched."));
            value
        }
        Some(Err(_)) | None => value,
    }
}

pub(super) fn grep(shell: &Context, args: &Grep) -> Outcome {
    let pattern = Pattern::new(&args.pattern, args.fixed, args.ignore_case)
        .map_err(|error| Kind::Usage.because(format!("{}: {error}; -F searches plain text", args.pattern)))?;
    let (root, client, out) = (shell.path(&args.path)?, shell.client()?, shell.out());
    // Exit with code 1 unless a line matches.
    let mut outcome = Err(NEGATIVE_RESULT);
    Walk::new(&client, &root, WalkOptions { data: true, ..WalkOptions::default() }).each_readable(out, |visit| {
        let Some(value) = visit.data.map(|it| unpacked(it, &visit.path)).filter(|it| pattern.may_be_in(it)) else {
            return Ok(());
        };
        let value = String::from_utf8(value).unwrap_or_else(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
        for (line, found) in value.lines().filter_map(|line| Some((line, pattern.find(line)?))) {
            outcome = Ok(());
            if args.list {
                return out.row(&["path"], &[Cell::text(&visit.path)]);
            } else if out.format == Format::Table {
                // A value is often one very long line.
                let from = line.floor_char_boundary(found.start.saturating_sub(40));
                let before = format!(": {}{}", if from > 0 { "…" } else { "" }, &line[from..found.start]);
                let after = text::shorten(&line[found.end..], 60);
                let parts = [
                    (Style::Cyan, &*visit.path),
                    (Style::Normal, &before),
                    (Style::Red, &line[found]),
                    (Style::Normal, &after),
                ];
                out.line(&parts.map(|(style, text)| out.paint(style, text)).concat())?;
            } else {
                out.row(&["path", "line"], &[Cell::text(&visit.path), Cell::text(line)])?;
            }
        }
        Ok(())
    })?;
    outcome
}
