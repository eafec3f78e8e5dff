//! The container image, built from its Dockerfile and used with compose files and commands from guides for registry:2. It has the
//! name of that image here.

use crate::deploy::{VERSION, package};
use anyhow::{Context, Result};
use flotilla_tests::{
    authority::Authority,
    cluster::{operator, server},
    dockerd::Dockerd,
    images::debian_rootfs,
    process::run,
};
use serde_json::Value;
use std::{path::absolute, process::Command, time::Duration};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(120);
/// A build installs Debian packages, whose time depends on the mirror and on the other tests.
const BUILD_LIMIT: Duration = Duration::from_secs(600);
const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Containers have only their own loopback interface, so all of them can use the same ports.
const DOCKER: &str = r#"
docker() {
    if [ "$1" = run ]; then shift; set -- run --network none "$@"; fi
    command docker "$@"
}
"#;

/// Makes the files and folders that a guide makes first. Docker creates all other folders, for root.
const PREPARE: &str = "
install -d -m 700 auth certs
install -m 644 tls.crt certs/domain.crt
install -m 600 tls.key certs/domain.key
docker run --rm --entrypoint htpasswd registry:2 -Bbn testuser testpassword >auth/htpasswd
install -d -o 1000 user
install -d -m 777 remote
";

/// A configuration file with another address and a prefix.
const FILE: &str = "
version: 0.1
storage: {filesystem: {rootdirectory: /srv/images}}
http: {addr: ':8080', prefix: /registry/}
";

/// Services without a health check of their own have that of the image.
const COMPOSE: &str = r#"
services:
  folder:
    restart: always
    ports: ["5000:5000"]
    volumes: ["./folder:/var/lib/registry"]
    healthcheck:
      test: ["CMD", "wget", "--no-verbose", "--tries=1", "--timeout=5", "--spider", "http://localhost:5000/v2/"]
  volume:
    command: serve /etc/docker/registry/config.yml
    environment: {REGISTRY_STORAGE_DELETE_ENABLED: "true"}
    volumes: ["images:/var/lib/registry"]
    healthcheck:
      test: curl -f http://localhost:5000/v2/ || exit 1
  old-data:
    environment: {REGISTRY_ADOPT_ENABLED: "true"}
    volumes: ["./old:/var/lib/registry"]
  other-folder:
    command: ["/bin/registry", "serve", "/etc/docker/registry/config.yml"]
    environment: ["REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=/data/images"]
    volumes: ["./data:/data"]
    healthcheck:
      test: ["CMD-SHELL", "wget -q -T 5 -O - http://localhost:5000/v2/_catalog | grep repositories"]
  user:
    user: "1000:1000"
    volumes: ["./user:/var/lib/registry"]
    healthcheck:
      test: ["CMD", "nc", "-z", "localhost", "5000"]
  tls:
    environment:
      REGISTRY_HTTP_ADDR: 0.0.0.0:443
      REGISTRY_HTTP_TLS_CERTIFICATE: /certs/domain.crt
      REGISTRY_HTTP_TLS_KEY: /certs/domain.key
      REGISTRY_AUTH: htpasswd
      REGISTRY_AUTH_HTPASSWD_REALM: Registry Realm
      REGISTRY_AUTH_HTPASSWD_PATH: /auth/htpasswd
    volumes: ["./certs:/certs:ro", "./auth:/auth:ro"]
  # A proxy uses the same folder.
  socket:
    environment: {REGISTRY_HTTP_NET: unix, REGISTRY_HTTP_ADDR: /run/registry/http.sock}
    volumes: ["./run:/run/registry"]
  random-user:
    user: "1000650000:0"
  read-only:
    read_only: true
    tmpfs: ["/var/lib/registry"]
  few-rights:
    cap_drop: ["ALL"]
    cap_add: ["CHOWN", "SETGID", "SETUID"]
    security_opt: ["no-new-privileges:true"]
    volumes: ["./few:/var/lib/registry"]
  no-rights:
    cap_drop: ["ALL"]
    volumes: ["./none:/var/lib/registry"]
  # Like NFS with root_squash: root can neither change the owner nor write to the files of others.
  remote:
    cap_drop: ["CHOWN", "DAC_OVERRIDE", "FOWNER"]
    volumes: ["./remote:/var/lib/registry"]
  file:
    volumes: ["./config.yml:/etc/docker/registry/config.yml:ro"]
  file-of-registry-3:
    command: /etc/distribution/config.yml
    volumes: ["./config.yml:/etc/distribution/config.yml:ro"]
"#;

