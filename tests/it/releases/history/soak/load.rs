//! The load of one round, and its ledger.

use super::*;
use flotilla_tests::{
    http::{Client, digest_of},
    process::Process,
    programs,
};

/// Errors that mean lost or damaged data. Not even a crash excuses them.
const DATA_ERRORS: [&str; 4] = ["bytes_differ", "digest_mismatch", "missing", "status_404"];
const REPOSITORIES: usize = 10;

/// An acknowledged push.
#[derive(Clone, Debug)]
pub(super) struct Image {
    pub(super) repository: String,
    pub(super) tag: String,
    pub(super) digest: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tolerance {
    None,
    /// The requests that a killed node was serving may fail.
    Interruptions,
}

/// One `flotilla-load mix` for each load balancer.
pub(super) struct Mixes {
    processes: Vec<Process>,
    dir: tempfile::TempDir,
}

impl Mixes {
    /// Returns once each mix has pushed its initial images.
    pub(super) async fn start(balancers: &[Haproxy], secret: &str, length: Duration) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut processes = Vec::new();
        for (number, balancer) in balancers.iter().enumerate() {
            let arguments = format!(
                "mix --url http://{} --repository soak/{number} --repositories {REPOSITORIES} --seconds {} --rate 40 \
                 --size-divisor 20 --user {LOAD_ROBOT} --ledger ledger --out {number}",
                balancer.listen,
                length.as_secs(),
            );
            let mut command = Command::new(programs::built("flotilla-load"));
            command.args(arguments.split(' ')).env("FLOTILLA_LOAD_PASSWORD", secret).current_dir(dir.path());
            processes.push(Process::start("mix", &mut command, &dir.path().join(format!("{number}.log"))).unwrap());
        }

        let mixes = Self { processes, dir };
        wait_for("the initial images", LIMIT, || async {
            let ledger = fs::read_to_string(mixes.dir.path().join("ledger")).ok()?;
            let has_started = |number| ledger.matches(&format!("soak/{number}/")).count() >= REPOSITORIES;
            (0..balancers.len()).all(has_started).then_some(())
        })
        .await;
        mixes
    }

    /// Waits for the end, checks the errors, and returns the acknowledged pushes.
    pub(super) async fn finish(mut self, tolerance: Tolerance) -> Vec<Image> {
        assert!(self.processes.iter_mut().all(Process::is_running), "the event has outlasted the load");

        for (number, process) in self.processes.iter_mut().enumerate() {
            process.wait(ROUND + LIMIT).await.unwrap();
            let report = fs::read(self.dir.path().join(format!("{number}.json")));
            let report: Value =
                serde_json::from_slice(&report.unwrap_or_else(|_| panic!("{}", process.log_tail()))).unwrap();

            for (operation, stats) in report["registries"][0]["phases"]["steady"]["operations"].as_object().unwrap() {
                for (kind, count) in stats["errors"].as_object().unwrap() {
                    println!("mix {number}: {count} of {} {operation} failed with {kind}", stats["count"]);
                    let is_excused = tolerance == Tolerance::Interruptions && !DATA_ERRORS.contains(&kind.as_str());
                    assert!(is_excused, "{}", process.log_tail());
                }
            }
        }

        let ledger = fs::read_to_string(self.dir.path().join("ledger")).unwrap();
        let image = |line: &str| {
            let [repository, tag, digest] = Vec::from_iter(line.split(' '))[..] else { panic!("{line}") };
            Image { repository: repository.to_owned(), tag: tag.to_owned(), digest: digest.to_owned() }
        };
        ledger.lines().map(image).collect()
    }
}

/// Pulls each image by its tag, and checks every byte.
pub(super) async fn assert_all_pull(client: &Client, images: &[Image]) {
    for image in images {
        let Image { repository, tag, digest } = image;
        let pull = async |path: String| {
            let answer = client.get(&format!("/v2/{repository}/{path}")).await;
            answer.unwrap_or_else(|error| panic!("{image:?} is lost: {error:#}")).body
        };

        let manifest = pull(format!("manifests/{tag}")).await;
        assert_eq!(digest_of(&manifest), *digest, "{image:?}");

        let manifest: Value = serde_json::from_slice(&manifest).unwrap();
        for blob in manifest["layers"].as_array().unwrap().iter().chain([&manifest["config"]]) {
            let digest = blob["digest"].as_str().unwrap();
            assert_eq!(digest_of(&pull(format!("blobs/{digest}")).await), digest, "{image:?}");
        }
    }
}
