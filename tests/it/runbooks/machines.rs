//! Runs the commands of runbooks on a cluster. `node-1` is the node with the lowest ID, and so on.

use super::page::{Step, steps};
use crate::clients::check_tag;
use flotilla_tests::{
    cluster::{Cluster, Node, server},
    http::Client,
    process::output,
    wait_for,
};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);
/// `scp FILE MACHINE:/etc/flotilla/FILE`. Each machine has a folder with its name.
const SCP: &str = r#"scp() { cp "$1" "${2%%:*}/${2##*/}"; }"#;

/// Machines with the names of the runbooks.
pub struct Machines {
    pub cluster: Cluster,
    /// Digest of an image that every node must serve in the end.
    image: String,
    /// Names in the pages, and their values here.
    names: Vec<(String, String)>,
    /// Program that `install` puts on a machine.
    pub next: PathBuf,
}

impl Machines {
    /// Names the nodes of a running cluster, and pushes an image.
    pub async fn new(mut cluster: Cluster) -> Self {
        let mut ids = BTreeMap::new();
        for node in &cluster.nodes {
            let id = wait_for("an answer of every node", LIMIT, || async {
                let status = node.status().await.ok()?;
                status.members.iter().all(|member| member["silent_ms"].is_u64()).then(|| status.node_id.as_u64())
            });
            ids.insert(node.cluster.clone(), id.await);
        }
        cluster.nodes.sort_by_key(|node| ids[&node.cluster]);
        let image = cluster.client().push_image("team/app", "v1", "v1").await.unwrap();
        let home = ("/root/".to_owned(), format!("{}/", cluster.dir().display()));
        let mut machines = Self { cluster, image, names: vec![home], next: server() };
        for number in 0..machines.cluster.nodes.len() {
            machines.name(number);
        }
        machines
    }

    /// Adds a machine whose node has never run.
    pub fn add(&mut self) {
        let number = self.cluster.add().unwrap();
        self.name(number);
    }

    fn name(&mut self, number: usize) {
        let address = self.cluster.nodes[number].cluster.clone();
        self.stands_for(&format!("node-{}.example:5100", number + 1), &address);
    }

    /// Sets the value of a name in the pages.
    pub fn stands_for(&mut self, name: &str, value: &str) {
        self.names.push((name.to_owned(), value.to_owned()));
    }

    /// Runs all commands of a page, and checks that they print what the page shows.
    pub async fn follow(&mut self, page: &str) {
        for step in steps(page) {
            println!("{}# {}", step.machine, step.command);
            let number = step.machine.strip_prefix("node-").map(|number| number.parse::<usize>().unwrap() - 1);
            match (number, step.command.strip_prefix("systemctl ")) {
                (Some(number), Some(action)) => control(&mut self.cluster.nodes[number], action).await,
                (Some(number), None) if step.command.starts_with("install ") => {
                    self.cluster.nodes[number].program.clone_from(&self.next);
                }
                _ => self.run(&step, number).await,
            }
        }
    }

    /// Runs a command in a shell. One that only shows something is repeated until it prints what the page shows.
    async fn run(&self, step: &Step, number: Option<usize>) {
        let script = format!("{SCP}\n{}", self.script(step, number));
        let begun = Instant::now();
        let programs = std::path::absolute(server()).unwrap().parent().unwrap().display().to_string();
        let path = format!("{programs}:{}", std::env::var("PATH").unwrap_or_default());
        loop {
            let mut shell = Command::new("bash");
            shell.args(["-euo", "pipefail", "-c", &script]).current_dir(self.cluster.dir()).env("PATH", &path);
            let ended = output(&mut shell, LIMIT).await.unwrap();
            let printed = [ended.stdout, ended.stderr].concat();
            let printed = String::from_utf8_lossy(&printed).into_owned();
            let printed = self.names.iter().fold(printed, |text, (name, value)| text.replace(value, name));
            let missing = step.missing(&printed);
            if ended.status.success() && missing.is_none() {
                return;
            }
            let may_wait = step.is_question() && begun.elapsed() < LIMIT;
            assert!(may_wait, "{}: {}, and {missing:?} is missing in\n{printed}", step.command, ended.status);
            tokio::time::sleep(POLL).await;
        }
    }

    /// The command with the names, paths and addresses of this cluster.
    fn script(&self, step: &Step, number: Option<usize>) -> String {
        let mut script = step.command.clone();
        for (name, value) in &self.names {
            script = script.replace(name, value);
        }
        let Some(node) = number.map(|number| &self.cluster.nodes[number]) else { return script };
        if script.starts_with("flotillactl ") {
            script += " --data /var/lib/flotilla";
        }
        let script = script.replace("/etc/flotilla/config.yml", &node.config.display().to_string());
        script.replace("/var/lib/flotilla", &node.data.display().to_string())
    }

    /// Checks that all running nodes serve the image and accept another one.
    pub async fn check(&mut self) {
        self.cluster.wait_ready().await;
        let mut running = Vec::new();
        for node in &mut self.cluster.nodes {
            if node.is_running() {
                running.push(node.http.clone());
            }
        }
        assert_eq!(check_tag("team/app", "v1", &running).await.unwrap(), self.image);
        Client::new(running).push_image("team/app", "v2", "v2").await.unwrap();
    }
}

/// Does what systemd would do.
async fn control(node: &mut Node, action: &str) {
    match action {
        "start flotilla" | "enable --now flotilla" => node.start().unwrap(),
        "stop flotilla" => node.stop().await.unwrap(),
        "restart flotilla" => {
            node.stop().await.unwrap();
            node.start().unwrap();
        }
        // The pages say this of removed nodes, which stop by themselves.
        "disable flotilla" => {
            if node.is_running() {
                node.process().wait(LIMIT).await.unwrap();
            }
            node.kill();
        }
        _ => panic!("unknown: systemctl {action}"),
    }
}
