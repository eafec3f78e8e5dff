//! The objects that the Helm chart renders.

use super::{DEPLOY, VERSION};
use anyhow::Result;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use flotilla_tests::{
    process::run,
    programs::{operator, server},
    tool,
};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::{fs, path::Path, process::Command, time::Duration};

const LIMIT: Duration = Duration::from_secs(60);
const BUCKET: &str = "config: {storage: {s3: {bucket: images, region: eu-central-1}}}";

/// The objects for these values.
async fn render(helm: &Path, dir: &Path, values: &str) -> Result<Vec<Value>> {
    fs::write(dir.join("values.yml"), values)?;
    let mut command = Command::new(helm);
    command.args([
        "template",
        "images",
        &format!("{DEPLOY}/helm/flotilla"),
        "--namespace",
        "tools",
        "--no-hooks",
        "--values",
    ]);
    let text = run(command.arg(dir.join("values.yml")), LIMIT).await?;
    serde_yaml_ng::Deserializer::from_str(&text).map(|document| Ok(Value::deserialize(document)?)).collect()
}

fn pod(objects: &[Value]) -> &Value {
    &objects.iter().find(|object| object["kind"] == "StatefulSet").unwrap()["spec"]["template"]
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn config_check_accepts_what_the_chart_renders() {
    let helm = tool("kubernetes").join("helm");
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().display();
    fs::write(dir.path().join("htpasswd"), "").unwrap();
    // The files of the Secret that a Job creates.
    let peers = "*.images-flotilla-peers.tools.svc";
    for arguments in [&["init", "."][..], &["issue", ".", "tls", "--host", peers, &peers[2..]]] {
        run(Command::new(operator()).arg("pki").args(arguments).current_dir(&dir), LIMIT).await.unwrap();
    }
    for name in ["ca", "tls"] {
        fs::rename(format!("{root}/{name}.pem"), format!("{root}/{name}.crt")).unwrap();
    }
    let everything = format!(
        "replicas: 5\nantiAffinity: required\nfileSecrets: [users]\nenvSecrets: [keys]\nenv: {{A: 1000000, B: 'a: b'}}
ingress: {{host: images.example, tlsSecret: web}}\nnetworkPolicy: {{enabled: true}}
monitoring: {{serviceMonitor: true, rules: true, labels: {{release: prometheus}}}}
scanner: {{secret: robot, env: {{TRIVY_OFFLINE_SCAN: true}}}}
config:
  storage: {{s3: {{bucket: images, regionendpoint: 'http://minio.tools.svc:9000'}}, delete: {{enabled: true}}}}
  auth: {{htpasswd: {{realm: images, path: {root}/htpasswd}}}}
  http: {{draintimeout: 1h}}
  limits: {{connections: 1000000}}"
    );
    let ordered = "replicas: 1\nconfig: {storage: {s3: {bucket: b, region: r}}, http: {tls: {letsencrypt: {hosts: [a.example]}}}}";
    let cache = "config: {proxy: {remoteurl: 'https://upstream.example'}, log: {level: warn}}";
    let closed = "policy: 'rules: []'";
    for (values, kinds, line, grace) in [
        ("{}", 4, "rootdirectory: /var/lib/registry", 660),
        (cache, 4, "level: warn", 660),
        (closed, 9, "rules: []", 660),
        (BUCKET, 9, "bootstrapexpect: 3", 660),
        ("config: {storage: {azure: {accountname: a, container: images}}}", 9, "bootstrapexpect: 3", 660),
        ("config: {storage: {gcs: {bucket: images}}}", 9, "bootstrapexpect: 3", 660),
        (
            "blobs: {existingClaim: registry}\nconfig: {adopt: {enabled: true}}",
            4,
            "rootdirectory: /var/lib/registry",
            660,
        ),
        ("blobs: {existingClaim: files, shared: true}\nreplicas: 3", 9, "bootstrapexpect: 3", 660),
        (ordered, 8, "a.example", 660),
        (&everything, 14, "disable: true", 3_660),
    ] {
        let objects = render(&helm, dir.path(), values).await.unwrap();
        assert_eq!(objects.len(), kinds, "{values}");
        let secrets = objects.iter().filter(|object| object["kind"] == "Secret");
        for (name, text) in secrets.filter_map(|object| object["data"].as_object()).flatten() {
            let text = String::from_utf8(BASE64_STANDARD.decode(text.as_str().unwrap()).unwrap()).unwrap();
            fs::write(dir.path().join(name), text.replace("/etc/flotilla/cluster", &root.to_string())).unwrap();
        }
        let (spec, mut check) = (&pod(&objects)["spec"], Command::new(server()));
        assert_eq!(spec["terminationGracePeriodSeconds"], grace);
        assert_eq!(spec["containers"][0]["image"], format!("localhost/flotilla-registry/flotilla:{VERSION}"));
        for variable in spec["containers"][0]["env"].as_array().unwrap() {
            let value = variable["value"].as_str().unwrap_or_default().replace("$(POD)", "images-flotilla-0");
            check.env(variable["name"].as_str().unwrap(), value);
        }
        let page = run(
            check.args(["config", "check"]).env("REGISTRY_CONFIGURATION_PATH", dir.path().join("config.yml")),
            LIMIT,
        )
        .await
        .unwrap();
        assert!(page.contains(line) && !page.contains("# warning: cluster"), "{page}");
    }
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn stateless_nodes_get_a_valid_configuration_and_no_secret() {
    let helm = tool("kubernetes").join("helm");
    let dir = tempfile::tempdir().unwrap();
    for (kind, behind_service) in [("Deployment", "images-flotilla-stateless"), ("DaemonSet", "flotilla")] {
        let stateless = format!("stateless: {{kind: {kind}, config: {{blobcache: {{disk: 50GiB}}}}}}");
        let values = format!("{BUCKET}\nenvSecrets: [keys]\nnetworkPolicy: {{enabled: true}}\n{stateless}");
        let objects = render(&helm, dir.path(), &values).await.unwrap();
        let find = |kind: &str, name: &str| {
            objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name).unwrap()
        };
        assert_eq!(find("Service", "images-flotilla")["spec"]["selector"]["app.kubernetes.io/name"], behind_service);
        assert!(!find(kind, "images-flotilla-stateless").to_string().contains("secret"));

        let config = dir.path().join("config.yml");
        fs::write(&config, find("ConfigMap", "images-flotilla-stateless")["data"]["config.yml"].as_str().unwrap())
            .unwrap();
        let mut check = Command::new(server());
        check.args(["config", "check"]).arg(config).env("REGISTRY_STATELESS_ADVERTISE", "10.0.0.7:5000");
        let page = run(&mut check, LIMIT).await.unwrap();
        assert!(page.contains(r#"disk: "50GiB""#) && page.contains("images-flotilla-members.tools.svc"), "{page}");
    }
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn the_chart_refuses_mistakes_and_restarts_pods_only_for_another_configuration() {
    let helm = tool("kubernetes").join("helm");
    let dir = tempfile::tempdir().unwrap();
    for (values, reason) in [
        ("replicas: 3", "needs a bucket"),
        ("replicaCount: 3", "replicaCount"),
        ("config: {http: {addr: ':443'}}", "the chart sets http.addr"),
        ("config: {storage: {s3: {region: r}}}", "needs a bucket"),
        ("config: {storage: {azure: {accountname: a}}}", "needs a container"),
        ("config: {storage: {gcs: {rootdirectory: r}}}", "needs a bucket"),
        ("reporter: {secret: robot}", "set reporter.source"),
        ("reporter: {secret: robot, source: Prod}", "source"),
        ("reporter: {secret: robot, source: a}\nconfig: {http: {tls: {key: k}}}", "set reporter.registry"),
        ("stateless: {kind: Deployment}\nconfig: {http: {tls: {key: k}}}", "set stateless.config.http.tls"),
        ("recover: {pod: other-0}", "must name a pod"),
        ("drill: {schedule: '@daily'}", "cannot read the volume"),
        ("policy: {rules: []}", "want string"),
        (&format!("policy: {}", "x".repeat(200_001)), "more than 200 kB"),
    ] {
        let refused = render(&helm, dir.path(), values).await.unwrap_err().to_string();
        assert!(refused.contains(reason), "{refused}");
    }
    let mut pods = Vec::new();
    for values in [BUCKET.to_owned(), format!("{BUCKET}\nreplicas: 5"), BUCKET.replace("images", "other")] {
        pods.push(pod(&render(&helm, dir.path(), &values).await.unwrap()).clone());
    }
    assert!(pods[0] == pods[1] && pods[0] != pods[2]);
    let other = render(&helm, dir.path(), &format!("{BUCKET}\nnameOverride: other")).await.unwrap();
    assert_ne!(pod(&other)["metadata"]["labels"], pods[0]["metadata"]["labels"], "a Service would select both");
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn the_lasting_objects_are_the_same_in_each_run_and_another_policy_restarts_no_pod() {
    let helm = tool("kubernetes").join("helm");
    let dir = tempfile::tempdir().unwrap();
    let mut runs = Vec::new();
    for policy in ["rules: []", "rules: []", "admins: [ann]"] {
        runs.push(render(&helm, dir.path(), &format!("{BUCKET}\npolicy: '{policy}'")).await.unwrap());
    }
    assert!(runs[0] == runs[1] && pod(&runs[0]) == pod(&runs[2]));
    let role = runs[0].iter().find(|object| object["kind"] == "Role").unwrap();
    assert_eq!(role["rules"], json!([{"apiGroups": [""], "resources": ["secrets"], "verbs": ["create"]}]));
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn the_reporter_may_only_list_and_gets_only_its_own_secret() {
    let helm = tool("kubernetes").join("helm");
    let dir = tempfile::tempdir().unwrap();
    let values = "fileSecrets: [users]\nreporter: {secret: robot, source: prod}";
    let objects = render(&helm, dir.path(), values).await.unwrap();
    let object = |kind: &str| objects.iter().find(|object| object["kind"] == kind).unwrap();
    assert!(object("ClusterRole")["rules"].as_array().unwrap().iter().all(|rule| rule["verbs"] == json!(["list"])));
    let spec = &object("Deployment")["spec"]["template"]["spec"];
    let account = json!({"kind": "ServiceAccount", "name": spec["serviceAccountName"], "namespace": "tools"});
    assert_eq!(object("ClusterRoleBinding")["subjects"], json!([account]));
    assert_ne!(pod(&objects)["spec"]["serviceAccountName"], spec["serviceAccountName"]);
    assert_eq!(spec["volumes"], json!([{"name": "login", "secret": {"secretName": "robot"}}]));
    let arguments = json!(["http://images-flotilla.tools.svc:5000", "--source=prod", "--interval=1m"]);
    assert_eq!(spec["containers"][0]["args"], arguments);
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn the_usual_values_reach_all_pods_and_jobs_have_the_identity_of_the_nodes() {
    let helm = tool("kubernetes").join("helm");
    let dir = tempfile::tempdir().unwrap();
    let values = format!(
        "{BUCKET}\nenabled: true\nfullnameOverride: registry\ncommonLabels: {{cost-center: 7}}\nopenshift: true
global: {{imageRegistry: mirror.example, imagePullSecrets: [mirror]}}\nserviceAccountName: nodes\npodLabels: {{identity: true, mesh: true}}
jobLabels: {{mesh: false}}
extraVolumes: [{{name: ca, configMap: {{name: ca}}}}]\nextraVolumeMounts: [{{name: ca, mountPath: /ca}}]
scanner: {{secret: robot}}\ndrill: {{schedule: '@daily'}}\nrecover: {{pod: registry-0}}"
    );
    let objects = render(&helm, dir.path(), &values).await.unwrap();
    let mut pods = 0;
    for object in &objects {
        assert!(object["metadata"]["name"].as_str().unwrap().starts_with("registry"), "{object}");
        assert_eq!(object["metadata"]["labels"]["cost-center"], "7", "{object}");
        let Some(pod) = object.pointer("/spec/template").or(object.pointer("/spec/jobTemplate/spec/template")) else {
            continue;
        };
        pods += 1;
        let spec = &pod["spec"];
        assert_eq!(pod["metadata"]["labels"]["cost-center"], "7");
        assert_eq!(spec["imagePullSecrets"], json!([{"name": "mirror"}]));
        assert_eq!(spec["containers"][0]["image"], format!("mirror.example/flotilla-registry/flotilla:{VERSION}"));
        assert!(spec["securityContext"]["runAsUser"].is_null() && spec["securityContext"]["runAsNonRoot"] == true);
        let is_scanner = object["kind"] == "Deployment";
        assert_eq!(pod["metadata"]["labels"]["identity"] == "true", !is_scanner, "{object}");
        if !is_scanner {
            assert_eq!(pod["metadata"]["labels"]["mesh"], (object["kind"] == "StatefulSet").to_string(), "{object}");
        }
        let uses_store = !is_scanner && spec["serviceAccountName"] != "registry-pki";
        assert_eq!(spec["serviceAccountName"] == "nodes", uses_store, "{object}");
        assert_eq!(spec["volumes"].as_array().into_iter().flatten().any(|volume| volume["name"] == "ca"), uses_store);
    }
    assert_eq!(pods, 5);

    let spread = &pod(&objects)["spec"]["topologySpreadConstraints"][0];
    assert_eq!(spread["topologyKey"], "topology.kubernetes.io/zone");
    assert_eq!(spread["labelSelector"]["matchLabels"]["app.kubernetes.io/instance"], "images");
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn packaging_sets_the_image_and_the_runbook_links() {
    let tools = tool("kubernetes");
    let dir = tempfile::tempdir().unwrap();

    let mut package = Command::new("bash");
    package.arg(format!("{DEPLOY}/package.sh")).arg(dir.path()).arg("chart");
    package.env("PATH", format!("{}:{}", tools.display(), std::env::var("PATH").unwrap()));
    package.env("REPOSITORY_URL", "https://git.example/ops/flotilla");
    package.env("IMAGE_REPOSITORY", "images.example/ops/flotilla");
    let chart = run(&mut package, LIMIT).await.unwrap();

    let mut template = Command::new(tools.join("helm"));
    template.args(["template", chart.trim(), "--set", "monitoring.serviceMonitor=true,monitoring.rules=true"]);
    let objects = run(&mut template, LIMIT).await.unwrap();
    assert!(objects.contains(&format!("images.example/ops/flotilla:{VERSION}")), "{objects}");
    assert!(objects.contains("runbook_url: https://git.example/ops/flotilla/blob/main/docs/"), "{objects}");
}

#[tokio::test]
#[ignore = "needs kubernetes"]
async fn the_registry_is_closed_until_a_value_opens_it() {
    let helm = tool("kubernetes").join("helm");
    let dir = tempfile::tempdir().unwrap();
    for exposed in ["ingress: {host: images.example}", "service: {type: LoadBalancer}", "service: {type: NodePort}"] {
        let refusal = format!("{:#}", render(&helm, dir.path(), exposed).await.unwrap_err());
        assert!(refusal.contains("set config.auth or policy, or allowAnonymous=true"), "{refusal}");
        render(&helm, dir.path(), &format!("{exposed}\nallowAnonymous: true")).await.unwrap();
    }

    let objects = render(&helm, dir.path(), "{}").await.unwrap();
    let config = objects.iter().find_map(|object| object["data"]["config.yml"].as_str()).unwrap();
    let config = String::from_utf8(BASE64_STANDARD.decode(config).unwrap()).unwrap();
    crate::access::people::anonymous::assert_closed(&config).await;
}
