//! Times as text. All numbers are Unix milliseconds.

use crate::units::parse_duration;
use ::time::{Date, Month, UtcDateTime};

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

/// Parses a time: `2025-12-31T23:59:59.999+01:00`, also without the milliseconds, the seconds, or the whole time of day. Without
/// an offset, it is in UTC.
pub fn parse(text: &str) -> Option<u64> {
    let numbers = |text: &str, between: char| text.split(between).map(number).collect::<Option<Vec<_>>>();
    let seconds = |time: &str| match numbers(time, ':')?[..] {
        [hour @ 0..24, minute @ 0..60] => Some((hour * 60 + minute) * 60),
        [hour @ 0..24, minute @ 0..60, second @ 0..60] => Some((hour * 60 + minute) * 60 + second),
        _ => None,
    };
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let &[year, month, day] = numbers(date, '-')?.as_slice() else { return None };
    let (time, east, west) = match (time.split_once('+'), time.split_once('-')) {
        (Some((time, offset)), _) => (time, seconds(offset)?, 0),
        (_, Some((time, offset))) => (time, 0, seconds(offset)?),
        _ => (time.strip_suffix('Z').unwrap_or(time), 0, 0),
    };
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let ms = number(format!("{fraction:0<3}").get(..3)?)?;
    Some((days_to(year, month, day)? * 86_400 + seconds(time)? + west).checked_sub(east)? * 1_000 + ms)
}

/// The forms that [`moment`] reads, for error messages.
pub const MOMENTS: &str = "an age like 1h or 2d, or a time in UTC like 2026-01-31 or 2026-01-31T08:00";

/// Parses a time as [`parse`] does, or an age at the time `now`: `90s`, `1h30m`, `2d`, `1w`.
pub fn moment(text: &str, now: u64) -> Option<u64> {
    span(text).map(|age| now.saturating_sub(age)).or_else(|| parse(text))
}

/// Parses a duration of whole seconds into milliseconds. [`parse_duration`] defines the syntax.
pub fn span(text: &str) -> Option<u64> {
    let duration = parse_duration(text).filter(|duration| duration.subsec_nanos() == 0)?;
    duration.as_millis().try_into().ok()
}

fn number(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_an_age_a_day_or_a_time() {
        let now = parse("2026-12-27T12:00").unwrap();
        for (text, expected) in [
            ("90s", "2026-12-27T11:58:30"),
            ("1h", "2026-12-27T11:00:00"),
            ("1d1h30m", "2026-12-26T10:30:00"),
            ("1w", "2026-12-20T12:00:00"),
            ("7 days", "2026-12-20T12:00:00"),
            ("9999w", "1970-01-01T00:00:00"),
            ("2026-12-26", "2026-12-26T00:00:00"),
            ("2026-12-26T00:30+01:00", "2026-12-25T23:30:00"),
            ("2026-12-26 23:00:05-02:30", "2026-12-27T01:30:05"),
        ] {
            assert_eq!(moment(text, now).map(rfc3339), Some(format!("{expected}.000Z")), "{text}");
        }
        for wrong in ["", "1", "h", "1h30", "-1h", "1y", "1ms", "1é", "99999999999999999w", "yesterday"] {
            assert_eq!(moment(wrong, now), None, "{wrong:?}");
        }
    }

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
        for wrong in ["", "2025-12", "2025-12-31T", "2025-02-29T10:00", "2025-12-31T24:00", "2025-12-31T10:00+1"] {
            assert_eq!(parse(wrong), None, "{wrong:?}");
        }
        for day in 0..80_000 {
            let text = rfc3339(day * 86_400_000);
            let number = |from: usize, to: usize| text[from..to].parse().unwrap();
            assert_eq!(days_to(number(0, 4), number(5, 7), number(8, 10)), Some(day), "{text}");
        }
    }
}