/// Pushes a blob to the container `$name`, at the address that answers.
const PUSH: &str = "
for url in localhost:5000 localhost:8080/registry https://testuser:testpassword@localhost \
    '--unix-socket run/http.sock localhost'; do
    nsenter --net --target $(docker inspect --format '{{.State.Pid}}' $name) \
        curl -fsSk --noproxy '*' --data-binary abc -H content-type:application/octet-stream \
        $url/v2/team/app/blobs/uploads/?digest=sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad && exit
done
exit 1
";

/// Commands that must succeed while the services run.
const COMMANDS: [&str; 11] = [
    "docker run --rm registry:2 --version | grep registry",
    "docker run --rm --entrypoint cat registry:2 /etc/docker/registry/config.yml | grep rootdirectory",
    "docker exec folder bin/registry garbage-collect /etc/docker/registry/config.yml | grep 'blobs marked'",
    "docker exec old-data wget -qO- localhost:5000/v2/team/old/tags/list | grep v1",
    "docker exec folder grep 'Uid:.10001' /proc/1/status",
    "docker exec tls grep 'CapEff:.0000000000000402' /proc/1/status",
    "docker exec folder sh -c 'curl -s localhost:5000/nothing && ! curl -fs localhost:5000/nothing'",
    "docker exec folder sh -c 'wget -qT3 -O- localhost:5000/v2/ && curl -sI localhost:5000/v2/' | grep 'HTTP/1.1 200'",
    "docker exec tls wget --no-check-certificate --spider https://localhost/",
    "docker run --rm registry:2 ready 2>&1 | grep 'does not answer'",
    // A folder of root, and a user who cannot write there.
    "docker run --rm --user 1000 -v $PWD/new:/var/lib/registry registry:2 2>&1 | grep 'chown -R 1000'",
];

/// A docker engine, and the folder in which its commands run.
struct Place {
    engine: Dockerd,
    dir: TempDir,
}

impl Place {
    async fn sh(&self, script: &str) -> Result<String> {
        self.sh_within(script, LIMIT).await
    }

    async fn sh_within(&self, script: &str, limit: Duration) -> Result<String> {
        let mut command = Command::new("bash");
        command.args(["-euc", &format!("{DOCKER}{script}")]).current_dir(self.dir.path());
        command.env("DOCKER_HOST", self.engine.host()).env("DOCKER_CONFIG", self.dir.path().join("docker"));
        // The builder of the engine, since BuildKit needs a plugin.
        command.env("DOCKER_BUILDKIT", "0");
        run(&mut command, limit).await
    }

    /// Builds the image. Its builder cannot be pulled here. Debian's root file system takes its place, with a `cargo` that
    /// copies the binaries of this workspace.
    async fn build(&self) -> Result<()> {
        let rootfs = debian_rootfs().await?;
        let dockerfile = std::fs::read_to_string(format!("{REPOSITORY}/deploy/compose/Dockerfile"))?;
        let rust = dockerfile.lines().find_map(|line| line.strip_prefix("FROM ")?.split(' ').next());
        let (rust, debian) = (rust.context("the image has a base")?, "debian");
        self.sh(&format!("docker import {} rootfs", rootfs.display())).await?;
        let update = "FROM rootfs\\nRUN apt-get -o APT::Update::Error-Mode=any update\\n";
        let build_base = format!("printf '{update}' | docker build --network host -t {debian} -");
        let updated = self.sh_within(&build_base, BUILD_LIMIT).await;
        updated.context("containers do not run, or cannot reach a Debian mirror")?;
        let script = format!(
            "mkdir builder
            strip -o builder/flotilla {}
            strip -o builder/flotillactl {}
            printf '#!/bin/sh\\nmkdir -p target/dist && cp /built/* target/dist/\\n' >builder/cargo
            chmod +x builder/cargo
            printf 'FROM {debian}\\nCOPY cargo /usr/local/bin/\\nCOPY flotilla flotillactl /built/\\n' >builder/Dockerfile
            docker build -t {rust} builder
            docker build --network host -t registry:2 -f {REPOSITORY}/deploy/compose/Dockerfile {REPOSITORY}",
            absolute(server())?.display(),
            absolute(operator())?.display()
        );
        self.sh_within(&script, BUILD_LIMIT).await?;
        Ok(())
    }

