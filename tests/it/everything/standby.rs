//! The promise of a second site: whenever the rule is up to date, both sites serve each digest in use, with the same verdict. A
//! takeover loses nothing, although the standby's rules are stricter.

use super::{
    Story,
    content::Content,
    findings::PROMOTED,
    guards::UNSIGNED,
    owner::{OWN, team_document},
    policy::{APP, CACHED, Policy, SIGNED},
    registry::{BUILDER, OBSERVER},
    site::{GRACE, PUSH_TIME, seconds},
};
use flotilla_tests::{
    cluster::{Cluster, Storage},
    relay::{Line, Relay},
    stateless::Stateless,
    wait::{PATIENCE, saw},
    wait_for,
};
use http::Method;
use rand::seq::SliceRandom;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, time::Duration};

pub const ACCOUNT: &str = "robot:from-east";
/// Time for which clients work during each incident.
const WORK: Duration = Duration::from_secs(3);

pub struct Standby {
    cluster: Cluster,
    stateless: Stateless,
    line: Relay,
    /// Images that are reported as running only there.
    runs: Vec<(&'static str, Content)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Incident {
    CutLine,
    LoseStandbysStore,
    RestoreStandby,
    RestoreHome,
    Failover,
}

impl Story {
    pub async fn play_with_standby(&mut self) -> Standby {
        self.push_running_images().await;
        let mut standby = self.add_standby().await;
        self.compare_sites(&mut standby, false).await;
        let mut incidents = [
            Incident::CutLine,
            Incident::LoseStandbysStore,
            Incident::RestoreStandby,
            Incident::RestoreHome,
            Incident::Failover,
        ];
        incidents.shuffle(&mut self.random);
        for incident in incidents {
            self.tell(format!("{incident:?}"));
            match incident {
                Incident::CutLine => {
                    standby.line.set(Line::Cut);
                    self.push_running_images().await;
                    self.play_for(WORK).await;
                }
                Incident::LoseStandbysStore => self.lose_store_of(&standby).await,
                Incident::RestoreStandby => {
                    standby.cluster.nodes[0].kill();
                    standby.cluster.wipe(0).unwrap();
                    self.play_for(WORK).await;
                    standby.cluster.restart(0).await.unwrap();
                }
                Incident::RestoreHome => self.restore().await,
                Incident::Failover => self.fail_over_and_back(&mut standby).await,
            }
            standby.line.set(Line::FAST);
            self.compare_sites(&mut standby, incident == Incident::RestoreHome).await;
        }
        standby
    }

    /// The rule begins by a reload.
    async fn add_standby(&mut self) -> Standby {
        let sections = json!({
            "auth": {"local": {"enabled": true}, "htpasswd": {"realm": "story", "path": self.site.passwords.path()}},
            "audit": {"enabled": true},
            "gc": {"unsafedelays": true, "grace": seconds(GRACE), "promise": seconds(PUSH_TIME), "deleteuntagged": seconds(GRACE)},
        });
        let cluster =
            Cluster::builder().nodes(1).sections(&serde_yaml_ng::to_string(&sections).unwrap()).start().await.unwrap();
        let node = &cluster.nodes[0];
        crate::access::apply(node, json!({"rules": [], "admins": [ACCOUNT]}).to_string()).await;
        let robot: Value = serde_json::from_str(
            &node.ask(&["robot", "create", "from-east", "--allow", "**:pull,push,delete,scan", "--json"]).await,
        )
        .unwrap();
        let line = Relay::start(&node.http).await.unwrap();
        let rule = json!({
            "name": "west", "to": format!("http://{}", line.listen), "repositories": ["**"], "failover": true, "access": true,
            "username": "from-east", "password": robot["secret"],
        });
        for node in &self.site.cluster.nodes {
            fs::write(
                &node.config,
                format!("{}replication: {{rules: [{rule}]}}\n", fs::read_to_string(&node.config).unwrap()),
            )
            .unwrap();
        }
        let stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();
        Standby { cluster, stateless, line, runs: Vec::new() }
    }

    /// From now on, the requests of the story go to the other site.
    fn switch_sites(&mut self, standby: &mut Standby) {
        std::mem::swap(&mut self.site.cluster, &mut standby.cluster);
        std::mem::swap(&mut self.site.stateless, &mut standby.stateless);
    }

    /// The directory is gone for a while, as if it were unmounted.
    async fn lose_store_of(&mut self, standby: &Standby) {
        let Storage::Directory(store) = &standby.cluster.storage else { unreachable!("the default") };
        let away = store.with_extension("away");
        fs::rename(store, &away).unwrap();
        fs::write(store, "nothing can be created below a file").unwrap();

        wait_for("a rule that is not up to date", PATIENCE, || async {
            let problem = self.site.operate("replication status").await.err()?.to_string();
            problem.contains("cannot read its blob store").then_some(())
        })
        .await;
        let takeover = standby.cluster.nodes[0].operate(&["replication", "takeover", "west"], PATIENCE).await.unwrap();
        if !String::from_utf8_lossy(&takeover.stderr).contains("cannot read its blob store") {
            self.violation("a move to a site without its store is not refused", format!("{takeover:?}"));
        }
        self.play_for(WORK).await;

        fs::remove_file(store).unwrap();
        fs::rename(away, store).unwrap();
    }

