//! Parses and prints a *moment*: a time or a zxid that the user gives to options such as `--at` and `--since`.

use std::fmt;

use ringkeeper_wire::base::{WallMs, Zxid, duration};
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::parsing::Parsed;

/// The state after the last transaction at or before this point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    Time(WallMs),
    Zxid(Zxid),
}

const FORMS: &str = "write a time like 2026-03-01T03:00:00Z or '2h ago', a zxid like 0x1a2b, or 'before 0x1a2b'";

impl Moment {
    /// Reads RFC 3339, what `date` prints, `2h ago`, `1h 30m ago`, `now`, a zxid with `0x`, `before ZXID`, or milliseconds since 1970.
    /// A moment after `now` is accepted, because only the server knows its own clock and its last zxid.
    pub fn parse(text: &str, now: WallMs) -> Result<Moment, String> {
        let lower = Vec::from_iter(text.split_whitespace()).join(" ").to_ascii_lowercase();
        // Ten digits are probably seconds from `date +%s`. Reject them: as milliseconds they would be a day in 1970.
        let is_seconds = lower.len() == 10 && lower.bytes().all(|byte| byte.is_ascii_digit());
        let moment = if lower == "now" {
            Some(Moment::Time(now))
        } else if let Some(rest) = lower.strip_prefix("before") {
            zxid(rest.trim_start()).filter(|zxid| *zxid > 0).map(|zxid| Moment::Zxid(Zxid(zxid - 1)))
        } else if let Some(span) = lower.strip_suffix("ago") {
            parse_duration_ms(span).and_then(|ms| now.0.checked_sub(ms)).map(|ms| Moment::Time(WallMs(ms.max(0))))
        } else if lower.bytes().all(|byte| byte.is_ascii_digit()) {
            lower.parse().ok().filter(|_| !is_seconds).map(|ms| Moment::Time(WallMs(ms)))
        } else {
            zxid(&lower).map(|zxid| Moment::Zxid(Zxid(zxid))).or_else(|| parse_time(&lower).map(Moment::Time))
        };
        moment.ok_or_else(|| {
            let advice = match () {
                () if parse_time(&format!("{lower}z")).is_some() => "add the time zone, such as Z or +02:00",
                () if parse_duration_ms(&lower).is_some() => "add the word ago, as in '2h ago'",
                () if is_seconds => "a number counts milliseconds since 1970, so add 000; a zxid is written with 0x",
                () if Parsed::new().parse_items(lower.as_bytes(), DATE_COMMAND).is_ok() => {
                    "write the time zone as UTC, or as an offset such as +02:00"
                }
                () => FORMS,
            };
            format!("{:?} is not a valid time or zxid; {advice}", &text[..text.floor_char_boundary(64)])
        })
    }

    /// Whether a transaction with this zxid and time comes after the moment.
    pub fn is_before(self, zxid: Zxid, time: WallMs) -> bool {
        match self {
            Moment::Time(own) => own < time,
            Moment::Zxid(own) => own < zxid,
        }
    }
}

/// The form in a URL, which [`Moment::parse`] reads.
impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Moment::Time(time) => time.0.fmt(f),
            Moment::Zxid(zxid) => zxid.fmt(f),
        }
    }
}

fn zxid(text: &str) -> Option<i64> {
    let digits = text.strip_prefix("0x").filter(|digits| !digits.starts_with(['+', '-']))?;
    i64::from_str_radix(digits, 16).ok()
}

fn parse_duration_ms(text: &str) -> Option<i64> {
    duration::parse(text, None)?.as_millis().try_into().ok()
}

type Format = &'static [BorrowedFormatItem<'static>];

/// RFC 3339 up to the time zone, also with a space, without seconds, or with a decimal comma.
const RFC_3339: Format = format_description!(
    version = 2,
    "[year]-[month]-[day][first [t][ ]][hour]:[minute][optional [:[second][optional [[first [.][,]][subsecond]]]]]"
);
/// The same without colons, as in the names that `backup save --rotate` gives its files.
const FILE_NAME: Format =
    format_description!(version = 2, "[year]-[month]-[day]t[hour][minute][second][optional [.[subsecond]]]");
/// `mon dec 28 11:09:09`, with which the output of `date` and `zkCli.sh stat` begins.
const DATE_COMMAND: Format = format_description!(
    version = 2,
    "[first [[weekday case_sensitive:false]][[weekday repr:short case_sensitive:false]]] \
     [month repr:short case_sensitive:false] [day padding:none] \
     [first [[hour repr:12 padding:none]:[minute]:[second] [period case_sensitive:false]]\
     [[hour padding:none]:[minute][optional [:[second][optional [.[subsecond]]]]]]]"
);
const ZONE: Format = format_description!(
    version = 2,
    "[optional [ ]][first [z][utc][gmt][[offset_hour sign:mandatory][optional [[optional [:]][offset_minute]]]]]"
);
const YEAR: Format = format_description!(version = 2, " [year]");

fn parse_time(lower: &str) -> Option<WallMs> {
    let read = |formats: &[Format]| {
        // A zone that is given by its name leaves the offset at zero.
        let mut parsed = Parsed::new().with_offset_hour(0)?;
        let rest = formats.iter().try_fold(lower.as_bytes(), |rest, format| parsed.parse_items(rest, format).ok())?;
        OffsetDateTime::try_from(parsed).ok().filter(|_| rest.is_empty())
    };
    let time = [&[RFC_3339, ZONE][..], &[FILE_NAME, ZONE], &[DATE_COMMAND, ZONE, YEAR]].into_iter().find_map(read)?;
    // The library accepts more than RFC 3339 does.
    if time.year() < 0 || time.offset().whole_hours().abs() > 23 {
        return None;
    }
    Some(WallMs((time.unix_timestamp() * 1000 + i64::from(time.millisecond())).max(0)))
}

