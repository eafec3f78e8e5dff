//! The golden data of the features from level 5 on: a home with a second store, and its standby. As in the parent module, each
//! `fill` runs with the programs of a release, and each `check` with those of this version.

mod images;
pub(in crate::releases) mod interfaces;
mod pairing;
pub(super) mod teams;

use super::*;
use crate::releases::prepare;
use flotilla_tests::{
    cluster::Cluster,
    mock::{Asked, Mock, forward, header, reply},
};
use std::collections::BTreeMap;

/// The first feature level with these features.
pub(in crate::releases) const LEVEL: u32 = 5;
/// Names of the golden files.
pub(in crate::releases) const HOME_FILE: &str = "home.tar.gz";
const STANDBY_FILE: &str = "standby.tar.gz";
/// Folder of the second store, beside the first one.
const SECOND_STORE: &str = "second";

const POLICY: &str = r#"admins: [root, "robot:from-east"]
rules:
  - {repositories: ["prod/**"], users: [$all], rights: [push, delete]}
  - {repositories: ["pay/**"], users: [ann, eve], rights: [own]}
owners: {webhooks: ["http://hooks.test"]}
undo: 30d
"#;

/// Commands whose answers this version must repeat.
const COMMANDS: [&str; 8] = [
    "namespace list",
    "namespace get pay",
    "namespace activity pay",
    "repository describe pay/api",
    "account show eve",
    "running list",
    "repository trash",
    "trust find openssl",
];

/// Secrets and answers that the release has given to its clients.
#[derive(Serialize, Deserialize)]
struct Facts {
    /// The header `Authorization` of a team's robot.
    team_robot: String,
    /// The whole report of a scan.
    report: Value,
    answers: BTreeMap<String, Value>,
}

/// Two single nodes. The stored URLs of the standby and of a webhook have fixed hosts, which the home reaches through a proxy.
struct Sites {
    home: Registry,
    standby: Registry,
    proxy: Mock,
}

impl Sites {
    async fn prepare(program: &Path) -> Self {
        let [mut home, standby] = [(); 2].map(|()| {
            let mut cluster = prepare(Cluster::builder(), 1);
            cluster.nodes[0].program = program.to_owned();
            let registry = Registry { cluster };
            registry.configure("auth", &teams::settings(&registry));
            registry
        });

        let standby_address = standby.node().http.clone();
        let route = move |mut request: Asked| {
            // The standby would otherwise ask for passwords over HTTPS.
            request.headers_mut().insert("x-forwarded-proto", "http".parse().unwrap());
            let address = standby_address.clone();
            async move {
                match header(&request, "host") {
                    pairing::STANDBY_HOST => forward(address, request).await,
                    _ => reply(200, &[], ""),
                }
            }
        };
        let proxy = Mock::start(route).await.unwrap();
        home.cluster.nodes[0].environment =
            vec![("HTTP_PROXY".to_owned(), proxy.url.clone()), ("NO_PROXY".to_owned(), "localhost".to_owned())];

        let second_store = home.cluster.dir().join(SECOND_STORE);
        fs::create_dir(&second_store).unwrap();
        home.configure("backup", &json!({"store": {"filesystem": {"rootdirectory": second_store}}}));
        home.configure("replication", &pairing::settings(&home));
        Self { home, standby, proxy }
    }

    async fn unpack(release: Release) -> (Self, Facts) {
        let sites = Self::prepare(&server()).await;
        load_files(&sites.home.cluster, &golden(release, HOME_FILE));
        load_files(&sites.standby.cluster, &golden(release, STANDBY_FILE));
        let facts = serde_json::from_slice(&fs::read(sites.home.cluster.dir().join(FACTS)).unwrap()).unwrap();
        (sites, facts)
    }

    /// Starts both sites for the first time, and uses each feature.
    async fn fill(&mut self) -> Facts {
        teams::write_passwords(&self.standby);
        self.standby.start().await;
        pairing::create_account(self).await;

        teams::write_passwords(&self.home);
        self.home.start().await;
        self.home.run(&format!("policy apply {}", policy::write(&self.home, POLICY))).await;
        let report = images::fill(&self.home).await;
        let team_robot = teams::fill(self).await;
        pairing::fill(self, &team_robot).await;

        let mut answers = BTreeMap::new();
        for command in COMMANDS {
            answers.insert(command.to_owned(), self.ask_home(command).await);
        }
        self.home.run("store status --wait").await;
        Facts { team_robot, report, answers }
    }

