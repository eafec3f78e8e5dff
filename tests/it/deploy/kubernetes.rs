//! The Helm chart on a real Kubernetes, whose DNS repeats old answers for 30 s. The tests that begin with `whole` take many minutes,
//! and run in the stage `deployments`.

use super::kube::{Kube, LIMIT};
use crate::runbooks::page;
use flotilla_tests::{old_tree::OldTree, wait_for};
use std::fs;

const UPGRADE: &str = "helm upgrade flotilla deploy/helm/flotilla --reuse-values";
const ROLLOUT: &str = "kubectl rollout status statefulset/flotilla --timeout=400s";
const S3: &str = r#"{"bucket": "images", "regionendpoint": "http://10.88.0.1:9000"}"#;
/// Replaces all pods at once.
const RESTART: &str = "kubectl delete pod --selector app.kubernetes.io/name=flotilla --grace-period=5";
const KEYS: &str = "kubectl create secret generic keys --from-literal AWS_ACCESS_KEY_ID=testkey --from-literal AWS_SECRET_ACCESS_KEY=testsecret123";
const BUCKET: &str =
    "--set 'envSecrets={keys}',config.storage.s3.bucket=images,config.storage.s3.regionendpoint=http://10.88.0.1:9000";
const CERTIFICATES: &str = "kubectl get secret flotilla-cluster -o jsonpath={.data}";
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
        Self::install_chart(Kube::start().await, "deploy/helm/flotilla", has_bucket).await
    }

    async fn install_chart(kube: Kube, chart: &str, has_bucket: bool) -> Self {
        let bucket = if has_bucket { BUCKET } else { "" };
        kube.sh(&format!("{KEYS}; helm install flotilla {chart} --values $WORK/values.yml {bucket}; {ROLLOUT}")).await;
        let release = Self::find(kube).await;
        release.kube.until(&format!("curl -sf -m 5 http://{}/v2/", release.address)).await;
        release.push().await;
        release
    }

    async fn find(kube: Kube) -> Self {
        let address = kube.sh("kubectl get service flotilla -o jsonpath={.spec.clusterIP}:5000").await;
        Self { kube, address }
    }

    async fn push(&self) {
        let image = self.kube.image.display();
        let address = &self.address;
        self.kube.sh(&format!("skopeo --insecure-policy copy --dest-tls-verify=false docker-archive:{image} docker://{address}/team/app:v1")).await;
    }

    /// Waits until the policy in force has this text.
    async fn has_policy(&self, text: &str) {
        self.kube.until(&format!("kubectl exec flotilla-0 -- flotillactl policy get | grep -F '{text}'")).await;
    }

    /// Runs a pod from the pushed image.
    async fn runs_a_pod(&self) {
        self.runs_a_pod_from(&self.address, &format!("[host.\"http://{}\"]", self.address)).await;
    }

    /// The same with this address in the name of the image, and this `hosts.toml` for it.
    async fn runs_a_pod_from(&self, address: &str, hosts: &str) {
        let script = format!(
            "mkdir -p $WORK/kube/hosts/{address}
            echo '{hosts}' >$WORK/kube/hosts/{address}/hosts.toml"
        );
        self.kube.sh(&script).await;
        self.runs_a_pod_as_configured(address).await;
    }

    /// The same with containerd's present settings.
    async fn runs_a_pod_as_configured(&self, address: &str) {
        let script = format!(
            "kubectl run app --image {address}/team/app:v1 --image-pull-policy Always --restart Never -- --version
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

    /// Fails unless an upgrade with these arguments is refused, and helm or the check names the `reason`.
    async fn refuses(&self, arguments: &str, reason: &str) {
        let refusal = format!("{:#}", self.kube.attempt(&format!("{UPGRADE} {arguments}")).await.unwrap_err());
        let log = self.kube.attempt("kubectl logs job/flotilla-check").await.unwrap_or_default();
        assert!(refusal.contains(reason) || log.contains(reason), "{arguments}: {refusal}\n{log}");
    }

    /// The status of a request to the Service.
    async fn status_of(&self, arguments: &str) -> String {
        let address = &self.address;
        self.kube.until(&format!("REGISTRY={address}; curl -s -m 5 -o /dev/null -w '%{{http_code}}' {arguments}")).await
    }

    /// Runs the commands of a runbook.
    async fn follow(&self, runbook: &str) {
        self.follow_with("", runbook).await;
    }

    /// The same, after the commands `before` have set variables.
    async fn follow_with(&self, before: &str, runbook: &str) {
        for step in page::steps(runbook) {
            if step.is_question() {
                wait_for(&step.command, LIMIT, || async {
                    step.missing(&self.kube.until(&step.command).await).is_none().then_some(())
                })
                .await;
            } else {
                let printed = self.kube.sh(&format!("{before}\n{}", step.command)).await;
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

    // Stateless nodes take the place of the members behind the Service, and find each other.
    release.kube.sh(&format!("{UPGRADE} --set stateless.kind=Deployment,stateless.resources.requests.cpu=10m")).await;
    let pod =
        "kubectl get pod --selector app.kubernetes.io/name=flotilla-stateless -o jsonpath={.items[0].status.podIP}";
    let knows_peer = r#"grep -Fx 'flotilla_stateless_servers{kind="peer",state="ready"} 1'"#;
    release.kube.until(&format!("curl -sf -m 5 http://$({pod}):5001/metrics | {knows_peer}")).await;
    release.kube.until(&format!("curl -sf -m 5 http://{}/v2/", release.address)).await;
    release.runs_a_pod().await;

    // The DaemonSet of a zone makes itself the mirror. The cluster has no route out, so only the mirror can answer for this name.
    let script = format!(
        "kubectl label node --all topology.kubernetes.io/zone=a
        mkdir -p $WORK/kube/hosts/own.example.com && echo '# mine' >$WORK/kube/hosts/own.example.com/hosts.toml
        {UPGRADE} --set stateless.kind=DaemonSet --set 'stateless.zones={{a,b}}' --set stateless.containerd.configPath=$WORK/kube/hosts \
            --set 'stateless.containerd.registries={{registry.example.com,own.example.com}}' \
            --set stateless.priorityClassName=system-node-critical"
    );
    release.kube.sh(&script).await;
    release.kube.until("curl -sf -m 5 http://127.0.0.1:5050/readyz").await;
    release.runs_a_pod_as_configured("registry.example.com").await;
    assert_eq!(release.kube.sh("cat $WORK/kube/hosts/own.example.com/hosts.toml").await.trim(), "# mine");

    // A private image needs the pull secret, also from a node that has its layers.
    let script = r#"echo 'rules: []' | kubectl exec -i flotilla-0 -- sh -c 'cat >/tmp/p; flotillactl policy apply /tmp/p'
        secret=$(kubectl exec flotilla-0 -- flotillactl robot create kubelet --allow 'team/**:pull' --json | jq -r .secret)
        kubectl create secret docker-registry pull --docker-server registry.example.com --docker-username kubelet --docker-password $secret"#;
    release.kube.sh(script).await;
    release.kube.sh("kubectl run stranger --image registry.example.com/team/app:v1 --image-pull-policy Always").await;
    release.kube.until("kubectl get events --field-selector involvedObject.name=stranger | grep -i 'authoriz'").await;
    release.kube.sh("kubectl delete pod stranger --now").await;
    release.kube.sh(r#"kubectl patch serviceaccount default -p '{"imagePullSecrets": [{"name": "pull"}]}'"#).await;
    release.runs_a_pod_as_configured("registry.example.com").await;

    // Without the node, containerd asks the registry itself. Here that has no DNS name, so the file has to say where it is.
    let script = format!(
        r#"sed -i '1a server = "http://{}"' $WORK/kube/hosts/registry.example.com/hosts.toml
        kubectl delete daemonset --all --cascade=foreground
        ! curl -s -m 5 http://127.0.0.1:5050/readyz"#,
        release.address
    );
    release.kube.sh(&script).await;
    release.runs_a_pod_as_configured("registry.example.com").await;
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_upgrades_and_evictions_fail_no_request() {
    let release = Release::install(true).await;
    let certificates = release.kube.sh(CERTIFICATES).await;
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
    assert_eq!(release.kube.sh(CERTIFICATES).await, certificates);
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
    assert!(refused.contains("no quorum"), "{refused}");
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
    release.kube.until("kubectl exec flotilla-1 -- flotillactl status | grep '^problem: no quorum'").await;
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

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_upgrades_that_cannot_work_leave_a_working_registry() {
    let release = Release::install(true).await;
    release.is_healthy(3).await;
    let other_root = "--set config.storage.s3.rootdirectory=/registry";
    let work = async {
        release.refuses(other_root, "is not the store of the running cluster").await;
        release.refuses("--set config.storage.s3.bucket=missing", "cannot read s3 bucket missing").await;
        release.refuses(&format!("{other_root},volume.size=20Gi"), "--cascade=orphan").await;
        release.refuses("--set fullnameOverride=images", "set fullnameOverride=flotilla").await;
        release.refuses("--set nameOverride=images", "set nameOverride=flotilla").await;
        release.refuses("--set volume.subPath=metadata", "would not find their metadata").await;
    };
    release.under_load(true, work).await;
    release.kube.sh(RESTART).await;
    release.is_healthy(3).await;

    // Without the check, the first pod gets the wrong store. The others keep their file, also when their programs start again.
    release.kube.sh(&format!("{UPGRADE} {other_root},checkStore=false,volume.size=10240Mi")).await;
    release.kube.until("kubectl logs flotilla-2 | grep 'has no marker'").await;
    assert_eq!(release.kube.sh("kubectl get secrets -o name | grep -c flotilla-config-").await.trim(), "2");
    release.kube.sh("for pod in flotilla-{0,1}; do kubectl exec $pod -- sh -c 'kill 1' || true; done").await;
    let is_back = ".items | all(.status.containerStatuses[0] | .restartCount > 0 and .ready)";
    release.kube.until(&format!("kubectl get pod flotilla-{{0,1}} -o json | jq -e '{is_back}'")).await;
    release.kube.until("kubectl exec flotilla-0 -- flotillactl verify").await;
    release.runs_a_pod().await;
    release.kube.sh("helm rollback flotilla 1").await;
    release.is_healthy(3).await;

    // The steps that the refusal of a larger volume names.
    release
        .kube
        .sh(&format!("kubectl delete statefulset flotilla --cascade=orphan; {UPGRADE} --set volume.size=20Gi"))
        .await;
    release.is_healthy(3).await;
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_trial_moves_to_three_pods_on_a_bucket_and_is_never_open() {
    let release = Release::install(false).await;
    let policy = "rules: [{repositories: [team/**], users: [$all], rights: [pull]}]";
    release
        .kube
        .sh(&format!(
            "echo '{policy}' | kubectl exec -i flotilla-0 -- sh -c 'cat >/tmp/p; flotillactl policy apply /tmp/p'"
        ))
        .await;
    let bucket = format!("--set 'envSecrets={{keys}}' --set-json 'config.storage.s3={S3}'");
    release.refuses(&bucket, "kubernetes-bucket.md").await;
    release.refuses(&format!("{bucket} --set volume.subPath=metadata"), "with replicas=1 first").await;
    release
        .refuses(
            &format!("{bucket} --set volume.subPath=metadata,replicas=1"),
            "is not the store of the running cluster",
        )
        .await;

    let upload = "-X POST http://$REGISTRY/v2/team/app/blobs/uploads/";
    let address = &release.address;
    let ask = format!("curl -s -m 2 -o /dev/null -w '%{{http_code}}\\n' {upload}");
    let _stranger =
        release.kube.spawn("stranger", &format!("REGISTRY={address}; while sleep 0.2; do {ask} || true; done"));
    release.follow_with(&format!("S3='{S3}'"), "kubernetes-bucket").await;
    release.is_healthy(3).await;
    release.kube.sh(RESTART).await;
    release.is_healthy(3).await;
    release.runs_a_pod().await;
    release.kube.sh("kubectl exec flotilla-2 -- flotillactl verify --hash").await;
    assert_eq!(release.status_of(upload).await, "401");
    let codes = fs::read_to_string(release.kube.dir.path().join("stranger.log")).unwrap();
    assert!(codes.contains("401") && !codes.contains("202"), "{codes}");
    release
        .refuses(
            "--set config.storage.s3=null,replicas=1 --reset-then-reuse-values --reuse-values=false",
            "the images are in a bucket",
        )
        .await;
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_release_of_the_last_chart_is_upgraded_drilled_and_restored() {
    let kube = Kube::start().await;
    kube.sh("git archive 3461b62 deploy | tar -x -C $WORK; sed -i /allowAnonymous/d $WORK/values.yml").await;
    let release = Release::install_chart(kube, "$WORK/deploy/helm/flotilla", true).await;
    let kube = &release.kube;
    let certificates = kube.sh(CERTIFICATES).await;
    let work = async {
        kube.sh(&format!("{UPGRADE} --set drill.schedule=@yearly,allowAnonymous=true")).await;
        release.is_healthy(3).await;
    };
    release.under_load(true, work).await;
    assert_eq!(kube.sh(CERTIFICATES).await, certificates);
    kube.sh("kubectl create job drill --from cronjob/flotilla-drill; kubectl wait job/drill --for=condition=Complete --timeout=120s").await;

    let index = kube.sh("kubectl exec flotilla-0 -- flotillactl backup status --json | jq '.spans[0].to.index'").await;
    kube.sh("kubectl exec flotilla-0 -- flotillactl repository delete team/app --purge --yes").await;
    assert_eq!(release.status_of(&format!("{MANIFEST}/v1")).await, "404");
    release.follow_with(&format!("MOMENT={}", index.trim()), "kubernetes-restore").await;
    release.is_healthy(3).await;
    release.runs_a_pod().await;
}

/// A command that writes `$WORK/policy.yml`, which gives everybody these rights in `team/**`.
fn write_policy(rights: &str) -> String {
    format!("echo 'rules: [{{repositories: [team/**], users: [$all], rights: [{rights}]}}]' >$WORK/policy.yml")
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_rendered_objects_can_be_applied_again_and_are_never_open() {
    let kube = Kube::start_with("--node-labels=topology.kubernetes.io/zone=east").await;
    let apply = |rights: &str, arguments: &str| {
        let values = format!("--values $WORK/values.yml {BUCKET} --set-file policy=$WORK/policy.yml {arguments}");
        format!("{}; helm template flotilla deploy/helm/flotilla {values} | kubectl apply -f -", write_policy(rights))
    };
    kube.sh(&format!("{KEYS}; {}", apply("push", ""))).await;
    let release = Release::find(kube).await;
    let kube = &release.kube;
    let ask = format!(
        "curl -s -m 2 -o /dev/null -w '%{{http_code}}\\n' -X POST http://{}/v2/other/blobs/uploads/",
        release.address
    );
    let _stranger = kube.spawn("stranger", &format!("while sleep 0.2; do {ask} || true; done"));
    release.is_healthy(3).await;
    release.has_policy("[push]").await;
    release.push().await;
    kube.until("kubectl exec flotilla-0 -- flotillactl status | grep 'zone east has 3 of 3 voters'").await;

    let certificates = kube.sh(CERTIFICATES).await;
    let work = async {
        // The last policy is the first one again. Other resources restart the pods, and need other Jobs.
        for (rights, arguments) in [("pull", ""), ("push", ""), ("push", "--set resources.requests.cpu=11m")] {
            kube.sh(&apply(rights, arguments)).await;
            release.has_policy(&format!("[{rights}]")).await;
        }
        release.is_healthy(3).await;
    };
    release.under_load(false, work).await;
    kube.sh("kubectl wait job --all --for=condition=Complete --timeout=120s").await;
    assert_eq!(kube.sh(CERTIFICATES).await, certificates);

    // Several policies arrive while no pod is ready, and only the last one may count.
    kube.sh("kubectl scale statefulset/flotilla --replicas=0; kubectl wait pod/flotilla-{0,1,2} --for=delete --timeout=120s").await;
    for rights in ["delete", "pull"] {
        kube.sh(&apply(rights, "--show-only templates/policy.yaml")).await;
    }
    kube.until("kubectl get jobs -o json | jq -e '[.items[] | select(.status.succeeded != 1)] | length == 2'").await;
    kube.sh("kubectl scale statefulset/flotilla --replicas=3; kubectl wait job --all --for=condition=Complete --timeout=300s").await;
    release.has_policy("[pull]").await;
    kube.sh("kubectl logs --tail=-1 -l app.kubernetes.io/name=flotilla-policy | grep 'another policy has replaced this one'").await;
    let codes = fs::read_to_string(kube.dir.path().join("stranger.log")).unwrap();
    assert!(codes.contains("401") && !codes.contains("202"), "{codes}");
}

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn whole_single_pod_adopts_a_claim_and_gets_its_policy_from_a_value() {
    let kube = Kube::start().await;
    let tree = OldTree(kube.dir.path().join("tree"));
    tree.image("team/old", "v1", "old");
    kube.sh(r#"chown -R 1000680000:0 $WORK/tree
        kubectl create -f - <<END
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: old},
  spec: {storageClassName: old, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: $WORK/tree}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: registry},
  spec: {storageClassName: old, resources: {requests: {storage: 1Gi}}, accessModes: [ReadWriteOnce]}}
END"#)
        .await;
    // A user that the image does not know, as OpenShift chooses one.
    let values = "--set blobs.existingClaim=registry,config.adopt.enabled=true \
        --set podSecurityContext.runAsUser=1000680000,podSecurityContext.runAsGroup=0,podSecurityContext.fsGroup=1000680000";
    kube.sh(&format!("helm install flotilla deploy/helm/flotilla --values $WORK/values.yml {values}; {ROLLOUT}")).await;
    let release = Release::find(kube).await;
    let kube = &release.kube;
    let tags = "http://$REGISTRY/v2/team/old/tags/list";
    assert_eq!(release.status_of(tags).await, "200");

    let with_policy = format!("{UPGRADE} --set-file policy=$WORK/policy.yml --wait");
    kube.sh(&format!("{}; {with_policy}", write_policy("pull"))).await;
    let upload = "-X POST http://$REGISTRY/v2/team/old/blobs/uploads/";
    assert_eq!([release.status_of(tags).await, release.status_of(upload).await], ["200", "401"]);

    let pod = "kubectl get statefulset flotilla -o jsonpath={.spec.template}";
    let before = kube.sh(pod).await;
    kube.attempt(&format!("{}; {with_policy} --set config.log.level=warn", write_policy("psuh"))).await.unwrap_err();
    assert!(kube.sh("kubectl logs job/flotilla-pre-policy").await.contains("psuh"));
    assert_eq!(kube.sh(pod).await, before);

    // The upgrade that ends a recovery fails, so helm remembers the values of the recovery.
    kube.sh(&format!(
        "{UPGRADE} --set recover.pod=flotilla-0; kubectl wait pod/flotilla-0 --for=delete --timeout=120s"
    ))
    .await;
    kube.attempt(&format!("{with_policy} --set recover.pod=")).await.unwrap_err();
    release.refuses("", "repeat its recovery").await;
    kube.sh(&format!("{}; {with_policy} --set recover.pod=", write_policy("pull"))).await;

    // Without the value, the last policy stays in force.
    kube.sh(&format!("{UPGRADE} --set policy= --wait")).await;
    assert_eq!([release.status_of(tags).await, release.status_of(upload).await], ["200", "401"]);
}
