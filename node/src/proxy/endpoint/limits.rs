//! Pauses after status 429. Only what was refused pauses: a repository, or its pulls of manifests. All repositories pause when
//! the account has no pulls left, or when a second one is refused and nothing has succeeded in between.

use flotilla_proto::oci::RepositoryName;
use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;

/// First pause without `Retry-After`. It doubles with each further refusal.
const FIRST: Duration = Duration::from_secs(1);
/// Length from which a pause is one of all nodes, and counts as a refusal of the repository.
pub(super) const LONG: Duration = Duration::from_secs(8);
/// Longest pause.
pub(super) const LONGEST: Duration = Duration::from_secs(3_600);
/// Number of refusals for which a pause does not grow while other requests succeed: the request has only lost its turn.
const TURNS: u32 = 20;
/// Time after its end at which a pause is forgotten.
const MEMORY: Duration = Duration::from_secs(600);
/// Maximum number of pauses.
const PAUSES_MAX: usize = 1_000;

/// Kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    /// `GET` of a manifest, which registries count as a pull.
    Pull,
    /// Any other. If one of these is refused, pulls pause, too.
    Other,
}

/// Requests that pause.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Scope {
    /// `None` for all repositories.
    pub(super) repository: Option<RepositoryName>,
    pub(super) kind: Kind,
}

impl Scope {
    /// The scopes that contain a request.
    pub(super) fn around(repository: &RepositoryName, kind: Kind) -> impl Iterator<Item = Self> {
        let kinds = [Kind::Other].into_iter().chain((kind == Kind::Pull).then_some(kind));
        kinds.flat_map(|kind| [None, Some(repository.clone())].map(|repository| Self { repository, kind }))
    }
}

/// Facts about a response with status 429.
#[derive(Clone, Copy, Default)]
pub(super) struct Refused {
    pub(super) retry_after: Option<Duration>,
    /// True if the account has no pulls left.
    pub(super) is_exhausted: bool,
    /// Time since which all nodes pause for another repository.
    pub(super) other_since: Option<Instant>,
}

/// The pauses of this node.
#[derive(Default)]
pub(super) struct Limits {
    pauses: HashMap<Scope, Pause>,
    /// Time of the last success of each kind. A pull counts as both.
    passed: HashMap<Kind, Instant>,
}

#[derive(Clone, Copy)]
struct Pause {
    since: Instant,
    length: Duration,
    refusals: u32,
}

impl Pause {
    fn left(&self) -> Option<Duration> {
        self.length.checked_sub(self.since.elapsed()).filter(|left| !left.is_zero())
    }
}

impl Limits {
    /// Time until a request may be sent; `None` if it may now.
    pub(super) fn left(&self, repository: &RepositoryName, kind: Kind) -> Option<Duration> {
        Scope::around(repository, kind).filter_map(|scope| self.pauses.get(&scope)?.left()).max()
    }

    /// Records that a request has succeeded.
    pub(super) fn pass(&mut self, repository: &RepositoryName, kind: Kind) {
        for scope in Scope::around(repository, kind) {
            self.passed.insert(scope.kind, Instant::now());
            if self.pauses.get(&scope).is_some_and(|pause| pause.left().is_none()) {
                self.pauses.remove(&scope);
            }
        }
    }

    /// Records that a request was refused. Returns the requests that pause, and for how long.
    pub(super) fn refuse(&mut self, repository: &RepositoryName, kind: Kind, refused: Refused) -> (Scope, Duration) {
        self.pauses.retain(|_, pause| pause.since.elapsed() < pause.length + MEMORY);
        let all = Scope { repository: None, kind };
        if refused.is_exhausted && kind == Kind::Pull || self.pauses.len() >= PAUSES_MAX {
            return self.pause(all, refused.retry_after, LONG);
        }
        let (own, length) =
            self.pause(Scope { repository: Some(repository.clone()), kind }, refused.retry_after, FIRST);
        let others = self.pauses.iter().filter(|(scope, pause)| {
            scope.repository.as_ref().is_some_and(|other| other != repository)
                && pause.length >= LONG
                && pause.left().is_some()
        });
        let other_since = others.map(|(_, pause)| pause.since).chain(refused.other_since).max();
        match length >= LONG && other_since.is_some_and(|since| !self.has_passed(kind, since)) {
            // It does not grow: two repositories that stay limited must not shut out the others.
            true => self.pause(all, refused.retry_after.or(Some(LONG)), LONG),
            false => (own, length),
        }
    }