    async fn ask_home(&self, command: &str) -> Value {
        let mut answer = self.home.ask(command).await;
        if command == "running list" {
            // The rule reports the images that the standby uses as a further source, at any moment.
            answer.as_array_mut().unwrap().retain(|source| source["by"] != "replication:west");
        }
        // Releases up to 0.4.0 did not list the rules that name an account.
        if let Some(Value::Array(items)) = answer.get_mut("left_behind") {
            items.retain(|item| !item.as_str().unwrap().contains("of the policy"));
        }
        answer
    }

    /// Checks all that a restore of the home keeps, too.
    async fn check_home(&self, facts: &Facts) {
        for (command, released) in &facts.answers {
            reports::assert_includes(&self.ask_home(command).await, released, &format!("{command}: "));
        }
        teams::check_rights(&self.home, &facts.team_robot).await;
        teams::check_robot_cannot_push(&self.home, &facts.team_robot).await;
        images::check(&self.home, &facts.report).await;
        assert_eq!(self.home.ask("verify --hash").await["differences_all"], 0);
    }
}

/// Writes the golden files of a release, whose server is `program`.
pub(in crate::releases) async fn pack(release: Release, program: &Path) {
    let mut sites = Sites::prepare(program).await;
    let facts = sites.fill().await;
    sites.home.stop().await;
    sites.standby.stop().await;

    fs::write(sites.home.cluster.dir().join(FACTS), serde_json::to_string_pretty(&facts).unwrap()).unwrap();
    store_files(&sites.standby.cluster, &golden(release, STANDBY_FILE));
    store_files(&sites.home.cluster, &golden(release, HOME_FILE));
}

/// Upgrades only the home, and in another run only the standby. The other site stays with `program`.
pub(in crate::releases) async fn upgrade_one_site(release: Release, program: &Path) {
    for upgrades_home in [true, false] {
        let (mut sites, facts) = Sites::unpack(release).await;
        let stays = if upgrades_home { &mut sites.standby } else { &mut sites.home };
        program.clone_into(&mut stays.cluster.nodes[0].program);
        sites.standby.start().await;
        sites.home.start().await;

        let upgraded = if upgrades_home { &sites.home } else { &sites.standby };
        upgraded.until("cluster upgrade", |upgrade| upgrade["level"] == FEATURE_LEVEL).await;
        pairing::check_standby(&sites.standby, &facts.team_robot).await;
        pairing::check_block(&sites).await;
        pairing::check_takeover(&sites).await;
    }
}

fn releases() -> impl Iterator<Item = Release> {
    RELEASES.into_iter().filter(|release| release.feature_level >= LEVEL)
}

#[tokio::test]
async fn the_paired_sites_of_each_release_open() {
    for release in releases() {
        let (mut sites, facts) = Sites::unpack(release).await;

        // The home is down, so the standby can know its role and the rights only from its own data.
        sites.standby.start().await;
        pairing::check_standby(&sites.standby, &facts.team_robot).await;
        teams::check_robot_cannot_push(&sites.standby, &facts.team_robot).await;

        sites.home.start().await;
        sites.check_home(&facts).await;
        teams::check_webhook(&sites).await;
        sites.home.run("store status --wait").await;

        for site in [&sites.standby, &sites.home] {
            site.until("cluster upgrade", |upgrade| upgrade["level"] == FEATURE_LEVEL).await;
        }
        pairing::check_block(&sites).await;
        pairing::check_takeover(&sites).await;
    }
}

#[tokio::test]
async fn the_second_store_of_each_release_is_restored() {
    for release in releases() {
        let (mut sites, facts) = Sites::unpack(release).await;
        let home = &mut sites.home;

        // The data directory of a single node is in its store.
        fs::remove_dir_all(home.cluster.dir().join("store")).unwrap();
        let (code, printed) = home.node().command("restore", &["--second", "--force"]).await;
        assert_eq!(code, 0, "{printed}");

        home.start().await;
        sites.check_home(&facts).await;
    }
}
