//! `flotillactl config export`, `plan` and `apply`.

use super::*;
use flotilla_client::config_files::read_directory;
use std::os::unix::fs::PermissionsExt as _;

const ACCOUNTS: &str = "robots:
  ci: {allow: ['pay/**:pull,push']}
webhooks:
  deploy: {origin: 'https://hooks.example.com', events: [push], authorization: true}
";
const SECRETS: &str = "webhooks/pay/deploy/url: https://hooks.example.com/hidden
webhooks/pay/deploy/authorization: Bearer hidden
";

async fn with_accounts() -> Site {
    let site = Site::with_team(1).await;
    site.write("teams/pay.yml", format!("{PAY}{ACCOUNTS}"));
    fs::write(site.path("secrets.yml"), SECRETS).unwrap();
    site.apply("--secrets ./secrets.yml").await;
    site
}

#[tokio::test]
async fn the_export_of_200_teams_builds_an_equal_cluster() {
    let (first, second) = tokio::join!(Site::empty(1, ""), Site::empty(3, ""));
    first.write("policy.yml", POLICY);
    first.write("robots.yml", "scanner: {allow: ['**:pull,scan'], life: never}");
    first.write("upstreams.yml", "- {name: ghcr.test, remoteurl: 'http://127.0.0.1:1', username: bot}");
    let mut secrets = "upstreams/ghcr.test/password: hidden\n".to_owned();
    for team in (0..199).map(|number| format!("team{number}")) {
        let retention = "retention: [{repositories: ['pay/**'], tags: ['pr-*'], last: 5}]\n";
        first.write(&format!("teams/{team}.yml"), format!("{PAY}{retention}{ACCOUNTS}").replace("pay", &team));
        secrets += &SECRETS.replace("pay", &team);
    }
    for site in [&first, &second] {
        fs::write(site.path("secrets.yml"), &secrets).unwrap();
    }
    first.apply("--secrets ./secrets.yml").await;

    // The last team is made by hand.
    first.ok("namespace create pay --owner ann --quota 1500MB").await;
    first
        .ask("ann", "CreateRobot", json!({"name": "ci", "allow": ["pay/**:push", "base/**:pull"], "life": "30d"}))
        .await;

    first.ok(&format!("config export {}", second.path("registry").display())).await;
    let exported = read_directory(&second.path("registry")).unwrap();
    assert_eq!(exported.len(), 203);
    assert_eq!(exported["policy.yml"], POLICY);
    assert!(!exported.values().any(|text| text.contains("hidden") || text.contains("flotilla_robot_")));

    second.fails("config apply ./registry --robot-secrets ./new", "lacks 399 secrets").await;
    second.apply("--secrets ./secrets.yml").await;
    second.ok("config export ./again").await;
    assert_eq!(read_directory(&second.path("again")).unwrap(), exported);
    second.push(&second.robot("team7/ci"), "team7/app", "v1").await;
    assert_eq!(fs::metadata(second.path("new/team7/ci.secret")).unwrap().permissions().mode() & 0o077, 0);

    let robot = second.robot("pay/ci");
    let version = second.ask("admin", "GetNamespace", json!({"namespace": "pay"})).await["version"].clone();
    assert!(second.apply("--secrets ./secrets.yml --prune").await.ends_with("applied 0 changes\n"));
    assert!(second.ok("config plan ./registry --exit-code").await.contains("no changes"));
    assert_eq!(second.robot("pay/ci"), robot);
    assert_eq!(second.ask("admin", "GetNamespace", json!({"namespace": "pay"})).await["version"], version);
    second.cluster.wait_equal_hash().await;
}

