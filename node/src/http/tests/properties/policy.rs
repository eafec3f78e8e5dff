//! Every way to ask about access agrees with an evaluation that tries all values for all parts.

use super::super::{
    access::seed,
    accounts::{Stage, basic},
    identity::{github, with},
    web::sign_in,
    *,
};
use crate::auth::robots::Manager;
use flotilla_proto::admin::access::CheckAccess;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const REPOSITORIES: [&str; 9] = ["a", "a/a", "a/b", "a/b/c-d", "b/a", "b/x-a", "c-d/b", "x-a/b", "x-b"];
/// All valid parts that the names below contain.
const PARTS: [&str; 9] = ["a", "b", "c-d", "ann", "devs", "team-a", "team-b", "team-c-d", "job"];
const USERS: [&str; 3] = ["a", "b", "ann"];
const GROUPS: [&str; 8] = ["devs", "team-a", "team-b", "team-c-d", "team-a/b", "team-..", "team-", "team-A"];
const CLAIMED: [&str; 9] =
    ["a", "team-a", "a/b", "b/a:main", "b/b:main", "b/a/b:main", "b/..:main", "b/:main", "b/*:main"];
const PLAIN: [&str; 9] = ["**", "*", "a", "a/*", "a/**", "*/a", "**/b", "x-*", "c-d/**"];
/// Patterns of repositories with the parts that they need, and users with the parts that they have.
const WITH_PARTS: [(&str, usize); 7] =
    [("{x}", 1), ("{x}/**", 1), ("*/{x}", 1), ("x-{x}/*", 1), ("{x}/{x}", 1), ("{x}/{y}", 2), ("{y}/{x}/**", 2)];
const SUBJECTS: [(&str, usize); 16] = [
    ("$all", 0),
    ("$authenticated", 0),
    ("ann", 0),
    ("a", 0),
    ("@devs", 0),
    ("@team-a/b", 0),
    ("ci:job", 0),
    ("@ci:a", 0),
    ("{x}", 1),
    ("@team-{x}", 1),
    ("@team-{x}", 1),
    ("@ci:b/{x}:main", 1),
    ("@ci:{x}/{x}:main", 1),
    ("@team-{x}/{y}", 2),
    ("@ci:{x}/{y}", 2),
    ("@ci:{y}/{x}:main", 2),
];
const RIGHTS: [&str; 4] = ["pull", "push", "delete", "manage"];

#[derive(Debug)]
struct Rule {
    repositories: Vec<&'static str>,
    users: Vec<&'static str>,
    rights: Vec<&'static str>,
}

