//! `flotillactl` in daily use: it finds its cluster, answers questions about images, and has manners.

use flotilla_tests::{
    cluster::{Cluster, operator, server},
    dev::Dev,
    http::Client,
    ports,
    process::output,
    wait_for,
};
use http::Method;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(120);

/// A shell in a folder, with both programs in its path.
struct Shell {
    dir: PathBuf,
    variables: Vec<(&'static str, String)>,
}

impl Shell {
    fn new(dir: &Path) -> Self {
        let [ctl, server] = [operator(), server()].map(|program| program.canonicalize().unwrap().with_file_name(""));
        let path = format!("{}:{}:/usr/bin:/bin", ctl.display(), server.display());
        Self { dir: dir.to_owned(), variables: vec![("PATH", path), ("TERM", "xterm".to_owned())] }
    }

    fn with(mut self, name: &'static str, value: impl AsRef<Path>) -> Self {
        self.variables.push((name, value.as_ref().display().to_string()));
        self
    }

    /// Exit code, and standard output followed by standard error.
    async fn run(&self, line: &str) -> (i32, String) {
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-c", line]).current_dir(&self.dir).env_clear().envs(self.variables.clone());
        let ended = output(&mut command, LIMIT).await.unwrap();
        (ended.status.code().unwrap(), String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned())
    }

    /// Like [`Shell::run`], with a pipe as standard output whose reader has already ended.
    async fn run_unread(&self, line: &str) -> (i32, String) {
        self.run(&format!("exec 3> >(true); wait $!; {line} >&3")).await
    }

    /// Runs a command line that must end with `code` and print all `parts`.
    async fn expect(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let (ended, text) = self.run(line).await;
        assert!(
            ended == code && parts.iter().all(|part| text.contains(part)),
            "{line}: {ended}, not {parts:?}:\n{text}"
        );
        for inner in ["bereaved", "condemned", "answered 4", "segment list", "entity not found", "MetadataMap"] {
            assert!(line.contains("--json") || !text.contains(inner), "{line}: {text}");
        }
        text
    }

