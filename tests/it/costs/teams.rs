//! Costs of a large policy, and of many teams.

use super::*;

#[tokio::test]
async fn a_large_policy_does_not_slow_down_pulls() {
    let with_rules = async |rules: usize, groups: usize| {
        let site = Site::prepare(Cluster::builder().nodes(1), "").start().await;
        let others = (1..rules)
            .map(|n| format!("- {{repositories: '{{t}}/service-{n}/**', users: '@team-{{t}}', rights: push}}\n"));
        let groups: String = (1..groups).map(|n| format!("team-{n}: [ann], ")).collect();
        let last = "- {repositories: '{t}/**', users: '@team-{t}', rights: [push, delete]}";
        let policy = format!("groups: {{{groups}team-bench: [ann]}}\nrules:\n{}{last}", others.collect::<String>());
        apply(&site.cluster.nodes[0], policy).await;
        site.cluster
    };
    let pair = async || [with_rules(1, 1).await, with_rules(1_000, 200).await];
    let ratio = cpu_ratio_of(pair, "manifest-tag --user ann --password secret").await;
    let mut results = Results::default();
    results.ratio("CPU of a manifest GET under 1,000 rules and 200 groups", ratio, 1.0);
    results.check();
}

#[tokio::test]
async fn many_documents_do_not_slow_down_pulls() {
    let with_documents = async |count: usize| {
        let site = Site::prepare(Cluster::builder().nodes(1), "").start().await;
        site.name_owners(&[]).await;
        for namespace in (1..count).map(|n| format!("team-{n}")).chain(["bench".to_owned()]) {
            let all = format!("{namespace}/**");
            let document = json!({
                "rules": [{"repositories": all, "users": "kim", "rights": ["push", "delete"]}],
                "retention": [{"repositories": all, "tags": "pr-*", "pulled": "14d"}],
                "trust": [{"repositories": all, "severity": "high", "mode": "warn"}],
            });
            let request = json!({"namespace": namespace, "text": document.to_string(), "replaces": 0});
            site.operate("ann", "ApplyNamespace", request).await.expect(200).unwrap();
        }
        site.cluster
    };
    let pair = async || [with_documents(1).await, with_documents(1_000).await];
    let ratio = cpu_ratio_of(pair, "manifest-tag --user kim --password secret").await;
    let mut results = Results::default();
    results.ratio("CPU of a manifest GET under 1,000 documents", ratio, 1.0);
    results.check();
}

/// Seconds of a `policy plan`, and of the CPU in an idle minute. Each team has a rule, 20 members and a robot.
async fn costs_of_teams(teams: usize) -> [f64; 2] {
    let mut site = Site::prepare(Cluster::builder().nodes(1), "").start().await;
    let rules =
        (0..teams).map(|n| json!({"repositories": format!("t{n}/**"), "users": format!("@lead-{n}"), "rights": "own"}));
    let rules = Vec::from_iter(rules.chain([json!({"repositories": "**", "users": "ann", "rights": "own"})]));
    let groups = Value::from_iter((0..teams).map(|n| (format!("lead-{n}"), ["bob"])));
    apply(&site.cluster.nodes[0], "rules: [{repositories: '**', users: ann, rights: own}]").await;
    for n in 0..teams {
        let members = Vec::from_iter((0..20).map(|member| format!("ldap:u{n}-{member}")));
        let text =
            json!({"rules": [{"repositories": format!("t{n}/**"), "users": members, "rights": "push"}]}).to_string();
        let document = json!({"namespace": format!("t{n}"), "text": text, "replaces": 0});
        site.operate("ann", "ApplyNamespace", document).await.expect(200).unwrap();
        let robot = json!({"name": "ci", "allow": [format!("t{n}/**:push")]});
        site.operate("ann", "CreateRobot", robot).await.expect(200).unwrap();
    }

    let node = &mut site.cluster.nodes[0];
    apply(node, json!({"groups": groups, "rules": rules}).to_string()).await;
    let file = node.config.with_extension("policy");
    let mut plans = Vec::new();
    for _ in 0..5 {
        plans.push(seconds(node.ask(&["policy", "plan", file.to_str().unwrap()])).await);
    }

    let pid = node.process().pid();
    let before = cpu_seconds(pid);
    // This is the window of the measurement.
    tokio::time::sleep(Duration::from_secs(60)).await;
    [quantile(plans, 50), cpu_seconds(pid) - before]
}

fn cpu_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let user_and_system = stat.rsplit(')').next().unwrap().split_whitespace().skip(11).take(2);
    user_and_system.map(|ticks| ticks.parse::<f64>().unwrap() / 100.0).sum()
}

#[tokio::test]
async fn ten_times_the_teams_cost_at_most_in_proportion() {
    // A policy has at most 5,000 rules, and one is not for a team.
    let [few, many] = [costs_of_teams(500).await, costs_of_teams(4_999).await];
    println!("seconds of a plan and of an idle minute: {few:.2?} and {many:.2?}");

    let mut results = Results::default();
    results.add("time of policy plan", many[0] / few[0], 15.0);
    results.add("CPU of an idle node", many[1] / few[1], 2.0);
    results.check();
}
