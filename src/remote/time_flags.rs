//! Parsers for flags that take a duration. All of them read the grammar of [`duration`]: `500ms`, `30s`, `1h30m`.

use std::time::Duration;

use ringkeeper_wire::base::duration;

const DAY: Duration = Duration::from_secs(86_400);

/// A network timeout. A number alone means seconds.
pub fn timeout(text: &str) -> Result<Duration, &'static str> {
    let is_in_range = |time: &Duration| (Duration::from_millis(1)..=DAY).contains(time);
    Some(duration::flag(text)?).filter(is_in_range).ok_or("write a time from 1ms to 1d")
}

/// The limit of a wait, rounded up to whole seconds.
pub fn seconds<T: TryFrom<u64>>(text: &str) -> Result<T, &'static str> {
    let round_up = |time: Duration| time.as_secs() + u64::from(time.subsec_nanos() > 0);
    let seconds = text.parse::<u64>().or_else(|_| duration::flag(text).map(round_up))?;
    seconds.try_into().map_err(|_| "this time is too long")
}

/// The validity of a certificate. A number alone means days.
pub fn days(text: &str) -> Result<u32, &'static str> {
    let time =
        duration::parse(text, Some(DAY.as_secs() * 1000)).filter(|it| it.as_nanos().is_multiple_of(DAY.as_nanos()));
    let days = time.and_then(|it| u32::try_from(it.as_secs() / DAY.as_secs()).ok());
    days.filter(|it| (1..=36_500).contains(it)).ok_or("write 1 to 36500 whole days, like 90, 90d or 52w")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_alone_keeps_the_unit_of_its_flag() {
        assert_eq!(["2", "2000ms"].map(timeout), [Ok(Duration::from_secs(2)); 2]);
        assert_eq!(["90", "1m30s", "89.1s"].map(seconds::<u32>), [Ok(90); 3]);
        assert_eq!(["14", "14d", "2w"].map(days), [Ok(14); 3]);
        assert_eq!(seconds(&u64::MAX.to_string()), Ok(u64::MAX));
    }

    #[test]
    fn a_time_out_of_range_is_rejected() {
        assert!(["0", "86401", "soon"].map(timeout).iter().all(Result::is_err));
        assert!(["0", "36h", "36501"].map(days).iter().all(Result::is_err));
        assert!(seconds::<u32>("4294967296").is_err());
    }
}
