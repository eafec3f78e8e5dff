//! A random history of accounts on three nodes with OpenLDAP. No credential may ever have a right that the cluster has learnt its
//! account lost.
//!
//! Passwords are only tried while the directory is cut off. So the nodes keep what they remember, however old it is.

use super::*;
use flotilla_tests::{
    directory::BASE,
    identity::now,
    relay::{Line, Relay},
};
use rand::{
    Rng as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IteratorRandom as _, SliceRandom as _},
};

const POLICY: &str = r#"rules:
  - {repositories: ["pay/**"], users: ["@ldap:team-pay"], rights: [pull]}
  - {repositories: ["base/**"], users: [$authenticated], rights: [pull]}
  - {repositories: ["home/{user}"], users: ["ldap:{user}"], rights: [pull]}
"#;

#[derive(Clone, Copy, Debug)]
enum Event {
    Removal,
    Rename,
    ReuseOfName,
    NewPassword,
    LostGroup,
    Block,
    NewLeader,
    Restart,
}

const EVENTS: [Event; 8] = [
    Event::Removal,
    Event::Rename,
    Event::ReuseOfName,
    Event::NewPassword,
    Event::LostGroup,
    Event::Block,
    Event::NewLeader,
    Event::Restart,
];

#[derive(Clone, Debug)]
struct Account {
    dn: String,
    name: String,
    password: String,
    is_in_team: bool,
    has_left: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Password,
    Token,
    Login,
    Cookie,
}

struct Credential {
    kind: Kind,
    header: String,
    /// Position of its account, and the state of that when it was given out.
    owner: usize,
    then: Account,
}

struct History {
    cluster: Cluster,
    directory: Directory,
    relay: Relay,
    random: StdRng,
    accounts: Vec<Account>,
    credentials: Vec<Credential>,
    /// Names that are still bound, but that no entry has.
    unused_names: Vec<String>,
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn no_credential_has_a_right_that_its_account_has_lost() {
    let variable = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seed = variable("FLOTILLA_HISTORY_SEED").unwrap_or_else(rand::random);
    println!("FLOTILLA_HISTORY_SEED={seed}");
    let mut history = History::begin(seed).await;
    for _ in 0..variable("FLOTILLA_HISTORY_ROUNDS").unwrap_or(2) {
        let mut events = EVENTS;
        events.shuffle(&mut history.random);
        for event in events {
            history.play(event).await;
            let is_outage = history.random.random_bool(0.7);
            history.check(is_outage).await;
        }
    }
    history.check(true).await;
    history.cluster.nodes[0].ask(&["verify"]).await;
}

impl History {
    async fn begin(seed: u64) -> Self {
        let directory = Directory::open_ldap().await.unwrap();
        let relay = Relay::start(&directory.plain).await.unwrap();
        let more = json!({"urls": format!("ldap://{}", relay.listen), "interval": "1s", "timeout": "1m"});
        let cluster = start(3, json!({"ldap": open_ldap(&directory, more)})).await;
        apply(&cluster.nodes[0], POLICY).await;
        Self {
            cluster,
            directory,
            relay,
            random: StdRng::seed_from_u64(seed),
            accounts: Vec::new(),
            credentials: Vec::new(),
            unused_names: Vec::new(),
        }
    }

    fn word(&mut self) -> String {
        format!("w{:x}", self.random.random::<u32>())
    }

    fn any_node(&mut self) -> &Node {
        &self.cluster.nodes[self.random.random_range(0..3)]
    }

    /// Returns when the cluster has learnt of the event.
    async fn play(&mut self, event: Event) {
        while self.accounts.iter().filter(|account| !account.has_left).count() < 2 {
            let name = self.word();
            let owner = self.add_entry(name).await;
            self.give_credentials(owner).await;
        }
        let owner =
            (0..self.accounts.len()).filter(|at| !self.accounts[*at].has_left).choose(&mut self.random).unwrap();
        let Account { dn, name, is_in_team, .. } = self.accounts[owner].clone();
        println!("{event:?}: {name}");
        match event {
            Event::Removal => {
                self.directory.change(&format!("dn: {dn}\nchangetype: delete\n")).await.unwrap();
                self.accounts[owner].has_left = true;
                self.wait_until(&name, |shown| shown["state"] == "refused").await;
                self.unused_names.push(name);
            }
            Event::Rename => self.rename(owner).await,
            Event::ReuseOfName => self.reuse_name(owner).await,
            Event::NewPassword => {
                // The directory has the time of a change only in seconds.
                let second = now();
                wait_for("the next second", LIMIT, || async { (now() > second).then_some(()) }).await;
                self.accounts[owner].password = self.word();
                self.modify(&dn, "replace", "userPassword", &self.accounts[owner].password).await;
                self.wait_until(&name, |shown| shown["logins"][0]["refused"].is_string()).await;
                self.check(true).await;
                self.give_credentials(owner).await;
            }
            Event::LostGroup => {
                if !is_in_team {
                    self.set_membership(owner, true).await;
                    self.give_credentials(owner).await;
                }
                self.set_membership(owner, false).await;
                self.wait_until(&name, |shown| shown["groups"] == json!([])).await;
            }
            Event::Block => {
                self.any_node().ask(&["account", "block", &format!("ldap:{name}")]).await;
                self.accounts[owner].has_left = true;
            }
            Event::NewLeader => self.kill_and_start(self.cluster.leader().await).await,
            Event::Restart => self.kill_and_start((self.cluster.leader().await + 1) % 3).await,
        }
    }