    /// An operator has given the standby rules that keep next to nothing, and notices that only after the takeover.
    async fn take_over_with_stricter_rules(&mut self) {
        let usual = self.policy;
        self.apply(Policy { undo: usual.undo, ..usual.strictest() }).await.unwrap();
        self.apply_team_document(&json!({"retention": [{"repositories": [OWN], "tags": ["*"], "pushed": "1s"}]})).await;
        self.site.operate("replication takeover west --force").await.unwrap();

        let problems = self.site.read("status").await["problems"].to_string();
        if !problems.contains("this site has taken over") {
            self.violation("the retention of a new home does not wait for an operator", problems);
        }

        self.apply(usual).await.unwrap();
        self.apply_team_document(&team_document()).await;
        self.site.operate("gc resume").await.unwrap();
    }

    async fn fail_over_and_back(&mut self, standby: &mut Standby) {
        let mut withdrawn = Content::image("withdrawn");
        withdrawn.sign(&self.site.key);
        self.site.push(SIGNED, Some("v-withdrawn"), &withdrawn).await.unwrap();
        self.compare_sites(standby, false).await;
        standby.line.set(Line::Cut);

        self.switch_sites(standby);
        self.take_over_with_stricter_rules().await;
        let fix = Content::index("fix");
        let report = json!({"images": [format!("{APP}@{}", fix.digest()), format!("{SIGNED}@{}", withdrawn.digest())]})
            .to_string();
        self.site
            .send(self.reporter.as_ref().unwrap(), Method::POST, "/api/v1/running/west", "application/json", &report)
            .await
            .expect(200)
            .unwrap();
        self.site.push(APP, None, &fix).await.unwrap();
        let signature = format!("/v2/{SIGNED}/manifests/{}.sig", withdrawn.digest().replace(':', "-"));
        self.site.ask(BUILDER, Method::DELETE, &signature).await.expect(202).unwrap();
        self.switch_sites(standby);
        standby.runs = vec![(APP, fix), (SIGNED, withdrawn.clone())];

        standby.line.set(Line::FAST);
        self.compare_sites(standby, false).await;
        self.tell("failback");
        self.site.operate("replication takeover west").await.unwrap();
        self.site.operate("gc resume").await.unwrap();
        self.compare_sites(standby, false).await;
        self.check_documents().await;
        let pulled = self.site.download(SIGNED, None, &withdrawn).await;
        self.expect_refusal(pulled, "sign");
    }

    /// The operator confirms the deletes of clients. After a restore of the home, it also has the last word on what is held.
    async fn wait_until_up_to_date(&self, is_restored: bool) {
        wait_for("the rule", PATIENCE, || async { self.site.operate("replication run west").await.ok() }).await;
        wait_for("up to date", 3 * PATIENCE, || async {
            let printed = self.site.next_node().operate(&["replication", "status", "--json"], PATIENCE).await.ok()?;
            let rule = serde_json::from_slice::<Value>(&printed.stdout).ok()?["rules"][0].take();
            saw(format_args!("{rule}"));
            if rule["stopped_deletes"] != 0 {
                self.site.operate("replication run west --delete").await.ok()?;
            }
            if rule["held"] != 0 && is_restored {
                self.site.operate("replication run west --overwrite").await.ok()?;
            }
            (rule["waiting"] == 0).then_some(())
        })
        .await;
    }

    async fn compare_sites(&mut self, standby: &mut Standby, is_restored: bool) {
        self.wait_until_up_to_date(is_restored).await;
        self.observe().await;
        let running =
            self.images.iter().filter(|image| image.is_present && image.is_running && image.repository != CACHED);
        let mut paths = vec![format!("/v2/{PROMOTED}/manifests/candidate"), format!("/v2/{UNSIGNED}/manifests/v1")];
        for (repository, content) in running
            .map(|image| (image.repository, &image.content))
            .chain(standby.runs.iter().map(|(name, content)| (*name, content)))
        {
            let manifests = content.platforms.iter().chain([&content.manifest]);
            paths.extend(manifests.map(|manifest| format!("/v2/{repository}/manifests/{}", manifest.digest)));
            paths.push(format!("/v2/{repository}/blobs/{}", content.blobs[1].digest));
        }
        let mut verdicts = BTreeMap::<&String, Vec<u16>>::new();
        for _site in 0..2 {
            for path in &paths {
                verdicts
                    .entry(path)
                    .or_default()
                    .push(self.site.ask(OBSERVER, Method::GET, path).await.status.as_u16());
            }
            self.check_leaver().await;
            self.switch_sites(standby);
        }
        self.tell(format!("up to date: compared {} answers", verdicts.len()));
        for (path, answers) in verdicts {
            if answers.iter().any(|status| *status != answers[0] || ![200, 403].contains(status)) {
                self.violation("the sites differ although the rule is up to date", format!("{path}: {answers:?}"));
            }
        }
    }
}