    /// Like [`Shell::expect`] on a pseudo-terminal, on which somebody types a line.
    async fn on_terminal(&self, line: &str, typed: &str, code: i32, parts: &[&str]) -> String {
        self.expect(&format!("echo '{typed}' | script -qec '{line}' /dev/null"), code, parts).await
    }
}

#[tokio::test]
async fn beside_dev_an_image_is_listed_explained_deleted_and_put_back() {
    let dir = TempDir::new().unwrap();
    let dev = Dev::start(&dir.path().join("flotilla-data"), &[]).await.unwrap();
    let (client, shell) = (Client::new([dev.listen.clone()]), Shell::new(dir.path()));
    shell.expect("flotillactl status", 0, &["0 repositories"]).await;
    shell.expect("flotillactl repository list", 0, &["there are no repositories"]).await;
    let digest = client.push_image("team/app", "v1", "one").await.unwrap();
    let (short, image) = (&digest[7..19], format!("{}/team/app:v1", dev.listen));
    let status = async |reference: &str| {
        client.send(Method::GET, &format!("/v2/team/app/manifests/{reference}")).await.unwrap().status
    };
    shell.expect("flotillactl repository list", 0, &["NAME", "team/app  1 "]).await;
    shell.expect("flotillactl tags team/app", 0, &[&format!("v1   {short}"), " by anonymous"]).await;
    for name in [&image, "team/app:v1", &format!("team/app@{digest}"), &format!("team/app@{short}")] {
        shell
            .expect(&format!("flotillactl inspect {name}"), 0, &[&format!("team/app@{digest}"), "tags         v1"])
            .await;
        shell.expect(&format!("flotillactl why {name}"), 0, &[&digest, "held by tag v1"]).await;
    }
    shell.expect(&format!("flotillactl why {short}"), 0, &["held by tag v1"]).await;
    shell.expect("flotillactl inspect team/app", 1, &["there is no image team/app:latest"]).await;
    shell.expect("flotillactl delete other.example/team/app:v1", 1, &["did you mean team/app?"]).await;
    shell.expect(&format!("flotillactl delete team/app:other@{digest}"), 1, &["a tag and a digest"]).await;
    shell.expect("flotillactl delete team/app", 1, &["write REPOSITORY:TAG"]).await;

    shell.expect(&format!("flotillactl delete {image}"), 0, &["flotillactl undelete team/app:v1"]).await;
    assert_eq!([status("v1").await, status(&digest).await], [404, 200]);
    shell.expect("flotillactl tags team/app --untagged", 0, &[short]).await;
    shell.expect("flotillactl why team/app:v1", 0, &["without a tag"]).await;
    shell.expect("flotillactl inspect team/app:v1", 1, &["is deleted"]).await;
    shell.expect(&format!("flotillactl delete team/app@{short}"), 0, &["is deleted"]).await;
    assert_eq!(status(&digest).await, 404);
    shell.expect(&format!("flotillactl why {short}"), 0, &["in the trash"]).await;
    shell.expect("flotillactl trash team/app", 0, &["team/app:v1", &digest, "for 24 hours"]).await;
    shell.expect("flotillactl undelete team/app:v1", 0, &["1 tag points to it"]).await;
    shell.expect("flotillactl delete --image team/app:v1", 0, &["with the tags v1"]).await;
    shell.expect(&format!("flotillactl undelete team/app@{short}"), 0, &["1 tag points to it"]).await;
    assert_eq!(status("v1").await, 200);
    for since in ["1h", "2020-01-01"] {
        shell.expect(&format!("flotillactl events --since {since}"), 0, &["untag tag team/app:v1"]).await;
    }
    shell.expect("flotillactl gc status && flotillactl gc dry-run", 0, &["Deleted images"]).await;

    // Any node will do, but of two clusters none is guessed.
    let first = &dev.description().unwrap().nodes[0];
    kill_process(Pid::from_raw(first.pid).unwrap(), Signal::KILL).unwrap();
    let socket = dir.path().join("flotilla-data/node-1/data/flotilla.sock");
    wait_for("its end", LIMIT, || async { tokio::net::UnixStream::connect(&socket).await.err() }).await;
    shell.expect("flotillactl --data flotilla-data tags team/app", 0, &[short]).await;
    let second = Dev::start(&dir.path().join("second"), &["--nodes", "1"]).await.unwrap();
    shell.expect("flotillactl tags team/app", 0, &[short]).await;
    let choices = ["flotilla-data", "second"].map(|name| format!("--data {}", dir.path().join(name).display()));
    shell.expect("cd / && flotillactl status", 1, &[&choices[0], &choices[1]]).await;
    second.stop().await.unwrap();
    dev.stop().await.unwrap();
}

#[tokio::test]
async fn flags_win_over_variables_and_failures_say_what_to_pass() {
    let (cluster, dir) = (Cluster::builder().nodes(1).start().await.unwrap(), TempDir::new().unwrap());
    let (node, shell) = (&cluster.nodes[0], || Shell::new(dir.path()));
    let data = node.data.display();
    for line in
        ["--data DATA --json gc status", "gc --data DATA status --json", "--data none --json gc status --data DATA"]
    {
        let line = format!("flotillactl {}", line.replace("DATA", &data.to_string()));
        shell().with("FLOTILLA_ADDRESS", "127.0.0.1:1").expect(&line, 0, &["\"mode\": \"on\""]).await;
    }
    shell().with("FLOTILLA_DATA", &node.data).with("FLOTILLA_ADDRESS", "").expect("flotillactl status", 0, &[]).await;
    let socket = shell().with("FLOTILLA_SOCKET", node.data.join("flotilla.sock"));
    socket.expect("flotillactl status", 0, &[]).await;
    socket.with("FLOTILLA_DATA", "other").expect("flotillactl status", 2, &["only one of the variables"]).await;
    for wrong in
        ["--data a status --socket b", "status --address a:1", "status --ca a", "status --data a --address a:1"]
    {
        shell().expect(&format!("flotillactl {wrong}"), 2, &[]).await;
    }
    shell().expect("flotillactl status --data none", 1, &["none/flotilla.sock", "no such socket", "--address"]).await;

    let issue = "flotillactl pki init pki && flotillactl pki issue --operator pki ann";
    shell()
        .expect(&format!("{issue} && flotillactl pki issue --host a.test b.test pki node"), 0, &["pki/node.pem"])
        .await;
    shell().expect("openssl x509 -in pki/node.pem -noout -ext subjectAltName", 0, &["DNS:a.test, DNS:b.test\n"]).await;
    shell().expect("flotillactl pki issue pki --host a.test b.test", 2, &["DIR and NAME"]).await;
    shell().expect("flotillactl pki issue pki ca --operator", 1, &["files of the CA"]).await;
    let remote = shell()
        .with("FLOTILLA_CA", "pki/ca.pem")
        .with("FLOTILLA_CERT", "pki/ann.pem")
        .with("FLOTILLA_KEY", "pki/ann.key");
    for address in [&node.http, &ports::address()] {
        remote.expect(&format!("flotillactl --address {address} status"), 1, &[address, "cluster.advertise"]).await;
    }
}

#[tokio::test]
async fn both_programs_have_manners() {
    let dir = TempDir::new().unwrap();
    let shell = Shell::new(dir.path());
    for (program, typo, meant) in [("flotilla", "restor", "restore"), ("flotillactl", "staus", "status")] {
        let version = shell.expect(&format!("{program} --version"), 0, &[program]).await;
        for spelling in ["-v", "-V", "version"] {
            assert_eq!(shell.run(&format!("{program} {spelling}")).await, (0, version.clone()));
        }
        shell.expect(&format!("{program} {typo}"), 2, &["similar", meant]).await;
        let help =
            shell.expect(&format!("{program} {meant} --help"), 0, &[&format!("Examples:\n  {program} {meant}")]).await;
        assert!(!help.contains("BOOL"), "{help}");
        let complete =
            format!("COMP_WORDS=({program} {}) COMP_CWORD=1; _{program} {program} {0} {program}", &meant[..4]);
        let line = format!("source <({program} completions bash); {complete}; echo ${{COMPREPLY[*]}}");
        assert_eq!(shell.run(&line).await, (0, format!("{meant}\n")));
        shell.expect(&format!("{program} man pages && cat pages/{program}-{meant}.1"), 0, &[".TH", "Examples"]).await;
        assert_eq!(shell.run_unread(&format!("{program} completions zsh")).await, (0, String::new()));
    }
}

#[tokio::test]
async fn long_lists_are_whole_and_a_repository_is_deleted_only_after_a_yes() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let (client, shell) = (cluster.client(), Shell::new(Path::new("/")).with("FLOTILLA_DATA", &cluster.nodes[0].data));
    let tags: Vec<_> = (100..301).map(|number| format!("v{number}")).collect();
    for (name, tag) in tags.iter().map(|tag| ("big", tag.as_str())).chain([("b", "v1"), ("c", "v1")]) {
        client.push_image(name, tag, "same").await.unwrap();
    }
    let listed: Vec<Value> =
        serde_json::from_str(&shell.expect("flotillactl tags big --order name --json", 0, &[]).await).unwrap();
    assert_eq!(listed.iter().map(|image| image["tag"].as_str().unwrap()).collect::<Vec<_>>(), tags);
    assert_eq!(shell.run("flotillactl tags big | wc -l").await, (0, "202\n".to_owned()));
    assert_eq!(shell.run("flotillactl tags big none --json").await, (0, "[]\n".to_owned()));
    for command in ["tags big", "status", "verify"] {
        assert_eq!(shell.run_unread(&format!("flotillactl {command}")).await, (0, String::new()));
    }

