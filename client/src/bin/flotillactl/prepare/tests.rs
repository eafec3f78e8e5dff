//! Modes, pipes and a running cluster are tested with the steps of `docs/production.md`.

use super::*;
use clap::{Command, FromArgMatches as _};
use tempfile::TempDir;

fn folder_with_inputs() -> TempDir {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("users"), "ann:$2y$04$hash\n").unwrap();
    fs::write(folder.path().join("keys"), "\u{feff}export ID=a\r\nSECRET=export b").unwrap();
    folder
}

/// The `words` are separated by commas, and `@` stands for the folder.
fn prepare(folder: &TempDir, words: &str) -> anyhow::Result<()> {
    update(folder, &format!("--bucket=images,--region=north,--users=@/users,{words}"))
}

fn update(folder: &TempDir, words: &str) -> anyhow::Result<()> {
    let all = format!("prepare,@/out,{words}");
    let all = all.split(',').map(|word| word.replace("@/", &format!("{}/", folder.path().display())));
    let command = Arguments::augment_args(Command::new("prepare")).args_override_self(true);
    run(&Arguments::from_arg_matches(&command.try_get_matches_from(all)?)?)
}

fn written(folder: &TempDir, file: &str) -> String {
    fs::read_to_string(folder.path().join("out").join(file)).expect(file)
}

#[test]
fn bad_input_is_refused_and_leaves_nothing() {
    let folder = folder_with_inputs();
    for (words, reason) in [
        ("a,b", "1, 3, 5 or 7"),
        ("a,b,A.", "named twice"),
        ("::1,b,0::1", "named twice"),
        ("../a", "not a host name"),
        ("a:5100", "not a host name"),
        ("*.example", "one machine"),
        ("0.0.0.0", "one machine"),
        ("pki", "folder of the CA"),
        ("a=zone a", "one word"),
        (format!("a={}", "z".repeat(64)).as_str(), "at most 63 bytes"),
        ("a,--bucket=arn:aws:s3:::images", "not the name of a bucket"),
        ("a,--second-bucket=images", "of its own"),
        ("a,--region=", "not a region"),
        ("a,--endpoint=minio:9000", "like https://"),
        ("a,--endpoint=http://id:secret@minio", "--environment"),
        ("a,--balancer=proxy.example", "IP address or a network"),
        ("a,--users=@/keys", "no user who could log in"),
    ] {
        let error = prepare(&folder, words).expect_err(words).to_string();
        assert!(error.contains(reason), "{words}: {error}");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2, "{words}");
    }
}

#[test]
fn keys_are_named_after_their_hosts() {
    let folder = folder_with_inputs();
    prepare(&folder, "node-2.example,node-1.example.,10.0.0.1,fd00::1,reg.a.example,reg.b.example,ca-1").unwrap();

    for (host, name) in [
        ("node-2.example", "node-2"),
        ("node-1.example", "node-1"),
        ("10.0.0.1", "10.0.0.1"),
        ("fd00__1", "fd00__1"),
        ("reg.b.example", "node-reg.b.example"),
        ("ca-1", "node-ca-1"),
    ] {
        assert_eq!(written(&folder, &format!("{host}/node.key")), written(&folder, &format!("pki/{name}.key")));
    }
}

#[test]
fn no_node_gets_the_key_of_the_ca() {
    let folder = folder_with_inputs();
    prepare(&folder, "CA.example").unwrap();
    assert_eq!(written(&folder, "CA.example/node.key"), written(&folder, "pki/node-CA.example.key"));

    // The copy stands for a file system that ignores the case of names.
    let pki = folder.path().join("out/pki");
    fs::copy(pki.join("ca.key"), pki.join("same.key")).unwrap();
    let error = pki::create_certificate(&pki, "same", vec!["a.example".to_owned()]).unwrap_err();
    assert!(error.to_string().contains("is the key of the CA"), "{error}");
    assert!(!pki.join("same.pem").exists());
}

#[test]
fn variables_for_a_shell_are_written_for_systemd() {
    let folder = folder_with_inputs();
    prepare(&folder, "a,--environment=@/keys").unwrap();
    assert_eq!(written(&folder, "a/environment"), "ID=a\nSECRET=\"export b\"\n");
}

