//! An administrator who revokes access, renames a namespace and applies files from Git in each round.

use super::*;
use flotilla_tests::http::Client;

/// Credentials that could once pull from a repository, and must never again.
struct Revoked {
    description: String,
    authorization: String,
    repository: String,
}

pub(super) struct Admin {
    /// Has the files for `config apply` in `registry`, and the secrets of new robot accounts in `secrets`.
    directory: tempfile::TempDir,
    /// The text of `robots.yml`. An apply deletes the robot accounts that it lacks.
    robots_file: String,
    revoked: Vec<Revoked>,
    /// The access of the current team, which the next apply revokes by removing its file.
    team_access: Vec<Revoked>,
    /// The images of the namespace that is renamed in each round, under their current names.
    renamed: Vec<Image>,
}

impl Admin {
    /// Revokes some access before the upgrade.
    pub(super) async fn start(site: &Site) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let robots_file = format!("{LOAD_ROBOT}: {{allow: ['**:pull,push']}}\n");
        let mut admin =
            Self { directory, robots_file, revoked: Vec::new(), team_access: Vec::new(), renamed: Vec::new() };
        push_kept(site, "base/os", 0).await;
        admin.renamed.push(push_kept(site, "renamed-0/app", 0).await);
        admin.revoke_accounts(site, 0).await;
        admin
    }

    pub(super) async fn make_changes(&mut self, site: &Site, round: u64) {
        self.rename_namespace(site, round).await;
        self.replace_team(site, round).await;
        self.revoke_accounts(site, round).await;
    }

    /// Asks each member and each stateless node.
    pub(super) async fn assert_changes_hold(&self, site: &Site) {
        for node in site.cluster.nodes.iter().chain(&site.stateless.nodes) {
            load::assert_all_pull(&node.client().with_authorization(&site.login()), &self.renamed).await;
            for revoked in &self.revoked {
                let status = revoked.pull_status(node.client()).await;
                assert_eq!(status, 401, "{} at {}", revoked.description, node.cluster);
            }
        }
    }

    async fn rename_namespace(&mut self, site: &Site, round: u64) {
        let old = format!("renamed-{}", round - 1);
        let new = format!("renamed-{round}");
        operate(&site.cluster, &format!("namespace rename {old} {new} --forward 5m --yes")).await;
        load::assert_all_pull(&site.stateless.client().with_authorization(&site.login()), &self.renamed).await;

        let repository = format!("{new}/app");
        self.renamed.iter_mut().for_each(|image| image.repository.clone_from(&repository));
        self.renamed.push(push_kept(site, &repository, round).await);
    }

    /// Applies files with a new team instead of the last one. A team has a robot account and a member, who stays a user.
    async fn replace_team(&mut self, site: &Site, round: u64) {
        let team = format!("team-{round}");
        let member = format!("member-{round}");
        let member_login = add_user(site, &member).await;
        let files = self.directory.path().join("registry");
        let secrets = self.directory.path().join("secrets");

        let settings = json!({
            "rules": [{"repositories": [format!("{team}/**")], "users": [member], "rights": ["pull"]}],
            "robots": {"ci": {"allow": [format!("{team}/**:pull")]}},
        });
        fs::create_dir_all(files.join("teams")).unwrap();
        fs::write(files.join("policy.yml"), POLICY).unwrap();
        fs::write(files.join("robots.yml"), &self.robots_file).unwrap();
        fs::write(files.join(format!("teams/{team}.yml")), settings.to_string()).unwrap();
        if !self.team_access.is_empty() {
            fs::remove_file(files.join(format!("teams/team-{}.yml", round - 1))).unwrap();
        }

        let apply = format!("config apply {} --prune --robot-secrets {}", files.display(), secrets.display());
        operate(&site.cluster, &apply).await;
        self.revoked.append(&mut self.team_access);

        let repository = format!("{team}/app");
        push_kept(site, &repository, 0).await;
        let secret = fs::read_to_string(secrets.join(format!("{team}/ci.secret"))).unwrap();
        for (name, login) in [(member, member_login), (format!("{team}/ci"), basic(&format!("{team}/ci"), &secret))] {
            self.team_access.push(Revoked::after_pull(site, &name, login, &repository).await);
        }
    }

    /// Disables a user, and replaces the secret of a robot account or deletes it.
    async fn revoke_accounts(&mut self, site: &Site, round: u64) {
        let user = format!("user-{round}");
        let robot = format!("robot-{round}");
        let created = operate(&site.cluster, &format!("robot create {robot} --allow base/**:pull")).await;
        let robot_login = basic(&robot, created["secret"].as_str().unwrap());
        let user_login = add_user(site, &user).await;
        self.revoked.push(Revoked::after_pull(site, &user, user_login, "base/os").await);
        self.revoked.push(Revoked::after_pull(site, &robot, robot_login, "base/os").await);

        operate(&site.cluster, &format!("user disable {user}")).await;
        if round % 3 == 1 {
            operate(&site.cluster, &format!("robot delete {robot}")).await;
        } else {
            operate(&site.cluster, &format!("robot rotate {robot} --overlap 0")).await;
            self.robots_file += &format!("{robot}: {{allow: ['base/**:pull']}}\n");
        }
    }
}

impl Revoked {
    /// Waits until each node has served these credentials, so that its caches know them.
    async fn after_pull(site: &Site, name: &str, authorization: String, repository: &str) -> Self {
        let description = format!("the access of {name} to {repository}");
        let access = Self { description, authorization, repository: repository.to_owned() };
        for node in site.cluster.nodes.iter().chain(&site.stateless.nodes) {
            let is_served = || async { (access.pull_status(node.client()).await == 200).then_some(()) };
            wait_for(&access.description, LIMIT, is_served).await;
        }
        access
    }

    async fn pull_status(&self, client: Client) -> u16 {
        let path = format!("/v2/{}/manifests/{}", self.repository, kept_tag(0));
        client.with_authorization(&self.authorization).send(Method::GET, &path).await.unwrap().status.as_u16()
    }
}

/// Returns the user's `Authorization` header.
async fn add_user(site: &Site, name: &str) -> String {
    let added = operate(&site.cluster, &format!("user add {name} --permanent")).await;
    basic(name, added["password"].as_str().unwrap())
}

/// A tag that retention leaves alone.
fn kept_tag(number: u64) -> String {
    format!("{}-{number}", KEPT_TAGS[0])
}

async fn push_kept(site: &Site, repository: &str, number: u64) -> Image {
    let tag = kept_tag(number);
    let client = site.cluster.client().with_authorization(&site.login());
    let digest = client.push_image(repository, &tag, &format!("{repository}:{tag}")).await.unwrap();
    Image { repository: repository.to_owned(), tag, digest }
}