    fn pause(&mut self, scope: Scope, asked: Option<Duration>, first: Duration) -> (Scope, Duration) {
        let before = self.pauses.get(&scope).copied();
        let length = match (asked, before) {
            (Some(asked), _) => asked,
            (None, None) => first,
            // This request was sent before the pause began.
            (None, Some(before)) if before.left().is_some() => return (scope, before.length),
            (None, Some(before)) if before.refusals < TURNS && self.has_passed(scope.kind, before.since - FIRST) => {
                before.length
            }
            (None, Some(before)) => before.length * 2,
        };
        let (length, refusals) = (length.clamp(FIRST, LONGEST), before.map_or(0, |before| before.refusals));
        self.pauses
            .insert(scope.clone(), Pause { since: Instant::now(), length, refusals: refusals.saturating_add(1) });
        (scope, length)
    }

    fn has_passed(&self, kind: Kind, since: Instant) -> bool {
        self.passed.get(&kind).is_some_and(|at| *at > since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    fn names() -> [RepositoryName; 3] {
        ["a", "b", "c"].map(|name| name.parse().unwrap())
    }

    /// The requests that pause, such as `a` for all of this repository, and `b!` for its pulls.
    fn paused(limits: &Limits) -> String {
        let text = |name: RepositoryName| match [Kind::Other, Kind::Pull].map(|kind| limits.left(&name, kind).is_some())
        {
            [true, _] => name.to_string(),
            [false, true] => format!("{name}!"),
            [false, false] => String::new(),
        };
        names().map(text).concat()
    }

    #[tokio::test(start_paused = true)]
    async fn only_what_was_refused_pauses() {
        let (asked, exhausted) = (Some(LONG), Refused { is_exhausted: true, ..Refused::default() });
        for (kind, refused, expected) in [
            (Kind::Other, Refused::default(), "a"),
            (Kind::Other, Refused { retry_after: asked, ..Refused::default() }, "a"),
            (Kind::Pull, Refused::default(), "a!"),
            (Kind::Pull, exhausted, "a!b!c!"),
            (
                Kind::Other,
                Refused { retry_after: asked, other_since: Some(Instant::now()), ..Refused::default() },
                "abc",
            ),
        ] {
            let mut limits = Limits::default();
            let (_, length) = limits.refuse(&names()[0], kind, refused);
            assert_eq!(paused(&limits), expected);
            sleep(length).await;
            assert_eq!(paused(&limits), "");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_doubles_and_spreads_only_while_nothing_succeeds() {
        let ([a, b, c], mut limits) = (names(), Limits::default());
        for seconds in [1, 2, 4, 8, 16] {
            // Requests that were on their way together count once.
            limits.refuse(&a, Kind::Other, Refused::default());
            assert_eq!(limits.refuse(&a, Kind::Other, Refused::default()).1.as_secs(), seconds);
            limits.refuse(&b, Kind::Other, Refused::default());
            assert_eq!(paused(&limits), if seconds < 8 { "ab" } else { "abc" });
            sleep(LONG.min(FIRST * seconds as u32)).await;
            assert_eq!(limits.left(&c, Kind::Pull), None);
            sleep((FIRST * seconds as u32).saturating_sub(LONG)).await;
        }
        let mut limits = Limits::default();
        for round in 0..TURNS + 5 {
            let (_, length) = limits.refuse(&a, Kind::Pull, Refused::default());
            assert_eq!(length, FIRST * (1 << (round + 1).saturating_sub(TURNS)), "{round}");
            sleep(FIRST / 2).await;
            limits.pass(&c, Kind::Pull);
            limits.refuse(&b, Kind::Pull, Refused::default());
            assert_eq!(limits.left(&c, Kind::Pull), None);
            sleep(length).await;
        }
    }
}