    async fn kill_and_start(&mut self, node: usize) {
        self.cluster.nodes[node].kill();
        self.cluster.leader().await;
        self.cluster.restart(node).await.unwrap();
        self.cluster.wait_ready().await;
    }

    async fn rename(&mut self, owner: usize) {
        let name = self.word();
        let former = std::mem::replace(&mut self.accounts[owner].name, name.clone());
        self.modify(&self.accounts[owner].dn, "replace", "uid", &name).await;
        self.wait_until(&former, |shown| shown["name"] == format!("ldap:{name}")).await;
        self.unused_names.push(former);
    }

    async fn reuse_name(&mut self, owner: usize) {
        if self.unused_names.is_empty() {
            self.rename(owner).await;
        }
        let name = self.unused_names.remove(self.random.random_range(0..self.unused_names.len()));
        let successor = self.add_entry(name.clone()).await;
        for node in &self.cluster.nodes {
            get(node, &basic(&name, &self.accounts[successor].password), "/v2/").await.expect(401).unwrap();
        }
        self.any_node().ask(&["account", "release", &format!("ldap:{name}")]).await;
        self.give_credentials(successor).await;
    }

    async fn add_entry(&mut self, name: String) -> usize {
        let owner = self.accounts.len();
        let dn = format!("cn=p{owner},ou=people,{BASE}");
        let password = self.word();
        let entry = format!("dn: {dn}\nobjectClass: inetOrgPerson\nsn: x\nuid: {name}\nuserPassword: {password}\n");
        self.directory.change(&entry).await.unwrap();
        self.accounts.push(Account { dn, name, password, is_in_team: false, has_left: false });
        self.set_membership(owner, true).await;
        owner
    }

    async fn set_membership(&mut self, owner: usize, is_in_team: bool) {
        let verb = if is_in_team { "add" } else { "delete" };
        self.modify(&format!("cn=pay-devs,ou=groups,{BASE}"), verb, "member", &self.accounts[owner].dn).await;
        self.accounts[owner].is_in_team = is_in_team;
    }

    async fn modify(&self, dn: &str, verb: &str, attribute: &str, value: &str) {
        self.directory
            .change(&format!("dn: {dn}\nchangetype: modify\n{verb}: {attribute}\n{attribute}: {value}\n"))
            .await
            .unwrap();
    }

    async fn wait_until(&self, name: &str, is_learnt: impl Fn(&Value) -> bool) {
        let show = ["account", "show", &format!("ldap:{name}")];
        wait_for("the review", LIMIT, || async {
            is_learnt(&ask_json(&self.cluster.nodes[0], &show).await).then_some(())
        })
        .await;
    }

    /// Makes each node pass a read barrier.
    async fn catch_up(&self) {
        for node in &self.cluster.nodes {
            node.ask(&["account", "list"]).await;
        }
    }

    async fn give_credentials(&mut self, owner: usize) {
        self.catch_up().await;
        let then = self.accounts[owner].clone();
        let password = basic(&then.name, &then.password);
        for node in &self.cluster.nodes {
            get(node, &password, "/v2/").await.expect(200).unwrap();
        }
        let node = self.any_node();
        let login = log_in(node, &password).await;
        let cookie = sign_in_with(node, &then.name, &then.password).await;
        let scopes = rights(&then, &then).map(|(repository, _)| format!("repository:{repository}:pull")).join("+");
        let token = bearer(
            &serde_json::from_slice(&get(node, &password, &format!("/auth/token?scope={scopes}")).await.body).unwrap(),
        );
        assert_eq!(may_pull(node, &token).await, then.is_in_team);
        for (kind, header) in
            [(Kind::Password, password), (Kind::Token, token), (Kind::Login, login), (Kind::Cookie, cookie)]
        {
            self.credentials.push(Credential { kind, header, owner, then: then.clone() });
        }
    }

    async fn check(&self, is_outage: bool) {
        if is_outage {
            self.relay.set(Line::Cut);
        }
        self.catch_up().await;
        for credential in self.credentials.iter().filter(|it| is_outage || it.kind != Kind::Password) {
            let Credential { kind, owner, then, .. } = credential;
            let account = &self.accounts[*owner];
            for (repository, is_allowed) in rights(then, account) {
                for node in &self.cluster.nodes {
                    // A token expires, and a restart forgets a password.
                    let may_lack = is_allowed && matches!(kind, Kind::Password | Kind::Token);
                    let has_it = credential.pulls(node, &repository).await;
                    assert!(
                        has_it == is_allowed || may_lack,
                        "{kind:?} of {then:?}, now {account:?}: {repository}: {has_it}"
                    );
                }
            }
        }
        self.relay.set(Line::FAST);
    }
}

/// The repositories that a credential was given for, each with true if it may still pull there.
fn rights(then: &Account, now: &Account) -> [(String, bool); 3] {
    let is_valid = !now.has_left && now.password == then.password;
    [
        ("base/os".to_owned(), is_valid),
        ("pay/api".to_owned(), is_valid && now.is_in_team),
        (format!("home/{}", then.name), is_valid && now.name == then.name),
    ]
}

impl Credential {
    /// No repository exists, so a caller with the right gets 404.
    async fn pulls(&self, node: &Node, repository: &str) -> bool {
        let answer = match self.kind {
            Kind::Cookie => visit(node, &self.header, &format!("/ui/{repository}"), None).await,
            _ => get(node, &self.header, &format!("/v2/{repository}/tags/list")).await,
        };
        assert!([303, 401, 403, 404, 503].contains(&answer.status.as_u16()), "{answer:?}");
        answer.status == 404
    }
}
