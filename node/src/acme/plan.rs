//! Rules for the time of an order. Authorities limit certificates and failures for each name, so the state remembers the next
//! attempt, and restarts cause none. Times are Unix milliseconds, as certificates expire by the wall clock.

use super::validity;
use flotilla_base::config::LetsEncrypt;
use flotilla_metadata::clock::millis;
use flotilla_proto::{metadata::HOUR_MS, wire::metadata as wire};
use std::{ops::Range, time::Duration};

/// Pause after the first attempt. Each further one is four times as long, up to an hour: Let's Encrypt allows five failures an hour.
const PAUSE_FIRST_MS: u64 = 15_000;
/// Longest pause while clients cannot connect. Let's Encrypt allows a further failure after this time.
const PAUSE_URGENT_MS: u64 = 12 * 60_000;
/// Longest pause after a success, or at the authority's wish. If the next attempt is further ahead, a clock was wrong.
const REST_MAX_MS: u64 = 24 * HOUR_MS;
/// A certificate with a shorter life is renewed after half of it, as Let's Encrypt recommends.
const SHORT_LIFE_MS: u64 = 10 * 24 * HOUR_MS;

/// True if the last attempt was for this configuration.
pub(super) fn is_same(acme: &wire::Acme, wanted: &LetsEncrypt) -> bool {
    acme.directory == wanted.directory && acme.hosts == wanted.hosts
}

/// True if the certificate has all names, and more than a third of its time left; half of it if it is short-lived.
pub(super) fn suffices(acme: &wire::Acme, wanted: &LetsEncrypt, now: u64) -> bool {
    acme.certificate.as_ref().is_some_and(|certificate| {
        certificate.directory == wanted.directory
            && wanted.hosts.iter().all(|host| certificate.hosts.contains(host))
            && validity(certificate).is_some_and(|time| now < renewal(&time))
    })
}

fn renewal(validity: &Range<u64>) -> u64 {
    let life = length(validity);
    validity.end - if life < SHORT_LIFE_MS { life / 2 } else { life / 3 }
}

/// True if the leader is to begin an order, or to continue one. `advised` is the authority's time for the renewal.
pub(super) fn is_due(acme: &wire::Acme, wanted: &LetsEncrypt, advised: Option<u64>, now: u64) -> bool {
    let was_interrupted = acme.order.is_some() && acme.failure.is_empty();
    let pauses = (1..=REST_MAX_MS).contains(&acme.next_wall.saturating_sub(now));
    let is_needed = !suffices(acme, wanted, now) || advised.is_some_and(|advised| advised <= now);
    is_needed && (!is_same(acme, wanted) || was_interrupted || !pauses)
}

/// Time of the next attempt if the present one fails. `retry_after` is the wait that the authority has asked for.
pub(super) fn next_attempt(acme: &wire::Acme, retry_after: Option<Duration>, now: u64) -> u64 {
    let is_served = acme.certificate.as_ref().and_then(validity).is_some_and(|time| now < time.end);
    let own = PAUSE_FIRST_MS.saturating_mul(4_u64.saturating_pow(acme.attempts.saturating_sub(1)));
    let own = own.min(if is_served { HOUR_MS } else { PAUSE_URGENT_MS });
    now + own.max(retry_after.map_or(0, millis)).min(REST_MAX_MS)
}

/// Pause after a new certificate. Without it, a clock that is far ahead would cause one order after another.
pub(super) fn rest(validity: &Range<u64>) -> u64 {
    (length(validity) / 3).min(REST_MAX_MS)
}

fn length(time: &Range<u64>) -> u64 {
    time.end.saturating_sub(time.start)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * HOUR_MS;

    fn is_due(acme: &wire::Acme, wanted: &LetsEncrypt, now: u64) -> bool {
        super::is_due(acme, wanted, None, now)
    }

    fn wanted(hosts: &[&str]) -> LetsEncrypt {
        LetsEncrypt {
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            email: None,
            directory: "ca".into(),
        }
    }

    /// A record whose certificate is valid for the first 90 days of 1970.
    fn issued() -> wire::Acme {
        let LetsEncrypt { hosts, directory, .. } = wanted(&["a", "b"]);
        let mut parameters = rcgen::CertificateParams::new(hosts.clone()).unwrap();
        (parameters.not_before, parameters.not_after) =
            (rcgen::date_time_ymd(1970, 1, 1), rcgen::date_time_ymd(1970, 4, 1));
        let chain = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let certificate =
            wire::AcmeCertificate { chain, key: "k".into(), directory: directory.clone(), hosts: hosts.clone() };
        wire::Acme { directory, hosts, certificate: Some(certificate), next_wall: DAY, ..wire::Acme::default() }
    }

    #[test]
    fn an_order_is_due_for_the_last_third_and_for_new_names() {
        let (acme, same) = (issued(), wanted(&["a", "b"]));
        assert_eq!([1, 59, 60, 100].map(|day| is_due(&acme, &same, day * DAY)), [false, false, true, true]);
        assert!(!is_due(&acme, &wanted(&["a"]), 1));
        assert!(is_due(&acme, &wanted(&["a", "c"]), 1));
        assert!(is_due(&acme, &LetsEncrypt { directory: "other".into(), ..same.clone() }, 1));
        assert!(is_due(&wire::Acme::default(), &same, 1));
    }

    #[test]
    fn failures_pause_and_interruptions_do_not() {
        let (same, now) = (wanted(&["a", "b"]), 70 * DAY);
        let begun = wire::Acme { next_wall: now + PAUSE_FIRST_MS, ..issued() };
        assert!(!is_due(&begun, &same, now) && is_due(&begun, &same, now + PAUSE_FIRST_MS));
        let interrupted = wire::Acme { order: Some(wire::AcmeOrder::default()), ..begun.clone() };
        assert!(is_due(&interrupted, &same, now));
        assert!(!is_due(&wire::Acme { failure: "no answer".into(), ..interrupted }, &same, now));
        assert!(is_due(&wire::Acme { next_wall: now + 300 * DAY, ..begun }, &same, now), "a clock was ahead");
    }

    #[test]
    fn pauses_grow_but_stay_short_without_a_certificate_and_follow_the_authority() {
        let seconds = |attempts, retry_after: Option<u64>, now| {
            let acme = wire::Acme { attempts, ..issued() };
            (next_attempt(&acme, retry_after.map(Duration::from_secs), now) - now) / 1_000
        };
        let attempts = [1, 2, 3, 4, 5, u32::MAX];
        assert_eq!(attempts.map(|attempts| seconds(attempts, None, 70 * DAY)), [15, 60, 240, 960, 3_600, 3_600]);
        assert_eq!(attempts.map(|attempts| seconds(attempts, None, 99 * DAY)), [15, 60, 240, 720, 720, 720]);
        assert_eq!([1, 3_600, 999_999].map(|wait| seconds(1, Some(wait), 99 * DAY)), [15, 3_600, 86_400]);
    }

    #[test]
    fn short_lives_and_the_authority_bring_a_renewal_forward() {
        assert_eq!([renewal(&(0..6 * DAY)), renewal(&(0..45 * DAY))], [3 * DAY, 30 * DAY]);
        let is_due = |advised, now| super::is_due(&issued(), &wanted(&["a", "b"]), Some(advised), now);
        assert!(is_due(5 * DAY, 5 * DAY) && !is_due(6 * DAY, 5 * DAY) && is_due(80 * DAY, 60 * DAY));
        assert!(!is_due(0, DAY - 1), "an authority that always asks for a renewal causes no loop");
    }
}