#[test]
fn a_missing_balancer_does_not_declare_that_there_is_none() {
    let folder = folder_with_inputs();
    prepare(&folder, "a").unwrap();
    assert!(!written(&folder, "a/config.yml").contains("trustedproxies"));
}

#[test]
fn the_second_store_can_be_at_another_service() {
    let folder = folder_with_inputs();
    prepare(&folder, "a,--second-bucket=images,--second-endpoint=https://far.example/").unwrap();

    let config = written(&folder, "a/config.yml");
    let (first, second) = config.split_once("backup:").unwrap();
    assert!(!first.contains("regionendpoint"), "{first}");
    assert!(second.contains(r#"regionendpoint: "https://far.example""#), "{second}");
}

#[test]
fn a_new_host_takes_the_zone_and_the_edited_settings_of_the_one_that_it_replaces() {
    let folder = folder_with_inputs();
    prepare(&folder, "a=north,b=south,c=west,--environment=@/keys").unwrap();
    let edit = |file: &str, text: String| fs::write(folder.path().join("out").join(file), text).unwrap();
    edit("c/config.yml", written(&folder, "c/config.yml") + "log: {level: debug} # mine\n");
    edit("haproxy.cfg", written(&folder, "haproxy.cfg") + "\nbackend other\n    server x x:80\n");
    let old_key = written(&folder, "c/node.key");

    update(&folder, "--add=c.new,--remove=C").unwrap();
    let peers = r#"peers: ["a:5100","b:5100","c.new:5100"]"#;
    let config = written(&folder, "c.new/config.yml");
    for line in [r#"advertise: "c.new:5100""#, r#"zone: "west""#, peers, "debug} # mine", r#"addr: ":5000""#] {
        assert!(config.contains(line), "{line} is not in {config}");
    }
    assert!(written(&folder, "a/config.yml").contains(peers));
    assert_eq!(written(&folder, "c.new/environment"), written(&folder, "a/environment"));
    assert_ne!(written(&folder, "c.new/node.key"), old_key);
    assert!(!folder.path().join("out/c").exists());

    let haproxy = written(&folder, "haproxy.cfg");
    let servers = haproxy.lines().filter_map(|line| line.trim().strip_prefix("server ")?.split(' ').nth(1));
    assert_eq!(Vec::from_iter(servers), ["a:5000", "b:5000", "c.new:5000", "x:80"]);
    assert!(haproxy.contains("\n    bind :443 ssl"));
}

#[test]
fn a_renewal_keeps_the_keys() {
    let folder = folder_with_inputs();
    prepare(&folder, "reg.a.example").unwrap();
    update(&folder, "--add=reg.b.example").unwrap();
    let files = || ["key", "pem"].map(|ending| written(&folder, &format!("reg.a.example/node.{ending}")));
    let [key, certificate] = files();

    update(&folder, "--renew").unwrap();
    let [new_key, new_certificate] = files();
    assert!(new_key == key && new_certificate != certificate);
}

#[test]
fn a_bad_update_changes_nothing() {
    let folder = folder_with_inputs();
    assert!(update(&folder, "--renew").unwrap_err().to_string().contains("no pki/ca.key"));
    prepare(&folder, "a=north,b=south,c=west").unwrap();
    let config = written(&folder, "b/config.yml").replace(r#"["a:5100","b:5100","c:5100"]"#, "\n    - a:5100");
    fs::write(folder.path().join("out/b/config.yml"), config).unwrap();

    for (words, reason) in [
        ("--add=A=north", "named twice"),
        ("--add=d", "d=ZONE"),
        ("--add=../d=north", "not a host name"),
        ("--remove=d", "only a, b, c"),
        ("--add=c,--remove=c", "has a folder already"),
        ("--add=d=east", "on one line"),
        ("--add=d=east,--bucket=other", "cannot be used with"),
    ] {
        let error = update(&folder, words).expect_err(words).to_string();
        assert!(error.contains(reason), "{words}: {error}");
        assert_eq!(fs::read_dir(folder.path().join("out")).unwrap().count(), 5, "{words}");
    }
}
