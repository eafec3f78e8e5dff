//! The Helm chart on a real Kubernetes, whose DNS repeats old answers for 30 s. The tests that begin with `whole` take many minutes,
//! and run in the stage `deployments`.

use super::kube::{Kube, LIMIT};
use crate::runbooks::page;
use flotilla_tests::wait_for;
use std::fs;

const UPGRADE: &str = "helm upgrade flotilla deploy/helm/flotilla --reuse-values";
const ROLLOUT: &str = "kubectl rollout status statefulset/flotilla --timeout=400s";
const MANIFEST: &str =
    "-H accept:application/vnd.docker.distribution.manifest.v2+json http://$REGISTRY/v2/team/app/manifests";

/// The release `flotilla`, with the image `team/app:v1`.
struct Release {
    kube: Kube,
    /// Address of its Service.
    address: String,
}

impl Release {
    async fn install(has_bucket: bool) -> Self {
        let kube = Kube::start().await;
        let bucket = "--set 'envSecrets={keys}',config.storage.s3.bucket=images,config.storage.s3.regionendpoint=http://10.88.0.1:9000";
        kube.sh(&format!(
            "kubectl create secret generic keys --from-literal AWS_ACCESS_KEY_ID=testkey --from-literal AWS_SECRET_ACCESS_KEY=testsecret123
            helm install flotilla deploy/helm/flotilla --values $WORK/values.yml {}
            {ROLLOUT}",
            if has_bucket { bucket } else { "" }
        ))
        .await;
        let address = kube.sh("kubectl get service flotilla -o jsonpath={.spec.clusterIP}:5000").await;
        kube.until(&format!("curl -sf -m 5 http://{address}/v2/")).await;
        let image = kube.image.display();
        kube.sh(&format!("skopeo --insecure-policy copy --dest-tls-verify=false docker-archive:{image} docker://{address}/team/app:v1")).await;
        Self { kube, address }
    }

    /// Runs a pod from the pushed image.
    async fn runs_a_pod(&self) {
        let address = &self.address;
        let script = format!(
            "mkdir -p $WORK/kube/hosts/{address}
            echo '[host.\"http://{address}\"]' >$WORK/kube/hosts/{address}/hosts.toml
            kubectl run app --image {address}/team/app:v1 --image-pull-policy Always --restart Never -- --version
            kubectl wait pod/app --for jsonpath={{.status.phase}}=Succeeded --timeout 120s >&2
            kubectl logs app
            kubectl delete pod app"
        );
        assert!(self.kube.sh(&script).await.contains("registry flotilla v"));
    }

    /// Waits until the Service gives a degraded answer for the tag, and runs a pod from it.
    async fn serves_degraded_pulls(&self) {
        let address = &self.address;
        self.kube
            .until(&format!("REGISTRY={address}; curl -sfI -m 5 {MANIFEST}/v1 | grep -i '^flotilla-degraded-read'"))
            .await;
        self.runs_a_pod().await;
    }

    /// Waits until the status has no problem, and this number of members that all vote.
    async fn is_healthy(&self, members: usize) {
        self.kube.sh(ROLLOUT).await;
        // The disk of a test machine may be fuller than that of a healthy node.
        let check = format!(
            "(.problem // \"\" | test(\"^$|of its disk free\")) and (.members | length == {members} and all(.voter)) and .voters_wanted == {members}"
        );
        self.kube.until(&format!("kubectl exec flotilla-0 -- flotillactl status --json | jq -e '{check}'")).await;
    }

    /// Evicts a pod as soon as the budget allows it, as `kubectl drain` does. Returns when its successor exists.
    async fn evict(&self, number: usize) {
        let uid = format!("kubectl get pod flotilla-{number} -o jsonpath={{.metadata.uid}}");
        let old = self.kube.until(&uid).await;
        let eviction = format!(
            r#"{{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {{"name": "flotilla-{number}"}}}}"#
        );
        let url = format!("/api/v1/namespaces/default/pods/flotilla-{number}/eviction");
        self.kube.until(&format!("echo '{eviction}' | kubectl create --raw {url} -f -")).await;
        self.kube.until(&format!("new=$({uid}); [ $new != {old} ]")).await;
    }

