//! The distributions of the mix: which sessions arrive when, for which repository, and with which layer sizes.
//!
//! They follow the traces of IBM's registry (Anwar et al., FAST '18): 90 to 95 % of the requests are pulls and 10 to 22 % are
//! HEADs; 65 % of the layers are smaller than 1 MB and 80 % smaller than 10 MB; ten repositories get a quarter of the requests;
//! at least 73 % of the manifest GETs are followed by no other request.

use rand::{
    Rng, SeedableRng,
    distr::{Distribution, weighted::WeightedIndex},
    rngs::StdRng,
};
use std::time::Duration;

/// Layers of each image. It also has a config blob.
pub(crate) const LAYERS: usize = 2;
/// Number of distinct layer sizes. The load generator hashes each size only once, before it measures.
pub(crate) const SIZE_CLASSES: usize = 100;
/// Points of the cumulative distribution of layer sizes: a share of the layers, and their largest size in bytes.
const SIZE_QUANTILES: [(f64, f64); 4] = [(0.0, 1e3), (0.65, 1e6), (0.8, 1e7), (1.0, 3.2e7)];
/// A smaller layer would have too few random bytes to be unique.
const LAYER_BYTES_MIN: usize = 64;

const POPULAR_REPOSITORIES: usize = 10;
const POPULAR_SHARE: f64 = 0.25;

/// Relative frequencies of the sessions. They add up to 200 operations, of which 20 are pushes and 26 are HEADs.
const SESSION_WEIGHTS: [(SessionKind, u32); 4] =
    [(SessionKind::Poll, 66), (SessionKind::Pull, 22), (SessionKind::Check, 11), (SessionKind::Push, 5)];

/// The requests that one client sends for one image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionKind {
    /// GET the manifest; the client already has its blobs.
    Poll,
    /// GET the manifest, then all its blobs.
    Pull,
    /// HEAD the manifest.
    Check,
    /// HEAD and upload each blob of a new image, then PUT its manifest.
    Push,
}

impl SessionKind {
    /// Number of operations that count towards the rate. The requests of one blob upload count as one.
    fn operations(self) -> usize {
        let blobs = LAYERS + 1;
        match self {
            Self::Poll | Self::Check => 1,
            Self::Pull => 1 + blobs,
            Self::Push => 2 * blobs + 1,
        }
    }
}

/// One entry of the schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    /// Time since the start of the run.
    pub due: Duration,
    pub kind: SessionKind,
    /// Index of the repository; 0 is the most popular.
    pub repository: usize,
    /// Seed of the image, if the session pushes one.
    pub seed: u64,
}

/// An endless schedule with Poisson arrivals and `rate` operations per second on average. It depends only on the arguments.
pub(crate) fn schedule(seed: u64, rate: f64, repositories: usize) -> impl Iterator<Item = Session> {
    let kinds = WeightedIndex::new(SESSION_WEIGHTS.map(|(_, weight)| weight)).expect("the weights are positive");
    let popularity = WeightedIndex::new(popularity(repositories)).expect("there is at least one repository");
    let mean_interval = operations_per_session() / rate;

    let mut rng = StdRng::seed_from_u64(seed);
    let mut due = Duration::ZERO;
    std::iter::repeat_with(move || {
        let interval = -mean_interval * (1.0 - rng.random::<f64>()).ln();
        due += Duration::from_secs_f64(interval);

        let (kind, _) = SESSION_WEIGHTS[kinds.sample(&mut rng)];
        Session { due, kind, repository: popularity.sample(&mut rng), seed: rng.random() }
    })
}

