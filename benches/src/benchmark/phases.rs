//! Runs the phases against one registry.

use super::{Options, bucket::Bucket, cluster::Cluster, docker::Engine, meter::Reading};
use crate::{
    mix::Mix,
    progress,
    results::{Phase, PhaseResult, RegistryResult},
};
use anyhow::{Context as _, Result};
use std::{path::Path, time::Duration};
use tokio::time::{Instant, sleep};

/// Unmeasured load before each phase of the mix. It opens connections, and lets the effects of the previous step fade.
pub(super) const WARMUP: Duration = Duration::from_secs(5);

pub(super) struct Runner<'a, C> {
    pub options: &'a Options,
    pub cluster: C,
    pub bucket: Bucket,
    pub directory: &'a Path,
}

impl<C: Cluster> Runner<'_, C> {
    /// Adds each phase to `result` when it ends, so that an error does not lose the earlier ones.
    pub(super) async fn run(mut self, result: &mut RegistryResult) -> Result<()> {
        result.notes = self.cluster.notes();
        let clients = self.cluster.nodes().iter().map(|node| node.client.clone()).collect();
        let prepared = Mix::prepare(clients, self.options.mix_settings());
        let mix = progress::step(&format!("{}: pushing the initial images", result.name), prepared).await?;

        for phase in self.options.phases() {
            let title = format!("{}: phase {phase}", result.name);
            let duration = WARMUP + self.options.seconds;
            let measured = match phase {
                Phase::Gc if !C::HAS_ONLINE_GC => continue,
                Phase::Docker => progress::step(&title, self.measure_docker()).await,
                Phase::Gc => {
                    self.cluster.resume_gc().await?;
                    progress::timed_step(&title, duration, self.measure_mix(&mix, phase)).await
                }
                Phase::Steady | Phase::Failover => {
                    progress::timed_step(&title, duration, self.measure_mix(&mix, phase)).await
                }
            };
            result.phases.insert(phase, measured.context(title)?);

            if phase == Phase::Gc {
                self.cluster.pause_gc().await?;
            }
        }
        Ok(())
    }

    async fn measure_mix(&mut self, mix: &Mix, phase: Phase) -> Result<PhaseResult> {
        let warmup = mix.run(&format!("{phase} warm-up"), WARMUP).await?;

        let deleted_before = self.blobs_deleted(phase).await?;
        let before = Reading::take(&mut self.cluster, &mut self.bucket).await?;
        let start = Instant::now();

        let duration = self.options.seconds;
        let failure = async {
            if phase != Phase::Failover {
                return anyhow::Ok(None);
            }
            sleep(duration / 3).await;
            let leader = self.cluster.leader().await?;
            let killed_at = start.elapsed();
            self.cluster.nodes()[leader].kill()?;
            Ok(Some(killed_at.as_secs_f64()))
        };
        let run_name = phase.to_string();
        let (mut operations, killed_at_second) = tokio::try_join!(mix.run(&run_name, duration), failure)?;

        let seconds = start.elapsed().as_secs_f64();
        let mut resources = Reading::take(&mut self.cluster, &mut self.bucket).await?.since(&before);
        let deleted_after = self.blobs_deleted(phase).await?;
        resources.blobs_deleted = deleted_after.zip(deleted_before).map(|(after, before)| after - before);

        // The latencies of the warm-up do not count, but its errors must not be lost.
        for (operation, stats) in warmup {
            for (kind, count) in stats.errors {
                *operations.entry(operation).or_default().errors.entry(kind).or_default() += count;
            }
        }
        Ok(PhaseResult { seconds, operations, resources: Some(resources), killed_at_second })
    }

    async fn blobs_deleted(&self, phase: Phase) -> Result<Option<u64>> {
        if phase == Phase::Gc { self.cluster.blobs_deleted().await.map(Some) } else { Ok(None) }
    }

    async fn measure_docker(&mut self) -> Result<PhaseResult> {
        let engine = Engine::start(&self.directory.join("docker")).await?;

        // The pull goes to another node, which has no cached copy.
        let push_port = self.cluster.nodes()[0].port;
        let pull_port = self.cluster.nodes()[1].port;
        let start = Instant::now();
        let operations = engine.push_and_pull(push_port, pull_port, self.options.seed).await?;
        Ok(PhaseResult { seconds: start.elapsed().as_secs_f64(), operations, ..PhaseResult::default() })
    }
}