    /// Does `work` while clients read, or also write, each time on a new connection. No request may fail.
    async fn under_load(&self, writes: bool, work: impl Future<Output = ()>) {
        let put = format!(
            "-X PUT -H content-type:application/vnd.docker.distribution.manifest.v2+json --data-binary @m {MANIFEST}/v2"
        );
        let script = format!(
            "cd $WORK; REGISTRY={}; rm -f end; : >codes
            ask() {{ curl -sS -m 10 -w '%{{http_code}}\\n' \"$@\" >>codes 2>&1 || true; }}
            ask -o m {MANIFEST}/v1
            until [ -e end ]; do ask -o /dev/null {MANIFEST}/v1; if {writes}; then ask -o /dev/null {put}; fi; sleep 0.2; done",
            self.address
        );
        let (mut load, file) = (self.kube.spawn("load", &script), self.kube.dir.path().join("codes"));
        let codes = || fs::read_to_string(&file).unwrap_or_default();
        wait_for("the load", LIMIT, || async { (!codes().is_empty()).then_some(()) }).await;
        work.await;
        fs::write(self.kube.dir.path().join("end"), "").unwrap();
        assert!(load.wait(LIMIT).await.unwrap().success());
        let codes = codes();
        let failed: Vec<_> = codes.lines().filter(|code| !["200", "201"].contains(code)).collect();
        assert!(failed.is_empty() && codes.lines().count() > 10, "of {} requests: {failed:?}", codes.lines().count());
        fs::remove_file(file).unwrap();
    }

    /// Runs the commands of a runbook.
    async fn follow(&self, runbook: &str) {
        for step in page::steps(runbook) {
            if step.is_question() {
                wait_for(&step.command, LIMIT, || async {
                    step.missing(&self.kube.until(&step.command).await).is_none().then_some(())
                })
                .await;
            } else {
                let printed = self.kube.sh(&step.command).await;
                assert_eq!(step.missing(&printed), None, "{}\n{printed}", step.command);
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn a_pod_runs_from_a_pushed_image_and_an_eviction_fails_no_request() {
    let release = Release::install(true).await;
    let work = async {
        // A typo reaches no pod, not even one that starts afterwards.
        release.kube.attempt(&format!("{UPGRADE} --set config.cluster.deadaftr=1m")).await.unwrap_err();
        assert!(release.kube.sh("kubectl logs job/flotilla-check").await.contains("cluster.deadaftr"));
        release.evict(1).await;
        release.runs_a_pod().await;
        release.is_healthy(3).await;
    };
    release.under_load(false, work).await;
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_upgrades_and_evictions_fail_no_request() {
    let release = Release::install(true).await;
    let secret = "kubectl get secret flotilla-cluster -o jsonpath={.data}";
    let certificates = release.kube.sh(secret).await;
    for writes in [false, true] {
        let work = async {
            release.kube.sh(&format!("{UPGRADE} --set config.log.fields.writes={writes}; {ROLLOUT}")).await;
            for number in 0..3 {
                release.evict(number).await;
            }
            release.is_healthy(3).await;
        };
        release.under_load(writes, work).await;
    }
    assert_eq!(release.kube.sh(secret).await, certificates);
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_changes_of_the_replicas_need_no_command() {
    let release = Release::install(true).await;
    let work = async {
        for replicas in [5, 3, 5] {
            release.kube.sh(&format!("{UPGRADE} --set replicas={replicas}")).await;
            release.is_healthy(replicas).await;
        }
    };
    release.under_load(true, work).await;
    let refused = release.kube.attempt(&format!("{UPGRADE} --set replicas=1")).await.unwrap_err().to_string();
    assert!(refused.contains("no majority"), "{refused}");
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_runbooks_for_a_lost_volume_and_a_lost_majority_work() {
    let release = Release::install(true).await;
    release.under_load(true, release.follow("kubernetes")).await;
    release.is_healthy(3).await;
    release
        .kube
        .sh("kubectl delete pvc data-flotilla-{1,2} --wait=false; kubectl delete pod flotilla-{1,2} --grace-period=1")
        .await;
    release.kube.until("kubectl exec flotilla-1 -- flotillactl status | grep '^problem: no majority'").await;
    release.serves_degraded_pulls().await;
    release.follow("kubernetes-quorum").await;
    release.is_healthy(3).await;
    release.runs_a_pod().await;
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_lone_pod_serves_pulls_also_after_a_restart() {
    let release = Release::install(true).await;
    release.is_healthy(3).await;
    release.kube.sh("kubectl scale statefulset/flotilla --replicas=1").await;
    release.kube.sh("kubectl wait pod/flotilla-{1,2} --for=delete --timeout=120s").await;
    release.serves_degraded_pulls().await;
    release.kube.sh("kubectl delete pod flotilla-0").await;
    release.serves_degraded_pulls().await;
    release.kube.sh("kubectl scale statefulset/flotilla --replicas=3").await;
    release.is_healthy(3).await;
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_single_node_keeps_its_images_on_its_volume() {
    let release = Release::install(false).await;
    release.evict(0).await;
    release.is_healthy(1).await;
    release.runs_a_pod().await;
}
