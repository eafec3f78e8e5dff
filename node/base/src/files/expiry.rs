//! Expiry of certificates, and the warnings before it.

use std::fmt;

/// Number of days before the expiry at which the operator is warned. Ascending.
const WARNINGS: [u64; 3] = [1, 7, 30];
const DAY: u64 = 24 * 3600;

/// Expiry of one certificate, and the last warning about it.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    not_after: Option<u64>,
    said: Option<Nearness>,
}

/// Time left until a certificate expires. Less time is smaller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Nearness {
    /// The certificate has expired.
    Past,
    /// Less than this number of days is left.
    Days(u64),
}

impl fmt::Display for Nearness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Past => f.write_str("the certificate has expired and clients refuse it: renew it"),
            Self::Days(days) => write!(f, "the certificate expires in less than {days} days: renew it"),
        }
    }
}

impl Expiry {
    /// For a certificate that expires at `not_after` in Unix seconds.
    pub(crate) fn of(not_after: Option<u64>) -> Self {
        Self { not_after, said: None }
    }

    /// Warning that is due at `now`. Each one is returned once.
    pub(crate) fn warning(&mut self, now: u64) -> Option<Nearness> {
        let nearness = nearness(self.not_after?, now)?;
        let news = self.said.is_none_or(|said| nearness < said);
        self.said = Some(nearness);
        news.then_some(nearness)
    }
}

fn nearness(not_after: u64, now: u64) -> Option<Nearness> {
    match not_after.checked_sub(now) {
        None => Some(Nearness::Past),
        Some(left) => WARNINGS.into_iter().find(|days| left < days * DAY).map(Nearness::Days),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_warning_is_said_once_and_the_nearest_of_several() {
        let end = 100 * DAY;
        let mut expiry = Expiry::of(Some(end));
        let said = [0, 69, 71, 72, 93, 94, 98, 99, 100, 101, 102].map(|day| expiry.warning(day * DAY + 1));
        use Nearness::{Days, Past};
        let expected =
            [None, None, Some(Days(30)), None, Some(Days(7)), None, None, Some(Days(1)), Some(Past), None, None];
        assert_eq!(said, expected);
        assert_eq!(Expiry::of(Some(end)).warning(end - 1), Some(Days(1)));
        assert_eq!(Expiry::of(None).warning(end), None);
    }
}
