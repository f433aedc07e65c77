//! Numbers, times and values as people read and write them.

use std::time::Duration;

pub(crate) use ringkeeper_wire::base::duration::flag as parse_duration;
use ringkeeper_wire::base::{Acl, WallMs};
use unicode_width::UnicodeWidthChar;

const TIME_UNITS: [(&str, u64); 4] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];

/// Escapes control characters, except those in `kept`. Names and values come from untrusted clients, and must not steer
/// the terminal or forge a line.
pub(crate) fn sanitize(text: &str, kept: &str) -> String {
    if text.bytes().fold(true, |is_plain, byte| is_plain & (b' '..=b'~').contains(&byte)) {
        return text.to_owned();
    }
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        let is_bidi_control = matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (c.is_control() || is_bidi_control) && !kept.contains(c) {
            safe.extend(c.escape_default());
        } else {
            safe.push(c);
        }
    }
    safe
}

/// Returns the value as text, if it is valid UTF-8 without NUL characters.
pub(crate) fn as_text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// As much as fits into `width` columns, and an ellipsis if there is more.
pub(crate) fn shorten(text: &str, width: usize) -> String {
    let mut used = 0;
    let beyond = text.find(|c: char| {
        used += c.width().unwrap_or(0);
        used > width
    });
    beyond.map_or_else(|| text.to_owned(), |at| format!("{}…", &text[..at]))
}

/// The rows of a hex dump: offset, digits, characters.
pub(crate) fn hex_and_ascii(bytes: &[u8]) -> impl Iterator<Item = (usize, String, String)> {
    bytes.chunks(16).enumerate().map(|(row, bytes)| {
        let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let shown = |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' };
        (row * 16, digits.join(" "), bytes.iter().map(shown).collect())
    })
}

pub(crate) fn size(bytes: i64) -> String {
    match [("GiB", 30), ("MiB", 20), ("KiB", 10)].into_iter().find(|(_, bits)| bytes >> bits > 0) {
        Some((unit, bits)) => format!("{:.1} {unit}", bytes as f64 / f64::from(1 << bits)),
        None => format!("{bytes} B"),
    }
}

pub(crate) fn plural(count: usize, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

pub(crate) fn age(time: WallMs) -> Duration {
    Duration::from_millis(ringkeeper_sys::clock::now().wall.0.saturating_sub(time.0).max(0) as u64)
}

pub(crate) fn ago(time: WallMs) -> String {
    Some(age(time)).filter(|age| age.as_secs() >= 2).map_or("just now".to_owned(), |age| format!("{} ago", span(age)))
}

/// Formats a duration in one unit, such as `90s` or `5h`.
pub(crate) fn span(time: Duration) -> String {
    let ms = time.as_millis() as u64;
    let (name, unit) = TIME_UNITS.into_iter().find(|(_, unit)| ms >= 2 * unit).unwrap_or(("s", 1000));
    format!("{}{name}", ms / unit)
}

pub(crate) fn parse_size(text: &str) -> Result<u64, &'static str> {
    let lower = text.trim().to_ascii_lowercase();
    let (number, unit) = lower.split_at(lower.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(lower.len()));
    let unit = unit.trim_start().strip_suffix('b').unwrap_or(unit.trim_start());
    let power = ["", "k", "m", "g", "t"]
        .iter()
        .position(|name| unit == *name || !name.is_empty() && unit.strip_suffix('i') == Some(name));
    // Up to this size, a float holds every whole number.
    let is_exact = |bytes: &f64| *bytes < (1_u64 << 53) as f64 && (power > Some(0) || bytes.fract() == 0.0);
    let bytes = number.parse::<f64>().ok().zip(power).map(|(number, power)| number * (1_u64 << (10 * power)) as f64);
    bytes.filter(is_exact).map(|bytes| bytes as u64).ok_or("write a size like 100, 4k, 500M or 1.5G")
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// A name that no other process picks, in the form of a UUID.
pub(crate) fn unique_name() -> String {
    let digits = hex::encode(ringkeeper_sys::random::secret());
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-")
}

pub(crate) fn acl_list(entries: &[Acl]) -> String {
    entries.iter().map(Acl::to_string).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_units_of_a_size_are_powers_of_1024() {
        assert_eq!(["100", "4k", "500M", "10G"].map(parse_size), [100, 4096, 500 << 20, 10 << 30].map(Ok));
        assert_eq!(["10GB", "10Gi", "10 GiB", "10737418240", "10737418240B"].map(parse_size), [Ok(10 << 30); 5]);
        assert_eq!(["1.5G", "1T"].map(parse_size), [3 << 29, 1 << 40].map(Ok));
        assert!(
            ["", "k", "-1", "1.5", "1i", "1bb", "1x", "1.2.3k", "99999999T"]
                .iter()
                .all(|text| parse_size(text).is_err())
        );
    }

    #[test]
    fn a_unique_name_has_the_form_of_a_uuid() {
        assert_eq!(unique_name().split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
        assert_ne!(unique_name(), unique_name());
    }
}
