//! Numbers, times and values as people read and write them.

use std::time::Duration;

use ringkeeper_wire::base::WallMs;
use unicode_width::UnicodeWidthChar;

const TIME_UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Escapes control characters, except those in `kept`. Names and values come from untrusted clients, and must not steer
/// the terminal or forge a line.
pub fn sanitize(text: &str, kept: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        let turns_text = matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (c.is_control() || turns_text) && !kept.contains(c) {
            safe.extend(c.escape_default());
        } else {
            safe.push(c);
        }
    }
    safe
}

/// A value that is text.
pub fn as_text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// As much as fits into `width` columns, and an ellipsis if there is more.
pub fn cut(text: &str, width: usize) -> String {
    let mut used = 0;
    let beyond = text.find(|c: char| {
        used += c.width().unwrap_or(0);
        used > width
    });
    beyond.map_or_else(|| text.to_owned(), |at| format!("{}…", &text[..at]))
}

/// The rows of a hex dump: offset, digits, characters.
pub fn hex_and_ascii(bytes: &[u8]) -> impl Iterator<Item = (usize, String, String)> {
    bytes.chunks(16).enumerate().map(|(row, bytes)| {
        let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let shown = |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '.' };
        (row * 16, digits.join(" "), bytes.iter().map(shown).collect())
    })
}

pub fn size(bytes: i64) -> String {
    match [("GiB", 30), ("MiB", 20), ("KiB", 10)].into_iter().find(|(_, bits)| bytes >> bits > 0) {
        Some((unit, bits)) => format!("{:.1} {unit}", bytes as f64 / f64::from(1 << bits)),
        None => format!("{bytes} B"),
    }
}

pub fn plural(count: usize, thing: &str) -> String {
    format!("{count} {thing}{}", if count == 1 { "" } else { "s" })
}

pub fn age(time: WallMs) -> Duration {
    Duration::from_millis(ringkeeper_sys::clock::now().wall.0.saturating_sub(time.0).max(0) as u64)
}

pub fn ago(time: WallMs) -> String {
    let ms = age(time).as_millis() as u64;
    match TIME_UNITS[..4].iter().find(|(_, unit)| ms >= 2 * unit) {
        Some((name, unit)) => format!("{}{name} ago", ms / unit),
        None => "just now".to_owned(),
    }
}

/// A whole number with one unit, in either case; without a unit, seconds. `humantime` would read `5M` as months.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    with_unit(text, &TIME_UNITS, 1000).map(Duration::from_millis).ok_or("write a time like 500ms, 30s, 5m, 2h or 7d")
}

pub fn parse_size(text: &str) -> Result<u64, &'static str> {
    with_unit(text, &[("k", 1 << 10), ("m", 1 << 20)], 1).ok_or("write a size like 100, 4k or 1m")
}

fn with_unit(text: &str, units: &[(&str, u64)], bare: u64) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor = if unit.is_empty() { bare } else { units.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?.1 };
    Some(u64::from(number.parse::<u32>().ok()?) * factor)
}

pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// A name that no other process picks, in the form of a UUID.
pub fn unique_name() -> String {
    let digits: String = ringkeeper_sys::random::secret().iter().map(|byte| format!("{byte:02x}")).collect();
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_whole_number_with_at_most_one_unit() {
        for (text, ms) in
            [("0", 0), ("3", 3000), ("500ms", 500), ("5M", 300_000), ("2h", 7_200_000), ("1d", 86_400_000)]
        {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)));
        }
        for text in ["", "s", "-1s", "1.5s", "1 s", "1h30m", "1w", "4294967296"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_unique_name_has_the_form_of_a_uuid() {
        assert_eq!(unique_name().split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
        assert_ne!(unique_name(), unique_name());
    }
}
