//! Decodes the text files that people write: UTF-8 or UTF-16, with any line ends.
//!
//! Every file that a person writes is read through this module. Errors never quote the content, which may be secret.

use std::io::{self, BufRead};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Replaces bytes that cannot be decoded. Parsers refuse it outside of comments.
pub const NO_TEXT: char = char::REPLACEMENT_CHARACTER;

/// The manual allows UTF-16 without a byte order mark. Such a file begins with an ASCII character, and so with a zero.
fn encoding_of(bytes: &[u8]) -> &'static Encoding {
    match bytes {
        [0, 1..=127, ..] => UTF_16BE,
        [1..=127, 0, ..] => UTF_16LE,
        _ => Encoding::for_bom(bytes).map_or(UTF_8, |(encoding, _)| encoding),
    }
}

/// The text, with `\n` for every kind of line end.
pub fn text(bytes: &[u8]) -> String {
    normalize_newlines(&encoding_of(bytes).decode(bytes).0)
}

/// As [`text`], for Java's properties, whose bytes are ISO-8859-1.
pub fn latin_text(bytes: &[u8]) -> String {
    if encoding_of(bytes) != UTF_8 {
        return text(bytes);
    }
    normalize_newlines(&encoding_rs::mem::decode_latin1(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)))
}

/// The text of a file with one value, such as a password, without trailing newlines.
pub fn value(bytes: &[u8]) -> Result<String, NotText> {
    let text = text(bytes);
    match text.find([NO_TEXT, '\0']) {
        Some(at) => Err(NotText { line: text[..at].matches('\n').count() + 1 }),
        None => Ok(text.trim_end_matches('\n').to_owned()),
    }
}

/// Whether this setting may be a password, and so must not be shown. An operator may enter the password where the path
/// of a password file belongs, so any value that does not begin like a path counts.
pub fn may_be_password(path: &str) -> bool {
    !path.is_empty() && !["/", "./", "../"].iter().any(|start| path.starts_with(start))
}

/// A byte order mark, which Java and the shell do not expect. Its text follows the file's name in a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ByteOrderMark {
    #[error("begins with a byte order mark")]
    Utf8,
    #[error("is saved as UTF-16")]
    Utf16,
}

pub fn byte_order_mark(bytes: &[u8]) -> Option<ByteOrderMark> {
    if encoding_of(bytes) == UTF_8 {
        Encoding::for_bom(bytes).map(|_| ByteOrderMark::Utf8)
    } else {
        Some(ByteOrderMark::Utf16)
    }
}

/// A line has bytes that are not UTF-8, or zeros.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line} is not text in UTF-8; save the file in that encoding")]
pub struct NotText {
    pub line: usize,
}

/// Iterates over the lines of a script or a list as they arrive, without their line endings. A line that cannot be
/// decoded is an error, unless it begins with `#`.
pub fn lines(mut source: impl BufRead) -> impl Iterator<Item = io::Result<String>> {
    let (mut ahead, mut is_damaged, mut line) = (Vec::new().into_iter(), false, 0);
    std::iter::from_fn(move || {
        if ahead.len() == 0 {
            let bytes = match read_line(&mut source) {
                Ok(bytes) => bytes,
                Err(error) => return Some(Err(error)),
            };
            let (text, _, had_errors) = encoding_of(&bytes).decode(&bytes);
            ahead = Vec::from_iter(normalize_newlines(&text).lines().map(str::to_owned)).into_iter();
            is_damaged = had_errors;
        }
        let text: String = ahead.next()?;
        line += 1;
        // Several NUL bytes mean that UTF-16 was appended. A pasted value may really contain U+FFFD.
        let is_text = text.matches('\0').count() < 2 && !(is_damaged && text.contains(NO_TEXT));
        Some(match is_text || text.trim_start().starts_with('#') {
            true => Ok(text),
            false => Err(io::Error::new(io::ErrorKind::InvalidData, NotText { line })),
        })
    })
}

/// UTF-16 cannot be split at the byte `\n`, so it is read to its end.
fn read_line(source: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.read_until(b'\n', &mut bytes)?;
    if byte_order_mark(&bytes) == Some(ByteOrderMark::Utf16) {
        source.read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

fn normalize_newlines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Encodes `text` with every supported combination of encoding, byte order mark and line ending.
#[cfg(any(test, feature = "testing"))]
pub fn ways(text: &str) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for end in ["\n", "\r\n", "\r"] {
        for body in [text, text.trim_end_matches('\n')] {
            let plain = body.replace('\n', end);
            let marked = format!("\u{feff}{plain}");
            for text in [&marked, &plain] {
                all.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
                all.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
            }
            all.extend([plain, marked].map(String::into_bytes));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::SplitMix64;

    #[test]
    fn a_text_is_the_same_however_it_is_saved() {
        let mut rng = SplitMix64(31);
        let letters: Vec<char> = "ab =#\"\\\té中\u{a0a}😀".chars().collect();
        for _ in 0..300 {
            let mut line =
                || (0..rng.below(9)).map(|_| *rng.pick(&letters)).fold("x".to_owned(), |all, c| format!("{all}{c}"));
            let written = [line(), String::new(), line()];
            let whole = written.join("\n");
            for bytes in ways(&format!("{whole}\n")) {
                assert_eq!(value(&bytes).as_ref(), Ok(&whole), "{bytes:x?}");
                assert_eq!(lines(&bytes[..]).collect::<io::Result<Vec<_>>>().unwrap(), written, "{bytes:x?}");
            }
        }
    }

    #[test]
    fn another_encoding_is_taken_in_comments_only() {
        assert_eq!(value(b"a\nb\xe9"), Err(NotText { line: 2 }));
        assert_eq!(value(b"ab\nc\0d\0"), Err(NotText { line: 2 }), "UTF-16 was appended");
        assert_eq!(latin_text(b"\xef\xbb\xbfa=\xe9\r\n"), "a=\u{e9}\n");
        let read: Vec<_> =
            lines(&b"# \xe9\n\xef\xbb\xbfa\xef\xbf\xbd\n\xe9"[..]).map(|it| it.map_err(|it| it.to_string())).collect();
        assert_eq!(read[1].as_deref(), Ok("a\u{fffd}"));
        assert!(read[0].is_ok() && read[2].as_ref().unwrap_err().starts_with("line 3 is not text"), "{read:?}");
    }
}
