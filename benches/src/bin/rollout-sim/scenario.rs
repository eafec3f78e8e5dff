//! The rollouts that are simulated.

use std::time::Duration;

/// Size of a block in bytes.
pub(super) const BLOCK: f64 = 1_048_576.0;

#[derive(Clone)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) machines: usize,
    /// All layers have the same size, and are pulled at once.
    pub(super) layers: usize,
    pub(super) blocks_per_layer: usize,
    /// Payload bytes a second, in each direction. Each machine gets one of these at random.
    pub(super) machine_rates: Vec<f64>,
    pub(super) registry_rate: f64,
    pub(super) round_trip: Duration,
    /// The machines begin at random moments within this time.
    pub(super) start_spread: Duration,
    /// Share of the machines that fail during the rollout. Half of them refuse connections, and the others become silent.
    pub(super) failing_share: f64,
    /// The simulated time advances by this much at once.
    pub(super) step: Duration,
}

impl Scenario {
    pub(super) fn all(machines: usize, mebibytes: usize) -> [Self; 4] {
        let benchmark = Self {
            name: "as benches/rollout.sh",
            machines: 24,
            layers: 1,
            blocks_per_layer: 31,
            machine_rates: vec![payload(40.0)],
            registry_rate: payload(120.0),
            // That script gives each direction of a link a queue of 50 ms, which a rollout keeps full.
            round_trip: Duration::from_millis(100),
            start_spread: Duration::from_millis(200),
            failing_share: 0.0,
            step: Duration::from_millis(10),
        };
        let equal = Self {
            name: "1 Gbit/s",
            machines,
            layers: 4,
            blocks_per_layer: mebibytes / 4,
            machine_rates: vec![payload(1_000.0)],
            registry_rate: payload(10_000.0),
            round_trip: Duration::from_millis(5),
            start_spread: Duration::from_secs(1),
            failing_share: 0.0,
            step: Duration::from_millis(5),
        };
        let uneven = Self {
            name: "0.5 to 2.5 Gbit/s",
            machine_rates: [500.0, 1_000.0, 1_000.0, 1_000.0, 2_500.0].map(payload).into(),
            ..equal.clone()
        };
        let churn = Self { name: "the same, and 2 % fail", failing_share: 0.02, ..uneven.clone() };
        [benchmark, equal, uneven, churn]
    }

    pub(super) fn blocks(&self) -> usize {
        self.layers * self.blocks_per_layer
    }

    /// The time that the image needs on a link with this rate.
    pub(super) fn time_at(&self, rate: f64) -> Duration {
        Duration::from_secs_f64(self.blocks() as f64 * BLOCK / rate)
    }
}

/// The bytes a second that TCP carries over Ethernet with this many Mbit/s.
fn payload(megabits: f64) -> f64 {
    megabits * 125_000.0 * 1_448.0 / 1_514.0
}