#[derive(Debug)]
enum Who {
    Anonymous,
    User(&'static str),
    Robot(&'static str, &'static str),
    Job(Vec<&'static str>),
}

#[derive(Debug)]
struct Case {
    groups: BTreeMap<&'static str, Vec<&'static str>>,
    rules: Vec<Rule>,
    who: Who,
}

fn glob(pattern: &str, name: &str) -> bool {
    match (pattern.strip_prefix("**"), pattern.strip_prefix('*')) {
        (Some(rest), _) => (0..=name.len()).any(|n| glob(rest, &name[n..])),
        (_, Some(rest)) => (0..=name.find('/').unwrap_or(name.len())).any(|n| glob(rest, &name[n..])),
        _ if pattern.is_empty() || name.is_empty() => pattern == name,
        _ => pattern[..1] == name[..1] && glob(&pattern[1..], &name[1..]),
    }
}

fn some<T: Copy>(random: &mut StdRng, all: &[T], least: usize, most: usize) -> Vec<T> {
    (0..random.random_range(least..=most)).map(|_| *all.choose(random).unwrap()).collect()
}

impl Case {
    fn new(random: &mut StdRng) -> Self {
        let groups = some(random, &GROUPS, 0, 6).into_iter();
        let groups = groups.map(|name| (name, some(random, &["a", "b", "ann", "ci:job"], 0, 4))).collect();
        let rule = |_| {
            let users = some(random, &SUBJECTS, 1, 2);
            let parts = users.iter().map(|(_, parts)| *parts).min().unwrap();
            let patterns =
                WITH_PARTS.iter().filter(|(_, needed)| *needed <= parts).flat_map(|(pattern, _)| [*pattern; 3]);
            let users: Vec<_> = users.into_iter().map(|(user, _)| user).collect();
            let rights = some(random, &RIGHTS[..if users.contains(&"$all") { 3 } else { 4 }], 1, 2);
            Rule { repositories: some(random, &patterns.chain(PLAIN).collect::<Vec<_>>(), 1, 2), users, rights }
        };
        let rules = [(); 8].map(rule).into_iter().take(random.random_range(0..=8)).collect();
        let who = match random.random_range(0..10) {
            0 => Who::Anonymous,
            1 | 2 => Who::Robot(PLAIN.choose(random).unwrap(), RIGHTS[..3].choose(random).unwrap()),
            3..6 => Who::Job(some(random, &CLAIMED, 0, 5)),
            _ => Who::User(USERS.choose(random).unwrap()),
        };
        Self { groups, rules, who }
    }

    fn document(&self) -> String {
        let rule = |rule: &Rule| json!({"repositories": rule.repositories, "users": rule.users, "rights": rule.rights});
        json!({"groups": self.groups, "rules": self.rules.iter().map(rule).collect::<Vec<_>>()}).to_string()
    }

    /// Each pattern on which the caller has rights, with these.
    fn granted(&self) -> Vec<(String, Vec<&'static str>)> {
        let (mut names, mut granted) = (vec!["$all".to_owned()], Vec::new());
        match &self.who {
            Who::Anonymous => {}
            Who::User(name) => names.extend(["$authenticated", name].map(str::to_owned)),
            Who::Robot(pattern, right) => granted.push(((*pattern).to_owned(), vec![*right])),
            Who::Job(claimed) => {
                names.extend(claimed.iter().map(|group| format!("@ci:{group}")).chain(["ci:job".to_owned()]))
            }
        }
        for (group, members) in &self.groups {
            if members.iter().any(|member| names.iter().any(|name| name == member)) {
                names.push(format!("@{group}"));
            }
        }
        for (rule, x, y) in
            self.rules.iter().flat_map(|rule| PARTS.iter().flat_map(move |x| PARTS.map(|y| (rule, x, y))))
        {
            let fill = |text: &&str| text.replace("{x}", x).replace("{y}", y);
            if rule.users.iter().any(|user| names.contains(&fill(user))) {
                granted.extend(rule.repositories.iter().map(|pattern| (fill(pattern), rule.rights.clone())));
            }
        }
        granted
    }
}

fn texts(list: &Value, field: &str) -> Vec<String> {
    let text = |item: &Value| item.as_str().or(item[field].as_str()).unwrap().to_owned();
    list.as_array().into_iter().flatten().map(text).collect()
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn checks_tokens_lists_mounts_and_requests_agree_with_a_naive_evaluation() {
    let (stage, number) = (Stage::new(&USERS).await, rand::random());
    println!("seed {number}");
    let (cluster, mut random) = (&stage.cluster, StdRng::seed_from_u64(number));
    let blob = REPOSITORIES.map(|name| seed(cluster, name))[0].0;
    let mut cookies = BTreeMap::new();
    for user in USERS {
        cookies.insert(user, sign_in(cluster, user).await);
    }
    let (mut connection, mut permitted) = (cluster.connect(0).await, 0);
    let cases = std::env::var("FLOTILLA_POLICIES").map_or(500, |cases| cases.parse().unwrap());
    for _ in 0..cases {
        let case = Case::new(&mut random);
        stage.apply(&case.document()).await;
        let granted = case.granted();
        let may = |right: &str, name: &str| {
            let gives = |rights: &[&str]| right == "pull" || rights.contains(&right);
            (right != "manage" || matches!(case.who, Who::User(_)))
                && granted.iter().any(|(pattern, rights)| gives(rights) && glob(pattern, name))
        };
        let (user, groups, password) = match &case.who {
            Who::Anonymous => ("$anonymous", Vec::new(), None),
            Who::User(name) => (*name, Vec::new(), Some(basic(name, "secret"))),
            Who::Robot(pattern, right) => {
                ("robot:a", Vec::new(), Some(basic("a", &stage.robot("a", &[&format!("{pattern}:{right}")]).await)))
            }
            Who::Job(claimed) => {
                let claims = with(github("none", "none"), &json!({"sub": "job", "nested.io": {"teams": claimed}}));
                (
                    "ci:job",
                    claimed.iter().map(|group| format!("ci:{group}")).collect(),
                    Some(basic("a", &stage.signer.sign(&claims))),
                )
            }
        };
        let [name, source] = [(); 2].map(|()| *REPOSITORIES.choose(&mut random).unwrap());
        for right in RIGHTS {
            let asked = CheckAccess {
                user: user.to_owned(),
                groups: groups.clone(),
                repository: name.to_owned(),
                action: right.to_owned(),
            };
            let verdict = cluster
                .access
                .management()
                .unwrap()
                .check(crate::auth::Audience::Operator, asked, &name.parse().unwrap())
                .await
                .unwrap();
            assert_eq!([verdict.allowed, verdict.rule.is_some()], [may(right, name); 2], "{right} {name}: {case:?}");
            permitted += usize::from(verdict.allowed);
        }

        let mut send = async |field: Option<(&str, &str)>, method: Method, path: &str| {
            Cluster::send_over(&mut connection, method, path, field.as_slice(), "").await
        };
        let password = password.as_deref().map(|password| ("authorization", password));
        let path = format!("/auth/token?scope=repository:{name}:*+repository:{source}:*+registry:catalog:*");
        let token = send(password, Method::GET, &path).await.expect(200).json()["token"].as_str().unwrap().to_owned();
        let claims = cluster.access.issuer().unwrap().verify(&token).await.unwrap();
        let actions =
            claims.access.iter().find(|resource| resource.name == name).map(|resource| resource.actions.clone());
        let expected: Vec<_> = RIGHTS[..3].iter().copied().filter(|right| may(right, name)).collect();
        assert_eq!(actions.unwrap_or_default(), expected, "{name}: {case:?}");

        let token = format!("Bearer {token}");
        let field =
            if password.is_some() && random.random() { password } else { Some(("authorization", token.as_str())) };
        let status = |right, success| if may(right, name) { success } else { 401 };
        for (method, path, status) in [
            (Method::GET, format!("/v2/{name}/blobs/uploads/{}", uuid::Uuid::nil()), status("push", 404)),
            (Method::GET, format!("/v2/{name}/tags/list"), status("pull", 200)),
            (Method::DELETE, format!("/v2/{name}/manifests/absent"), status("delete", 404)),
            (
                Method::POST,
                format!("/v2/{name}/blobs/uploads/?mount={blob}&from={source}"),
                status("push", if may("pull", source) { 201 } else { 202 }),
            ),
        ] {
            assert_eq!(send(field, method, &path).await.status, status, "{path}: {case:?}");
        }
        let visible: Vec<_> = REPOSITORIES.into_iter().filter(|name| may("pull", name)).collect();
        let catalog = send(field, Method::GET, "/v2/_catalog").await.json();
        assert_eq!(texts(&catalog["repositories"], ""), visible, "{case:?}");
        let list = send(field, Method::GET, "/api/v1/repositories?order=name").await.json();
        assert_eq!(texts(&list["repositories"], "name"), visible, "{case:?}");
        match case.who {
            Who::Robot(..) => cluster.access.robots().unwrap().delete(&Manager::of_operator(), "a").await.unwrap(),
            Who::Job(_) => {}
            Who::Anonymous | Who::User(_) => {
                let cookie = cookies.get(user).map(|cookie| ("cookie", cookie.as_str()));
                let page = send(cookie, Method::GET, &format!("/ui/{name}")).await;
                assert_eq!(page.status == 200, may("pull", name), "{name}: {case:?}");
            }
        }
    }
    assert!((cases / 4..cases * 2).contains(&permitted), "{permitted} answers were yes");
}