#[tokio::test]
async fn each_change_by_hand_is_drift_and_the_next_apply_undoes_it() {
    let site = with_accounts().await;
    fs::write(site.path("other.yml"), POLICY.replace("[auditor]", "[auditor, bob]")).unwrap();
    fs::write(site.path("empty.yml"), "rules: []").unwrap();
    for (command, expected) in [
        ("namespace transfer pay --owner carol --keep-team --yes", "- owner carol"),
        ("namespace quota pay 9TiB", "+ quota 1"),
        ("namespace quota pay 1025MiB", "- quota 1025MiB"),
        ("namespace apply pay ./empty.yml", "users: [\"bob\"]"),
        ("namespace create shop --owner bob", "not in teams/shop.yml"),
        ("policy apply ./other.yml", "auditors"),
        ("robot edit pay/ci --allow pay/**:pull,push,delete", "- robot pay/ci: pay/**:pull,push,delete"),
        ("robot rotate pay/ci --life never", "(life: never)"),
        ("robot delete pay/ci", "+ robot pay/ci"),
        ("robot create pay/other --allow pay/**:pull", "not in teams/pay.yml: robot pay/other"),
        ("robot create other --allow **:pull", "not in robots.yml: robot other"),
        ("webhook add pay chat https://hooks.example.com/chat --chat", "not in teams/pay.yml: webhook chat"),
        ("webhook delete pay deploy", "needs this in --secrets: webhooks/pay/deploy/url"),
    ] {
        site.ok(command).await;
        let plan = site.run("config plan ./registry --exit-code").await;
        assert!(plan.code == 3 && plan.stdout.contains(expected), "{command}: {}{}", plan.stdout, plan.stderr);

        // Only `--prune` removes anything.
        site.apply("--secrets ./secrets.yml").await;
        let stays = expected.starts_with("not in");
        assert_eq!(site.run("config plan ./registry --exit-code").await.code, if stays { 3 } else { 0 }, "{command}");
        site.apply("--prune").await;
        site.ok("config plan ./registry --exit-code").await;
    }

    fs::write(site.path("secrets.yml"), SECRETS.replace("com/hidden", "com/moved")).unwrap();
    let plan = site.ok("config plan ./registry --secrets ./secrets.yml --json").await;
    assert!(plan.contains("~ secrets of webhook deploy") && !plan.contains("moved"), "{plan}");
    let guess = json!({"files": {}, "secrets": {"webhooks/pay/deploy/url": "a guess"}});
    assert_eq!(site.call("auditor", "PlanConfiguration", guess).await.0, 403);
}

#[tokio::test]
async fn an_apply_makes_the_changes_of_its_plan_or_none() {
    let site = Site::with_team(1).await;
    site.write("teams/shop.yml", "owners: [bob]");
    let plan: Value = site.ok("config plan ./registry --json").await.parse().unwrap();
    let reviewed = format!("config apply ./registry --plan {}", plan["id"].as_str().unwrap());

    site.ok("namespace quota pay 2GiB").await;
    site.fails(&reviewed, "no longer those of that plan").await;
    site.fails("namespace show shop", "there is no namespace shop").await;
    site.ok("namespace quota pay 1GiB").await;
    site.ok(&reviewed).await;

    // The last file has a mistake that only the registry can see.
    site.write("teams/pay.yml", "owners: [carol]");
    site.write("teams/zoo.yml", "owners: [bob]\nwebhooks:\n  a: {origin: 'https://elsewhere.example.com'}\n");
    site.fails("config apply ./registry", "teams/zoo.yml:3: the policy allows no webhook").await;
    assert!(site.ok("namespace show pay").await.contains("owners: ann"));
}

/// With one file applied and not the other, bob could push.
#[tokio::test]
async fn the_policy_and_the_teams_change_in_one_log_entry() {
    let site = Site::with_team(1).await;
    let files = |member: &str, right: &str| {
        site.write("policy.yml", format!("{POLICY}groups: {{release: [{member}]}}\n"));
        site.write(
            "teams/pay.yml",
            format!("rules: [{{repositories: ['pay/**'], users: ['@release'], rights: [{right}]}}]"),
        );
    };
    files("carol", "push");
    site.apply("").await;

    let switches = async {
        for _ in 0..10 {
            for (member, right) in [("bob", "pull"), ("carol", "push")] {
                files(member, right);
                site.apply("").await;
            }
        }
    };
    let pushes = async {
        loop {
            let answer =
                site.send(&user("bob"), Method::POST, "/v2/pay/api/blobs/uploads/", "text/plain", String::new()).await;
            assert_eq!(answer.status, 401);
        }
    };
    tokio::select! { () = switches => {}, () = pushes => {} }
}