/// Formats a requested time for an error message. A time before 2001 was probably meant as a zxid, so it gets a hint.
pub(crate) fn as_read(time: WallMs) -> String {
    match time.0 {
        ms @ 1..1_000_000_000_000 => {
            format!("{} ({ms} is read as milliseconds since 1970; as a zxid write {ms:#x})", utc(time))
        }
        _ => utc(time),
    }
}

/// `2026-12-25T03:47:58.123Z`. A time outside the calendar stays a number.
pub fn utc(time: WallMs) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.0) * 1_000_000);
    at.ok().and_then(|at| at.format(format).ok()).unwrap_or_else(|| time.0.to_string())
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::SplitMix64;

    use super::*;

    /// 2026-03-01T03:00:00Z.
    const NOW: i64 = 1_772_334_000_000;

    fn parse(text: &str) -> Result<Moment, String> {
        Moment::parse(text, WallMs(NOW))
    }

    #[test]
    fn a_date_is_read_as_programs_print_it() {
        for text in [
            "2026-03-01T03:00:00Z",
            "2026-03-01t03:00z",
            "2026-03-01T030000.000Z",
            " 2026-03-01 03:00:00 UTC\n",
            "2026-03-01T05:00:00+02:00",
            "2026-03-01T05:00:00+0200",
            "2026-03-01 05:00:00 +02",
            "2026-02-28T21:30:00.000-05:30",
            "2026-03-01T03:00:00,000999999+00:00",
            "1772334000000",
            "Sun Mar  1 03:00:00 UTC 2026",
            "Sun Mar 01 06:00:00 +03 2026",
            "Sunday Mar 1 03:00 UTC 2026",
            "Sun Mar 1 03:00:00.000 UTC 2026",
            "Sat Feb 28 11:00:00 PM -04 2026",
            "now",
        ] {
            assert_eq!(parse(text), Ok(Moment::Time(WallMs(NOW))), "{text}");
        }
        assert_eq!(parse("2026-03-01T03:00:00.25Z"), Ok(Moment::Time(WallMs(NOW + 250))));
        assert!(["-2026-03-01T03:00:00Z", "2026-03-01T03:00:00+24:00"].iter().all(|text| parse(text).is_err()));
    }

    #[test]
    fn a_span_counts_back_from_now() {
        for (text, ms) in [
            ("2h ago", 7_200_000),
            ("2 Hours ago", 7_200_000),
            ("1h30m ago", 5_400_000),
            ("1 day 5 min ago", 86_700_000),
            ("500ms ago", 500),
            ("1.5h ago", 5_400_000),
            ("0s ago", 0),
            ("99999 weeks ago", NOW),
        ] {
            assert_eq!(parse(text), Ok(Moment::Time(WallMs(NOW - ms))), "{text}");
        }
    }

    #[test]
    fn a_zxid_has_its_prefix() {
        assert_eq!(parse("0x10000002A"), Ok(Moment::Zxid(Zxid(0x1_0000_002a))));
        assert_eq!(parse("before 0x100000001"), Ok(Moment::Zxid(Zxid(0x1_0000_0000))));
    }

    #[test]
    fn anything_else_is_refused_with_advice() {
        let wrong = "|ago|h ago|2 ago|-2h ago|1,5h ago|2 months ago|9223372036854775807h ago|0x|0x-1|0xffffffffffffffff|\
                     before 0x0|before|1a2b|-1|99999999999999999999|03:00|2026-03-01|2026-02-30T03:00:00Z|2026-03-01 03:00 CET";
        for text in wrong.split('|') {
            assert!(parse(text).is_err_and(|why| why.ends_with(FORMS)), "{text}");
        }
        assert!(parse("2026-03-01 03:00").unwrap_err().contains("add the time zone"));
        assert!(parse("Sun Mar  1 03:00:00 CET 2026").unwrap_err().contains("write the time zone as UTC"));
        assert!(parse("2h").unwrap_err().contains("add the word ago"));
        assert!(parse(&"\x1bé".repeat(9999)).is_err_and(|why| why.len() < 400 && !why.contains('\x1b')));
    }

    #[test]
    fn any_text_is_refused_or_survives_the_way_through_a_url() {
        let parts =
            ["2026-03-01", "T", " ", "03:00", ":00", ".5", "Z", "+", "02", "é", "0x", "7", "h", "ago", "before"];
        let mut random = SplitMix64(1);
        for _ in 0..50_000 {
            let text: String = (0..random.below(7)).map(|_| *random.pick(&parts)).collect();
            if let Ok(moment) = parse(&text) {
                assert_eq!(parse(&moment.to_string()), Ok(moment), "{text}");
            }
        }
    }

    #[test]
    fn a_time_is_printed_in_utc_with_milliseconds() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (951_782_400_007, "2000-02-29T00:00:00.007Z"),
            (-62_167_219_200_001, "-0001-12-31T23:59:59.999Z"),
            (i64::MAX, "9223372036854775807"),
        ] {
            assert_eq!(utc(WallMs(ms)), text);
        }
    }
}