    shell.expect("flotillactl repository delete --dry-run big", 0, &["big (201 tags", "would be deleted"]).await;
    for no in ["", "n", "yes, but"] {
        shell
            .on_terminal("flotillactl repository delete big", no, 1, &["Delete big (201 tags", "nothing was deleted"])
            .await;
    }
    shell.on_terminal("flotillactl repository delete big", "y", 0, &["big is deleted"]).await;
    assert!(
        !shell.on_terminal("flotillactl repository delete --yes b", "n", 0, &["b is deleted"]).await.contains("[y/N]")
    );
    shell.expect("flotillactl repository delete c", 0, &["c is deleted"]).await;
    assert_eq!(shell.run("flotillactl repository list --json").await, (0, "[]\n".to_owned()));
}

#[tokio::test]
async fn long_work_shows_a_bar_on_a_terminal_and_lines_elsewhere() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let (node, shell) = (&cluster.nodes[0], Shell::new(Path::new("/")).with("FLOTILLA_DATA", &cluster.nodes[0].data));
    for number in 0..16 {
        cluster.client().push_image("app", &format!("v{number}"), &format!("{number:x}").repeat(60_000)).await.unwrap();
    }
    let bar = ["reading blobs [=", "%, ", " kB of ", " left", "\x1b[2K", "0 differences"];
    shell.on_terminal("flotillactl verify --hash --rate 200KiB", "", 0, &bar).await;
    let lines =
        shell.expect("flotillactl verify --hash --rate 100KiB", 0, &["\nreading blobs: ", "%, ", " left\n"]).await;
    assert!(!lines.contains(['\x1b', '\r']), "{lines}");
    let drill = format!("flotilla restore --drill --hash {}", node.config.display());
    shell.on_terminal(&drill, "", 0, &["loading the snapshot [", "\x1b[2K", "0 differences"]).await;
}