    /// Checks that `deploy/package.sh` makes an image with the same settings, and that little is added to the programs.
    async fn equals_the_packaged_image(&self) -> Result<()> {
        self.sh(&format!("docker load --input {}", package(self.dir.path(), "image").await.display())).await?;
        let format = "{{json .Config.Env}} {{.Config.Volumes}} {{.Config.ExposedPorts}} {{json .Config.Healthcheck}} \
                      {{.Config.Entrypoint}} {{.Config.Cmd}} {{.Config.User}}";
        let settings = async |image: &str| self.sh(&format!("docker inspect --format '{format}' {image}")).await;
        assert_eq!(settings("registry:2").await?, settings(&format!("flotilla:{VERSION}")).await?);
        // The programs of the tests are larger than those of a release.
        let added = self
            .sh("echo $(($(docker inspect --format '{{.Size}}' registry:2) - $(cat builder/flotilla* | wc -c)))")
            .await?;
        assert!(added.trim().parse::<u64>()? < 6_000_000, "{added}");
        Ok(())
    }

    /// Starts the services of the compose file, and returns their names.
    async fn up(&self) -> Result<Vec<String>> {
        let file: Value = serde_yaml_ng::from_str(COMPOSE)?;
        let services = file["services"].as_object().context("the file has services")?;
        for (name, service) in services {
            let (options, command) = (options(service).join(" "), items(&service["command"]).join(" "));
            self.sh(&format!("docker run -d --name {name} {options} registry:2 {command}")).await?;
        }
        Ok(services.keys().cloned().collect())
    }

    /// Waits until docker calls a container healthy, as `condition: service_healthy` does.
    async fn healthy(&self, name: &str) -> Result<String> {
        let script = format!(
            "for _ in {{1..100}}; do
                [ \"$(docker inspect --format '{{{{.State.Health.Status}}}}' {name})\" != healthy ] || exit 0
                sleep 0.5
            done
            docker logs --tail 20 {name}
            docker inspect --format '{{{{json .State}}}}' {name}
            exit 1"
        );
        self.sh(&script).await
    }
}

/// Options of `docker run` for the keys of a service. Nearly all have the same names.
fn options(service: &Value) -> Vec<String> {
    let mut options = Vec::new();
    for (key, value) in service.as_object().into_iter().flatten() {
        let option = match key.as_str() {
            "command" => continue,
            "environment" => "env".to_owned(),
            "ports" => "publish".to_owned(),
            "volumes" => "volume".to_owned(),
            "healthcheck" => {
                options.push("--health-interval=1s".to_owned());
                "health-cmd".to_owned()
            }
            _ => key.replace('_', "-"),
        };
        let values = match value.get("test") {
            Some(test) => vec![items(test).join(" ").replace("CMD-SHELL ", "").replace("CMD ", "")],
            None => items(value),
        };
        options.extend(values.iter().map(|value| format!("--{option}='{}'", value.replace("./", "'$PWD'/"))));
    }
    options
}

/// A value of a compose file: a list, a map, or a single value.
fn items(value: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().map(text).collect(),
        Value::Object(items) => items.iter().map(|(key, value)| format!("{key}={}", text(value))).collect(),
        _ => vec![text(value)],
    }
}

#[tokio::test]
#[ignore = "needs root, busybox, curl, debootstrap, docker, htpasswd, nc"]
async fn guides_for_registry_2_work_with_the_image() {
    let engine = Dockerd::start().await.unwrap();
    let place = Place { engine, dir: TempDir::new().unwrap() };
    place.build().await.unwrap();
    place.equals_the_packaged_image().await.unwrap();
    let authority = Authority::new().unwrap();
    for file in ["tls.crt", "tls.key"] {
        std::fs::copy(authority.file(file), place.dir.path().join(file)).unwrap();
    }
    std::fs::write(place.dir.path().join("config.yml"), FILE).unwrap();
    flotilla_tests::old_tree::OldTree(place.dir.path().join("old")).image("team/old", "v1", "old");
    place.sh(PREPARE).await.unwrap();
    let services = place.up().await.unwrap();
    for name in &services {
        place.healthy(name).await.unwrap();
        place.sh(&format!("name={name}{PUSH}")).await.unwrap();
    }
    for command in COMMANDS {
        place.sh(command).await.unwrap();
    }

    // The files that root wrote without any rights are given to the usual user, and serve as before.
    let again = "docker rm -f no-rights; docker run -d --name again -v $PWD/none:/var/lib/registry registry:2";
    place.sh(again).await.unwrap();
    place.healthy("again").await.unwrap();
    assert_eq!(place.sh("find none ! -user 10001").await.unwrap(), "");
    place.sh("docker rm -f $(docker ps -aq)").await.unwrap();
    place.engine.stop().await.unwrap();
}
