//! The shell commands `cat` and `stat`.

use clap::Args;
use ringkeeper_client::Node;
use ringkeeper_sys::gzip;

use super::past::When;
use crate::error::{Explain, Kind, Outcome};
use crate::output::{Cell, Format, note};
use crate::text::{self, as_text, sanitize};
use crate::znodes::context::Context;

pub(super) const UNPACKED_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Args)]
pub(crate) struct Cat {
    #[arg(default_value = ".", value_name = "PATH")]
    paths: Vec<String>,
    /// Print a hex dump
    #[arg(short = 'x', long)]
    hex: bool,
    /// Decompress the value with gzip first
    #[arg(short = 'z', long)]
    gunzip: bool,
    /// Indent JSON
    #[arg(short, long)]
    pretty: bool,
    #[command(flatten)]
    when: When,
}

pub(crate) fn cat(shell: &Context, args: &Cat) -> Outcome {
    let out = shell.out();
    for path in &args.paths {
        let path = shell.path(path)?;
        let node = match args.when.is_past() {
            true => args.when.znode(shell, &path).map(|it| Node { data: it.data, stat: it.stat })?,
            false => shell.client()?.get(&path, false).wait().about(&path)?,
        };
        let mut bytes = if args.gunzip { gunzip(node.bytes()).about(&path)? } else { node.bytes().to_vec() };
        if args.pretty {
            serde_json::from_slice::<serde::de::IgnoredAny>(&bytes)
                .map_err(|error| Kind::Other.because(format!("{path} is not JSON: {error}")))?;
            bytes = indented(&bytes);
        }
        match (out.format, as_text(&bytes), args.hex) {
            (Format::Json, ..) => {
                let row = [Cell::text(path), Cell::Count(node.stat.version.into()), Cell::Data(bytes)];
                out.row(&["path", "version", "value"], &row)?;
            }
            (Format::Plain, _, false) => out.bytes(&bytes)?,
            (_, Some(""), false) => note("(no value)"),
            (_, Some(text), false) => out.line(&sanitize(text.strip_suffix('\n').unwrap_or(text), "\n\t"))?,
            _ => {
                text::hex_and_ascii(&bytes)
                    .try_for_each(|(at, hex, ascii)| out.line(&format!("{at:08x}  {hex:47}  {ascii}")))?;
                if gzip::is_packed(&bytes) && !args.hex {
                    note("This is gzip; cat -z unpacks it.");
                }
            }
        }
    }
    Ok(())
}

/// Indents valid JSON by changing only whitespace. A parser would sort keys, drop duplicates and round numbers.
fn indented(json: &[u8]) -> Vec<u8> {
    let (mut out, mut depth, mut is_quoted, mut is_escaped) = (Vec::<u8>::new(), 0, false, false);
    for &byte in json {
        if is_quoted {
            (is_quoted, is_escaped) = (is_escaped || byte != b'"', !is_escaped && byte == b'\\');
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            let (has_opened, closes) = (matches!(out.last(), Some(b'{' | b'[')), matches!(byte, b'}' | b']'));
            depth = depth + usize::from(has_opened) - usize::from(closes);
            // Break the line after an opening bracket and before a closing one, but keep `[]` and `{}` together.
            if has_opened != closes || out.last() == Some(&b',') {
                // Limit the indentation. Otherwise a megabyte of nested brackets could need hundreds of gigabytes.
                out.extend([b"\n", &b"  ".repeat(depth.min(64))[..]].concat());
            } else if out.last() == Some(&b':') {
                out.push(b' ');
            }
            is_quoted = byte == b'"';
        }
        out.push(byte);
    }
    out.push(b'\n');
    out
}

fn gunzip(packed: &[u8]) -> Outcome<Vec<u8>> {
    let bytes = gzip::unpack(packed, UNPACKED_BYTES_MAX)?;
    bytes.ok_or_else(|| Kind::Other.because("it unpacks to more than 64 MiB; pipe it into gunzip"))
}

pub(crate) fn stat(shell: &Context, path: &str, when: &When) -> Outcome {
    let path = shell.path(path)?;
    let stat = match when.is_past() {
        true => when.znode(shell, &path)?.stat,
        false => shell.client()?.stat(&path, false).wait().about(&path)?,
    };
    let fields = [
        ("path", Cell::text(path)),
        ("size", Cell::Size(stat.data_length.into())),
        ("children", Cell::Count(stat.num_children.into())),
        ("owner", Cell::owner(&stat)),
        ("created", Cell::Time(stat.ctime)),
        ("modified", Cell::Time(stat.mtime)),
        ("version", Cell::Count(stat.version.into())),
        ("cversion", Cell::Count(stat.cversion.into())),
        ("aversion", Cell::Count(stat.aversion.into())),
        ("czxid", Cell::text(stat.czxid)),
        ("mzxid", Cell::text(stat.mzxid)),
        ("pzxid", Cell::text(stat.pzxid)),
    ];
    let (keys, row): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
    shell.out().record(&keys, &row)
}

#[cfg(test)]
mod tests {
    #[test]
    fn indenting_changes_only_blanks() {
        let indented = super::indented(br#" {"b":1.10, "a":[ ],"b":["{\" ,\\",{}]}"#);
        let wanted = "{\n  \"b\": 1.10,\n  \"a\": [],\n  \"b\": [\n    \"{\\\" ,\\\\\",\n    {}\n  ]\n}\n";
        assert_eq!(String::from_utf8(indented).unwrap(), wanted);
    }
}
