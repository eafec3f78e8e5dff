//! The only access to the wall clock. Deadlines use `tokio::time::Instant`. The state machine decides by replicated monotonic
//! time, never by the wall clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use time::{Date, Month, UtcDateTime};

/// Unix milliseconds, for display and for the times in tokens and certificates.
#[expect(clippy::disallowed_methods, reason = "the only access to the wall clock")]
pub fn wall_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// A duration in whole milliseconds.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Days from 1970-01-01 to a date of the Gregorian calendar; `None` if the date does not exist, or is before 1970 or after 9999.
pub fn days_to(year: u64, month: u64, day: u64) -> Option<u64> {
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let date = Date::from_calendar_date(year.try_into().ok()?, month, day.try_into().ok()?).ok()?;
    (date - UtcDateTime::UNIX_EPOCH.date()).whole_days().try_into().ok()
}

/// Formats Unix milliseconds as RFC 3339 time in UTC. Times after the year 9999 become its last moment.
pub fn rfc3339(ms: u64) -> String {
    let at = UtcDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).unwrap_or(UtcDateTime::MAX);
    let ((year, month, day), (hour, minute, second, milli)) = (at.to_calendar_date(), at.as_hms_milli());
    format!("{year:04}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z", u8::from(month))
}

/// Parses a UTC time as Unix milliseconds: `2025-12-31T23:59:59.999Z`, also without the `Z`, the milliseconds or the seconds.
pub fn parse(text: &str) -> Option<u64> {
    fn number(part: &str) -> Option<u64> {
        part.bytes().all(|byte| byte.is_ascii_digit()).then(|| part.parse().ok())?
    }
    let (date, time) = text.strip_suffix('Z').unwrap_or(text).split_once(['T', ' '])?;
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let numbers = |text: &str, between: char| text.split(between).map(number).collect::<Option<Vec<_>>>();
    let &[year, month, day] = numbers(date, '-')?.as_slice() else { return None };
    let seconds = match numbers(time, ':')?[..] {
        [hour @ 0..24, minute @ 0..60] => (hour * 60 + minute) * 60,
        [hour @ 0..24, minute @ 0..60, second @ 0..60] => (hour * 60 + minute) * 60 + second,
        _ => return None,
    };
    let ms = number(format!("{fraction:0<3}").get(..3)?)?;
    Some(days_to(year, month, day)? * 86_400_000 + seconds * 1_000 + ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_calendars_have_them() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (68_169_600_000, "1972-02-29T00:00:00.000Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (951_868_799_999, "2000-02-29T23:59:59.999Z"),
            (1_735_689_599_007, "2024-12-31T23:59:59.007Z"),
            (1_735_689_600_000, "2025-01-01T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
        ] {
            assert_eq!(rfc3339(ms), expected);
            assert_eq!(parse(expected), Some(ms));
        }
        assert_eq!((days_to(2100, 2, 29), days_to(2000, 2, 29), days_to(1969, 1, 1)), (None, Some(11_016), None));
        let short = ["2025-12-31T23:59", "2025-12-31 23:59:00", "2025-12-31T23:59:00.000000Z"];
        assert_eq!(short.map(parse), [Some(1_767_225_540_000); 3]);
        for wrong in ["", "2025-12-31", "2025-12-31T", "2025-02-29T10:00", "2025-12-31T24:00", "2025-12-31T10:00+01:00"]
        {
            assert_eq!(parse(wrong), None, "{wrong:?}");
        }
        for day in 0..80_000 {
            let text = rfc3339(day * 86_400_000);
            let number = |from: usize, to: usize| text[from..to].parse().unwrap();
            assert_eq!(days_to(number(0, 4), number(5, 7), number(8, 10)), Some(day), "{text}");
        }
    }
}
