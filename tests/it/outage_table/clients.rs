//! containerd, skopeo and cosign as clients of the balancer. Images are named without the registry.

use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::{
    authority::Authority, containerd::Containerd, http::digest_of, images::Layout, ports, process::run, tool,
    wait::PATIENCE,
};
use serde_json::json;
use std::{cell::Cell, fs, path::Path, process::Command};
use tempfile::TempDir;

/// Nodes send the first layer themselves, and redirect to the bucket for the second.
const LAYER_BYTES: [u64; 2] = [1 << 10, 300 << 10];

pub struct Clients {
    registry: String,
    /// `name:secret` of the robot that pushes and signs.
    pusher: String,
    /// `name:secret` of the robot to which the trust rule applies.
    pub puller: String,
    containerd: Containerd,
    pushes: Cell<u64>,
    /// A closed port as the proxy, so that no program reaches a public host.
    proxy: String,
    home: TempDir,
}

impl Clients {
    pub async fn start(registry: &str, authority: &Authority, pusher: String, puller: String) -> Self {
        let home = TempDir::new().unwrap();
        let ca = home.path().join("ca.crt");
        fs::copy(authority.file("ca.crt"), &ca).unwrap();
        // Without this file, containerd uses plain HTTP for a loopback address.
        let hosts = home.path().join(registry);
        fs::create_dir(&hosts).unwrap();
        fs::write(hosts.join("hosts.toml"), format!("server = \"https://{registry}\"\nca = {ca:?}\n[host]\n")).unwrap();
        let logins = json!({"auths": {registry: {"auth": STANDARD.encode(&pusher)}}});
        fs::write(home.path().join("config.json"), logins.to_string()).unwrap();
        let containerd = Containerd::start().await.unwrap();
        let proxy = format!("http://{}", ports::address());
        Self { registry: registry.to_owned(), pusher, puller, containerd, pushes: Cell::new(0), proxy, home }
    }

    /// Pulls a whole image with containerd and with skopeo. Both must get `digest` at their first attempt.
    pub async fn pull(&self, image: &str, digest: &str) {
        self.containerd.forget().await.unwrap();
        let (fetched, copied) =
            tokio::join!(self.fetch(image, Some(&self.puller)), self.copy(image, Some(&self.puller)));
        assert_eq!(fetched.unwrap(), digest, "containerd, {image}");
        assert_eq!(copied.unwrap(), digest, "skopeo, {image}");
    }

    /// Pulls with containerd, which downloads only what it lacks. Returns the digest.
    pub async fn fetch(&self, image: &str, login: Option<&str>) -> Result<String> {
        let image = format!("{}/{image}", self.registry);
        let mut arguments = vec!["content", "fetch", "--hosts-dir", self.home.path().to_str().unwrap()];
        if let Some(login) = login {
            arguments.extend(["--user", login]);
        }
        arguments.push(&image);
        self.containerd.ctr(&arguments).await?;
        let listed = self.containerd.ctr(&["images", "ls", &format!("name=={image:?}")]).await?;
        Ok(listed.split_whitespace().find(|word| word.starts_with("sha256:")).unwrap().to_owned())
    }

    /// Pulls with skopeo into an empty folder. Returns the digest.
    pub async fn copy(&self, image: &str, login: Option<&str>) -> Result<String> {
        let target = TempDir::new()?;
        let login = login.map_or("--src-no-creds".to_owned(), |login| format!("--src-creds={login}"));
        let source = format!("docker://{}/{image}", self.registry);
        self.skopeo(&login, &source, &format!("dir:{}", target.path().display())).await?;
        Ok(digest_of(&fs::read(target.path().join("manifest.json"))?))
    }

    /// Pushes an image with new layers by skopeo. Returns the digest.
    pub async fn push(&self, image: &str) -> Result<String> {
        self.pushes.set(self.pushes.get() + 1);
        let dir = TempDir::new()?;
        let layout = Layout::image(dir.path(), self.pushes.get() * 100, &LAYER_BYTES)?;
        let target = format!("docker://{}/{image}", self.registry);
        self.skopeo(&format!("--dest-creds={}", self.pusher), &layout.source(), &target).await?;
        Ok(layout.digest)
    }

    /// Creates the key for [`Self::sign`], and returns its public part.
    pub async fn generate_key(&self) -> String {
        run(self.command(tool("cosign")).arg("generate-key-pair"), PATIENCE).await.unwrap();
        fs::read_to_string(self.home.path().join("cosign.pub")).unwrap()
    }

    pub async fn sign(&self, image: &str) {
        let mut command = self.command(tool("cosign"));
        command.args(["sign", "--yes", "--key=cosign.key", &format!("{}/{image}", self.registry)]);
        command.args(["--use-signing-config=false", "--new-bundle-format=false", "--tlog-upload=false"]);
        run(&mut command, PATIENCE).await.unwrap();
    }

    async fn skopeo(&self, login: &str, source: &str, target: &str) -> Result<String> {
        let arguments = ["--insecure-policy", "copy", "--quiet", "--preserve-digests", login, source, target];
        run(self.command("skopeo").args(arguments), PATIENCE).await
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let home = self.home.path();
        let mut command = Command::new(program.as_ref());
        command.current_dir(home).env("HOME", home).env("DOCKER_CONFIG", home);
        command.env("SSL_CERT_FILE", "ca.crt").env("HTTPS_PROXY", &self.proxy).env("COSIGN_PASSWORD", "");
        command
    }
}