/// The layer sizes in bytes, all equally likely, each divided by `divisor`.
pub(crate) fn layer_sizes(divisor: usize) -> Vec<usize> {
    let size_of = |class: usize| {
        let share = (class as f64 + 0.5) / SIZE_CLASSES as f64;
        let upper = SIZE_QUANTILES.partition_point(|(quantile, _)| *quantile < share);
        let (low_share, low_bytes) = SIZE_QUANTILES[upper - 1];
        let (high_share, high_bytes) = SIZE_QUANTILES[upper];

        // Between two points, the sizes are uniform on a logarithmic scale.
        let position = (share - low_share) / (high_share - low_share);
        let bytes = low_bytes * (high_bytes / low_bytes).powf(position);
        (bytes as usize / divisor).max(LAYER_BYTES_MIN)
    };
    (0..SIZE_CLASSES).map(size_of).collect()
}

fn operations_per_session() -> f64 {
    let sessions: f64 = SESSION_WEIGHTS.iter().map(|(_, weight)| f64::from(*weight)).sum();
    let operations: f64 =
        SESSION_WEIGHTS.iter().map(|(kind, weight)| kind.operations() as f64 * f64::from(*weight)).sum();
    operations / sessions
}

/// Zipf weights, with the exponent that gives the popular repositories their share. Up to 40 repositories are equally popular.
fn popularity(repositories: usize) -> Vec<f64> {
    let weights = |exponent: f64| (1..=repositories).map(move |rank| (rank as f64).powf(-exponent));

    // The share grows with the exponent, so bisection finds it.
    let mut low = 0.0;
    let mut high = 2.0;
    while high - low > 1e-4 {
        let exponent = f64::midpoint(low, high);
        let popular: f64 = weights(exponent).take(POPULAR_REPOSITORIES).sum();
        if popular < POPULAR_SHARE * weights(exponent).sum::<f64>() {
            low = exponent;
        } else {
            high = exponent;
        }
    }
    weights(low).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(repositories: usize) -> Vec<Session> {
        schedule(1, 100.0, repositories).take_while(|session| session.due.as_secs() < 1_000).collect()
    }

    #[test]
    fn the_operations_have_the_rate_and_the_shares_of_the_traces() {
        let sessions = sample(100);
        let count = |kind| sessions.iter().filter(|session| session.kind == kind).count() as f64;
        let operations: f64 = sessions.iter().map(|session| session.kind.operations() as f64).sum();
        let blobs = (LAYERS + 1) as f64;

        let pushes = count(SessionKind::Push) * (blobs + 1.0) / operations;
        let heads = (count(SessionKind::Check) + count(SessionKind::Push) * blobs) / operations;
        let manifest_only = count(SessionKind::Poll) / (count(SessionKind::Poll) + count(SessionKind::Pull));

        assert!((98_000.0..102_000.0).contains(&operations), "{operations}");
        assert!((0.095..0.105).contains(&pushes), "{pushes}");
        assert!((0.10..0.22).contains(&heads), "{heads}");
        assert!((0.73..0.77).contains(&manifest_only), "{manifest_only}");
    }

    #[test]
    fn ten_repositories_get_a_quarter_of_the_sessions() {
        for repositories in [50, 100, 5_000] {
            let sessions = sample(repositories);
            let popular = sessions.iter().filter(|session| session.repository < 10).count();
            let share = popular as f64 / sessions.len() as f64;
            assert!((0.24..0.26).contains(&share), "{repositories} repositories: {share}");
        }
        assert_eq!(popularity(3), [1.0; 3]);
    }

    #[test]
    fn layer_sizes_have_the_quantiles_of_the_traces() {
        let below = |divisor, bytes| layer_sizes(divisor).into_iter().filter(|size| *size < bytes).count();

        assert_eq!([below(1, 1_000_000), below(1, 10_000_000), below(1, 32_000_000)], [65, 80, 100]);
        assert_eq!(below(10, 100_000), 65);
        assert_eq!(below(usize::MAX, LAYER_BYTES_MIN), 0);
    }

    #[test]
    fn the_seed_determines_the_schedule() {
        let first = |seed| schedule(seed, 100.0, 100).take(50).collect::<Vec<_>>();

        assert_eq!(first(1), first(1));
        assert_ne!(first(1), first(2));
    }
}
