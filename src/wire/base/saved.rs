//! Decodes the text files that people write: UTF-8 or UTF-16, with any line ends.
//!
//! Every file that a person writes is read through this module. Errors never quote the content, which may be secret.

use std::io::{self, BufRead};

/// Replaces bytes that cannot be decoded. Parsers refuse it outside of comments.
pub const NO_TEXT: char = char::REPLACEMENT_CHARACTER;

const UTF_8_MARK: &[u8] = "\u{feff}".as_bytes();

/// How two bytes make a code unit, if the text is UTF-16.
///
/// The manual allows UTF-16 without a byte order mark. Such a file begins with an ASCII character, and so with a zero.
fn utf16_order(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match bytes {
        [0, 1..=127, ..] | [0xfe, 0xff, ..] => Some(u16::from_be_bytes),
        [1..=127, 0, ..] | [0xff, 0xfe, ..] => Some(u16::from_le_bytes),
        _ => None,
    }
}

/// The text without its byte order mark, and whether [`NO_TEXT`] replaces any bytes.
fn decode(bytes: &[u8]) -> (String, bool) {
    let Some(unit) = utf16_order(bytes) else {
        let bytes = bytes.strip_prefix(UTF_8_MARK).unwrap_or(bytes);
        return str::from_utf8(bytes)
            .map_or_else(|_| (String::from_utf8_lossy(bytes).into_owned(), true), |text| (text.to_owned(), false));
    };
    let (pairs, odd) = bytes.as_chunks();
    // An odd byte at the end is damage, as half of a surrogate pair is.
    let units = Vec::from_iter(pairs.iter().copied().map(unit).chain(odd.first().map(|_| 0xd800)));
    let units = units.strip_prefix(&[0xfeff]).unwrap_or(&units);
    String::from_utf16(units).map_or_else(|_| (String::from_utf16_lossy(units), true), |text| (text, false))
}

/// The text, with `\n` for every kind of line end.
pub fn text(bytes: &[u8]) -> String {
    normalize_newlines(&decode(bytes).0)
}

/// As [`text`], for Java's properties, whose bytes are ISO-8859-1.
pub fn latin_text(bytes: &[u8]) -> String {
    if utf16_order(bytes).is_some() {
        return text(bytes);
    }
    let bytes = bytes.strip_prefix(UTF_8_MARK).unwrap_or(bytes);
    normalize_newlines(&String::from_iter(bytes.iter().copied().map(char::from)))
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
    utf16_order(bytes).map(|_| ByteOrderMark::Utf16).or(bytes.starts_with(UTF_8_MARK).then_some(ByteOrderMark::Utf8))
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
            let (text, had_errors) = decode(&bytes);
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
        for damaged in [&b"a\0\n\0b"[..], b"\xfe\xff\0\n\xd8\0\0b"] {
            assert_eq!(value(damaged), Err(NotText { line: 2 }), "an odd byte, or half of a surrogate pair");
            assert!(lines(damaged).nth(1).unwrap().is_err());
        }
        assert_eq!(latin_text(b"\xef\xbb\xbfa=\xe9\r\n"), "a=\u{e9}\n");
        let read: Vec<_> =
            lines(&b"# \xe9\n\xef\xbb\xbfa\xef\xbf\xbd\n\xe9"[..]).map(|it| it.map_err(|it| it.to_string())).collect();
        assert_eq!(read[1].as_deref(), Ok("a\u{fffd}"));
        assert!(read[0].is_ok() && read[2].as_ref().unwrap_err().starts_with("line 3 is not text"), "{read:?}");
    }
}
