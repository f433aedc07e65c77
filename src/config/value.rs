//! Parses numbers, booleans and durations as Java does, so that existing configurations keep their meaning.

/// Like Java's `Long.parseLong`: an optional sign and decimal digits. Apache uses this for *native* keys, those that
/// its zoo.cfg parser reads itself, such as `tickTime`.
pub(crate) fn parse_long(text: &str) -> Option<i64> {
    // Rust accepts the same sign and digits. Java also accepts digits of other scripts, which no operator writes.
    text.parse().ok()
}

/// Like Java's `Long.decode`, which also accepts `0x1f`, `#1f` and octal `017`. Apache uses this for system properties.
pub(crate) fn decode_long(text: &str) -> Option<i64> {
    let (negative, digits) = match text.as_bytes().first()? {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let (radix, digits) = if let Some(hex) = digits.strip_prefix("0x").or(digits.strip_prefix("0X")) {
        (16, hex)
    } else if let Some(hex) = digits.strip_prefix('#') {
        (16, hex)
    } else if digits.len() > 1 && digits.starts_with('0') {
        (8, &digits[1..])
    } else {
        (10, digits)
    };
    if !digits.chars().all(|digit| digit.is_ascii_alphanumeric()) {
        return None;
    }
    let magnitude = i128::from_str_radix(digits, radix).ok()?;
    i64::try_from(if negative { -magnitude } else { magnitude }).ok()
}

/// A native boolean: `true` or `false` in any case, nothing else (CF-04).
pub(crate) fn strict_bool(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}

/// Parses a duration such as `90ms` or `-1` into milliseconds. A number without a suffix is multiplied by
/// `bare_unit_ms`. Accepts everything that Apache's `Time.parseTimeInterval` does. Returns `None` on invalid text or
/// overflow.
pub(crate) fn interval_ms(text: &str, bare_unit_ms: i64) -> Option<i64> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let time = ringkeeper_wire::base::duration::parse(text, bare_unit_ms.try_into().ok())?;
    i64::try_from(time.as_millis()).ok().map(|ms| sign * ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn native_numbers_are_decimal_only() {
        for (text, value) in [
            ("12", Some(12)),
            ("-1", Some(-1)),
            ("+7", Some(7)),
            ("007", Some(7)),
            ("0x10", None),
            ("1.5", None),
            ("", None),
            ("1 2", None),
        ] {
            assert_eq!(parse_long(text), value, "{text:?}");
        }
    }

    #[test]
    fn property_numbers_may_be_hexadecimal_or_octal() {
        for (text, value) in [
            ("12", Some(12)),
            ("0x400000", Some(0x40_0000)),
            ("-0X10", Some(-16)),
            ("#ff", Some(255)),
            ("010", Some(8)),
            ("0", Some(0)),
            ("09", None),
            ("", None),
            ("-", None),
            ("4m", None),
            ("--1", None),
            ("0x-1", None),
            ("-9223372036854775808", Some(i64::MIN)),
            ("9223372036854775808", None),
        ] {
            assert_eq!(decode_long(text), value, "{text:?}");
        }
    }

    #[test]
    fn intervals_know_their_suffixes() {
        for (text, value) in [
            ("24", Some(86_400_000)),
            ("90ms", Some(90)),
            ("90MS", Some(90)),
            ("5s", Some(5000)),
            ("2M", Some(120_000)),
            ("1h", Some(3_600_000)),
            ("1d", Some(86_400_000)),
            ("-1", Some(-3_600_000)),
            ("1w", Some(604_800_000)),
            ("1y", None),
            ("h", None),
            ("", None),
            ("9223372036854775807d", None),
        ] {
            assert_eq!(interval_ms(text, 3_600_000), value, "{text:?}");
        }
    }
}
