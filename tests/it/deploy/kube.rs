//! A real Kubernetes with one machine (`tests/lib/kube-up.sh`), with our image and a MinIO.

use super::{DEPLOY, VERSION, package};
use anyhow::Result;
use flotilla_tests::{
    process::{Process, run},
    tool, wait_for,
};
use std::{fs, path::PathBuf, process::Command, time::Duration};
use tempfile::TempDir;

pub const LIMIT: Duration = Duration::from_secs(420);
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/lib/kube-up.sh");

pub struct Kube {
    pub dir: TempDir,
    pub image: PathBuf,
    store: Option<Process>,
}

impl Kube {
    pub async fn start() -> Self {
        Self::start_with("").await
    }

    /// With further flags of the kubelet.
    pub async fn start_with(flags: &str) -> Self {
        let minio = tool("minio").display().to_string();
        let dir = TempDir::new().unwrap();
        let mut kube = Self { image: package(dir.path(), "image").await, dir, store: None };
        run(kube.script("up").env("KUBELET_FLAGS", flags), LIMIT).await.expect("Kubernetes starts");
        run(kube.script("load").arg(&kube.image), LIMIT).await.unwrap();
        kube.store = Some(kube.spawn(
            "store",
            &format!(
                "cd $WORK; mkdir -p buckets/images; export HOME=$WORK MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off MINIO_CI_CD=on
                MINIO_ROOT_USER=testkey MINIO_ROOT_PASSWORD=testsecret123 exec {minio} server --address 10.88.0.1:9000 buckets"
            ),
        ));
        let values = format!(
            "image: {{repository: flotilla, tag: {VERSION}}}\nenv: {{AWS_EC2_METADATA_DISABLED: true}}\nresources: {{requests: {{cpu: 10m}}}}\nallowAnonymous: true"
        );
        fs::write(kube.dir.path().join("values.yml"), values).unwrap();
        kube
    }

    fn script(&self, action: &str) -> Command {
        let path = format!("{}:{}", std::env::var("PATH").unwrap(), tool("kubernetes").display());
        let mut command = Command::new("bash");
        command.args([SCRIPT, action]).arg(self.dir.path().join("kube")).current_dir(format!("{DEPLOY}/.."));
        command.env("PATH", path).env("WORK", self.dir.path()).env("HOME", self.dir.path());
        command
    }

    /// Runs commands in the network of the cluster, at the root of the repository. `$WORK` is the folder of the test.
    pub async fn attempt(&self, script: &str) -> Result<String> {
        run(self.script("run").args(["bash", "-euc", script]), LIMIT).await
    }

    pub async fn sh(&self, script: &str) -> String {
        match self.attempt(script).await {
            Ok(printed) => printed,
            Err(error) => {
                let state =
                    "kubectl get pods -o wide; kubectl logs --prefix --tail 25 -l app.kubernetes.io/name=flotilla";
                panic!("{error:#}\n{}", self.attempt(state).await.unwrap_or_default())
            }
        }
    }

    /// Repeats commands until they succeed.
    pub async fn until(&self, script: &str) -> String {
        wait_for(script, LIMIT, || async {
            let result = self.attempt(script).await;
            if result.is_err() {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            result.ok()
        })
        .await
    }

    /// Starts commands that run until they end, or the cluster does.
    pub fn spawn(&self, name: &str, script: &str) -> Process {
        let log = self.dir.path().join(format!("{name}.log"));
        Process::start(name, self.script("run").args(["bash", "-euc", script]), &log).unwrap()
    }
}

impl Drop for Kube {
    fn drop(&mut self) {
        // Ends all its processes. After a failure, the folder is removed as far as possible.
        let _ = self.script("down").output();
    }
}
