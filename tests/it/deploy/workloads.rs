//! Service accounts of a real Kubernetes log in, with the examples of the manual.

use super::{kube::Kube, reporter};
use crate::auth_docs::Book;
use flotilla_tests::{cluster::operator, identity::AUDIENCE};
use serde_json::json;
use std::fs;

#[tokio::test]
#[ignore = "needs root, busybox, containerd, curl, htpasswd, iptables, kubernetes, minio, nc, skopeo"]
async fn a_kubelet_pulls_without_a_pull_secret_and_running_images_are_kept() {
    let (book, plugins) = (Book::chapter(&["auth.md", "workloads.md"], "kubernetes"), tempfile::tempdir().unwrap());
    let (registry, settings) = ("10.96.0.50:5000", plugins.path().join("providers.yml"));
    fs::write(&settings, book.block("provider").replace(&format!("[{AUDIENCE}]"), &format!("['{registry}']"))).unwrap();
    std::os::unix::fs::symlink(std::path::absolute(operator()).unwrap(), plugins.path().join("flotillactl")).unwrap();
    let flags = format!(
        "--image-credential-provider-config={} --image-credential-provider-bin-dir={}",
        settings.display(),
        plugins.path().display()
    );
    let kube = Kube::start_with(&flags).await;
    let mut config = book.yaml("source");
    config["auth"]["workloads"][0]["issuer"] = json!("https://kubernetes.default.svc");
    for (name, text) in [("config", json!({ "config": config }).to_string()), ("roles", book.block("roles").to_owned())]
    {
        fs::write(kube.dir.path().join(format!("{name}.yml")), text).unwrap();
    }
    let policy = format!(
        "{}\n  - {{repositories: ['**'], users: ['k8s:default/builder'], rights: [push]}}",
        book.block("policy")
    );
    fs::write(kube.dir.path().join("policy.yml"), policy).unwrap();
    kube.sh(&format!(
        "helm install flotilla deploy/helm/flotilla --values $WORK/values.yml --values $WORK/config.yml
        kubectl apply -f $WORK/roles.yml
        kubectl expose service flotilla --name fixed --cluster-ip 10.96.0.50 --port 5000
        kubectl create serviceaccount builder; kubectl create namespace pay
        kubectl rollout status statefulset/flotilla --timeout=400s
        kubectl exec -i flotilla-0 -- flotillactl policy apply - <$WORK/policy.yml
        mkdir -p $WORK/kube/hosts/{registry}
        echo '[host.\"http://{registry}\"]' >$WORK/kube/hosts/{registry}/hosts.toml"
    ))
    .await;
    kube.until(&format!(
        "curl -s -m 5 http://{registry}/v2/ | grep UNAUTHORIZED; kubectl -n pay get serviceaccount default"
    ))
    .await;
    let push = |audience: &str, repository: &str| {
        format!(
            "skopeo --insecure-policy copy --dest-tls-verify=false --dest-creds any:$(kubectl create token builder --audience {audience}) \
             docker-archive:{} docker://{registry}/{repository}:v1",
            kube.image.display()
        )
    };
    let refused = kube.attempt(&push("other.example.com", "pay/app")).await.unwrap_err().to_string();
    assert!(refused.contains("invalid username"), "{refused}");
    for repository in ["pay/app", "web/app"] {
        kube.sh(&push(AUDIENCE, repository)).await;
    }

    let run =
        |team: &str| format!("kubectl -n pay run {team} --image {registry}/{team}/app:v1 --restart Never -- --version");
    let wait = "kubectl -n pay wait pod/pay --for jsonpath={.status.phase}=Succeeded --timeout 120s >&2";
    assert!(kube.sh(&format!("{}; {wait}; kubectl -n pay logs pay", run("pay"))).await.contains("registry flotilla v"));
    kube.sh(&run("web")).await;
    let said = kube.until("kubectl -n pay get pod web -o jsonpath='{..waiting.message}' | grep -i 'failed to'").await;
    assert!(said.contains("k8s:pay/default may not pull from web/app"), "{said}");
    assert!(kube.sh("kubectl logs flotilla-0").await.contains("k8s:pay/default"));
    book.close();

    reporter::images_stay_as_long_as_their_workloads(&kube, registry, |repository| push(AUDIENCE, repository)).await;
}
