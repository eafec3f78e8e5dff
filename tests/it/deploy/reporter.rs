//! The reporter of running images on a real Kubernetes, with the examples of the manual. It continues in the cluster of
//! `workloads`, which saves the start of another one.

use super::kube::Kube;
use crate::auth_docs::Book;
use flotilla_tests::cluster::operator;

const IN_NODE: &str = "kubectl exec -i flotilla-0 --";
const RETENTION: &str = r#"retention: [{repositories: "pay/kept/*", tags: "*", pushed: 1s}]"#;

/// `push` gives the command that pushes the tag `v1` to a repository.
pub async fn images_stay_as_long_as_their_workloads(kube: &Kube, registry: &str, push: impl Fn(&str) -> String) {
    let book = Book::chapter(&["running.md"], "reporter");
    let is_removed = async |name: &str| {
        kube.until(&format!("{IN_NODE} flotillactl trash pay/kept/{name} | grep -w v1")).await;
    };
    // A digest that runs protects all its copies. So the images that no pod runs have other content.
    kube.sh("tar -cf $WORK/other.tar -C $WORK policy.yml").await;
    let runnable = format!("docker-archive:{}", kube.image.display());
    let push_other = |repository: &str| push(repository).replace(&runnable, "tarball:$WORK/other.tar");

    // Once a younger tag has gone, retention has judged the older ones.
    let both_outlast = async |unused: &str| {
        kube.sh(&push_other(&format!("pay/kept/{unused}"))).await;
        is_removed(unused).await;
        for name in ["live", "idle"] {
            kube.sh(&format!("{IN_NODE} flotillactl inspect pay/kept/{name}:v1")).await;
            let why = kube.sh(&format!("{IN_NODE} flotillactl why pay/kept/{name}:v1")).await;
            assert!(why.contains("runs in prod"), "{why}");
        }
    };
    // Another format gives it a digest of its own.
    kube.sh(&format!("{} --format oci", push("pay/kept/live"))).await;
    kube.sh(&push_other("pay/kept/idle")).await;
    kube.sh(&format!(
        "kubectl -n pay run live --image {registry}/pay/kept/live:v1 --command -- sleep 3600
        kubectl -n pay create deployment idle --image {registry}/pay/kept/idle:v1 --replicas 0
        kubectl -n pay create deployment typo --image NOT/AN/image --replicas 0
        kubectl -n pay wait pod/live --for condition=Ready --timeout 120s
        ln -s $PWD/deploy $WORK; cd $WORK
        {IN_NODE} {}
        {} --set reporter.interval=1s
        {} --dry-run=server",
        book.block("robot"),
        book.block("chart"),
        book.block("elsewhere"),
    ))
    .await;
    kube.until("kubectl logs deployment/flotilla-reporter | grep 'prod protects'").await;
    kube.sh(&format!("(cat $WORK/policy.yml; echo; echo '{RETENTION}') | {IN_NODE} flotillactl policy apply -")).await;
    both_outlast("unused").await;

    kube.sh("id=$(kubectl get pods -l app.kubernetes.io/name=flotilla-reporter -o jsonpath={..containerID})
        ctr tasks kill --signal SIGKILL ${id#containerd://}
        kubectl scale deployment/flotilla-reporter --replicas 0")
        .await;
    kube.until(&format!("{IN_NODE} flotillactl status --json | jq -e '.problems | any(.source == \"running\")'")).await;
    both_outlast("unused-later").await;

    kube.sh("kubectl -n pay delete pod/live deployment/idle --grace-period 1 --cascade=foreground").await;
    let programs = std::path::absolute(operator()).unwrap().with_file_name("");
    let report = book.block("kubectl").replace("registry.example.com", &format!("http://{registry}"));
    kube.sh(&format!("cd $WORK; PATH={}:$PATH; {report}", programs.display())).await;
    is_removed("live").await;
    is_removed("idle").await;
    book.close();
}