#[tokio::test]
async fn the_next_apply_delivers_a_secret_that_a_killed_one_has_lost() {
    let site = with_accounts().await;
    // That is what a kill between the request and the write leaves.
    fs::write(site.path("new/pay/ci.secret"), "").unwrap();
    assert!(site.apply("").await.contains("the secret of pay/ci is in"));
    site.push(&site.robot("pay/ci"), "pay/api", "v1").await;

    site.write("robots.yml", "mirror: {allow: ['**:pull']}");
    site.fails("config apply ./registry", "--robot-secrets").await;
    assert!(!site.ok("robot list").await.contains("mirror"));
}

#[tokio::test]
async fn retention_from_files_needs_its_confirmation_and_sees_all_files() {
    let site = Site::with_team(1).await;
    for tag in ["v1", "v2", "v3"] {
        site.push(&user("ann"), "pay/api", tag).await;
    }
    site.write("policy.yml", format!("{POLICY}retention: [{{repositories: ['**'], tags: ['v*'], last: 1}}]\n"));
    assert!(site.ok("config plan ./registry").await.contains("apply it with --remove 2"));
    site.fails("config apply ./registry", "--remove").await;

    site.write("teams/pay.yml", format!("{PAY}immutable: [{{repositories: ['pay/**'], tags: ['v*']}}]\n"));
    assert!(site.apply("").await.contains("would remove 0 of 3 tags"));
}

#[tokio::test]
async fn files_as_people_save_them_work_and_can_be_checked_without_a_server() {
    let site = Site::empty(1, "").await;
    site.write("policy.yaml", format!("\u{feff}---\r\nversion: 17\r\n{}", POLICY.replace('\n', "\r\n")));
    site.write("teams/pay.yml", Vec::from_iter(format!("\u{feff}{PAY}").encode_utf16().flat_map(u16::to_le_bytes)));
    site.write("README.md", "Ask the platform team.");
    site.write(".github/workflows/registry.yml", "on: push");
    site.apply("--source https://git.example.com/registry").await;
    site.ok("config plan ./registry --exit-code").await;
    let settings = site.ask("ann", "GetNamespace", json!({"namespace": "pay"})).await;
    assert_eq!(settings["managed_in"], "https://git.example.com/registry");

    let check = async || {
        let mut command = std::process::Command::new(&site.node().program);
        flotilla_tests::process::output(command.args(["config", "check"]).arg(site.path("registry")), LIMIT)
            .await
            .unwrap()
    };
    assert_eq!(check().await.stdout, b"the policy and 1 team are valid\n");
    site.write("teams/pay.yml", PAY.replace("[pull]", "[pul]"));
    let refusal = check().await;
    assert_eq!(refusal.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("registry/teams/pay.yml:4: unknown right `pul`"));
}

#[tokio::test]
async fn the_plan_warns_of_a_robot_that_reaches_other_teams_and_of_the_loss_of_an_admin() {
    let site = Site::with_team(1).await;
    site.write("teams/pay.yml", format!("{PAY}robots: {{ci: {{allow: ['pay/**:push', 'shop/**:push']}}}}"));
    site.write("robots.yml", "applier: {allow: ['gitops:pull']}");
    site.write("policy.yml", POLICY.replace("admins: [", "admins: ['robot:applier', "));
    let warning = "the robot pay/ci has a permission outside its namespace: shop/**:push";
    assert!(site.apply("").await.contains(warning));

    site.write("robots.yml", "{}");
    let plan = site.ok("config plan ./registry --prune").await;
    assert!(plan.contains("the robot applier is an admin, and is deleted") && !plan.contains(warning), "{plan}");
}
