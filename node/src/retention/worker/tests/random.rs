//! Random registries, documents and histories, compared with a naive evaluation. `FLOTILLA_POLICIES` sets their number.

use super::*;
use flotilla_proto::metadata::{FEATURE_LEVEL, MINIMUM_LEVEL};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use regex_lite::Regex;
use std::{collections::BTreeMap, sync::LazyLock};

const REPOSITORIES: [&str; 2] = ["a", "b/c"];
const TAGS: [&str; 7] = ["pr-1", "pr-2", "pr-3", "pr-3-rc", "v1", "v2-rc", "latest"];
const IMAGES: u32 = 7;
const HOUR: u64 = DAY / 24;

type Patterns = LazyLock<Vec<(&'static str, Regex)>>;
static OF_REPOSITORIES: Patterns =
    LazyLock::new(|| compile(&[("**", ".*"), ("**", ".*"), ("*", "[^/]*"), ("b/**", "b/.*")]));
static OF_TAGS: Patterns =
    LazyLock::new(|| compile(&[("*", ".*"), ("pr-*", "pr-.*"), ("v*", "v.*"), ("*-rc", ".*-rc"), ("none", "none")]));

fn compile(patterns: &[(&'static str, &str)]) -> Vec<(&'static str, Regex)> {
    patterns.iter().map(|(text, regex)| (*text, Regex::new(&format!("^{regex}$")).unwrap())).collect()
}

/// The last two images are indexes with a common child.
fn children(image: u32) -> Vec<u32> {
    if image < 5 { Vec::new() } else { vec![image - 5, image - 4] }
}

struct Rule {
    /// Of repositories, tags and exceptions.
    patterns: [&'static (&'static str, Regex); 3],
    last: usize,
    pushed: u64,
    pulled: u64,
}

impl Rule {
    fn random(random: &mut StdRng) -> Self {
        let patterns = [&OF_REPOSITORIES[..], &OF_TAGS[..3], &OF_TAGS[2..]].map(|all| all.choose(random).unwrap());
        let (kinds, mut up_to) = (random.random_range(1..8), |max| random.random_range(1..=max));
        let [last, pushed, pulled] =
            [(1, 3), (2, 8), (4, 8)].map(|(kind, max)| if kinds & kind > 0 { up_to(max) } else { 0 });
        Self { patterns, last: last as usize, pushed: pushed * DAY, pulled: pulled * DAY }
    }

    fn names(&self, (repository, tag): &Name) -> bool {
        let [repositories, tags, except] = self.patterns.map(|(_, regex)| regex);
        repositories.is_match(repository) && tags.is_match(tag) && !except.is_match(tag)
    }

    fn set(&self) -> String {
        let [repositories, tags, except] = self.patterns.map(|(text, _)| text);
        format!("repositories: '{repositories}', tags: '{tags}', except: '{except}'")
    }

    fn text(&self) -> String {
        let keys =
            [("last", self.last as u64, ""), ("pushed", self.pushed / DAY, "d"), ("pulled", self.pulled / DAY, "d")];
        let keys = keys.iter().filter(|key| key.1 > 0).map(|(key, value, unit)| format!(", {key}: {value}{unit}"));
        format!("{{{}{}}}", self.set(), keys.collect::<Vec<_>>().concat())
    }
}

type Name = (&'static str, &'static str);

#[derive(Default)]
struct Naive {
    now: u64,
    /// Each tag with its image and time, in the order of their pushes.
    tags: Vec<(Name, u32, u64)>,
    /// The last true pull and the last recorded one, by repository and image.
    pulls: BTreeMap<(&'static str, u32), (u64, u64)>,
    signed: BTreeSet<(&'static str, u32)>,
    rules: Vec<Rule>,
    immutable: Option<Rule>,
    /// Time of the policy, if it is in force.
    applied: Option<u64>,
}

impl Naive {
    fn pull_step(&self) -> u64 {
        self.rules.iter().filter(|rule| rule.pulled > 0).map(|rule| rule.pulled / 4).fold(DAY, u64::min)
    }

    async fn step(&mut self, world: &World, random: &mut StdRng) {
        let (name, image) =
            ((*REPOSITORIES.choose(random).unwrap(), *TAGS.choose(random).unwrap()), random.random_range(0..IMAGES));
        match (random.random_range(0..10), self.tags.choose(random).copied()) {
            (0..2, Some(((repository, _), tagged, _))) => {
                let image = *[vec![tagged], children(tagged)].concat().choose(random).unwrap();
                world.pull(repository, image).await;
                let step = if self.applied.is_some() { self.pull_step() } else { DAY };
                let (last, recorded) = self.pulls.entry((repository, image)).or_insert((self.now, self.now));
                (*last, *recorded) = (self.now, if self.now >= *recorded + step { self.now } else { *recorded });
            }
            (2, Some(((repository, _), image, _))) => {
                world.sign(repository, image);
                self.signed.insert((repository, image));
            }
            _ => {
                world.push(name.0, image, &children(image), &[name.1]);
                self.tags.retain(|(other, ..)| *other != name);
                self.tags.push((name, image, self.now));
            }
        }
    }

    fn wait(&mut self, world: &World, ms: u64) {
        world.wait(ms);
        self.now += ms;
    }

    fn due(&self) -> BTreeSet<Name> {
        let goes = |(at, (name, image, pushed)): (usize, &(Name, u32, u64))| {
            let pulls = || {
                [vec![*image], children(*image)]
                    .concat()
                    .into_iter()
                    .filter_map(|image| self.pulls.get(&(name.0, image)))
            };
            let at_most =
                |recorded: u64| (recorded + self.pull_step()).max(self.applied.unwrap_or(self.now)).min(recorded + DAY);
            let pulled = pulls().map(|(_, recorded)| at_most(*recorded)).fold(*pushed, u64::max);
            assert!(pulls().all(|(last, _)| *last <= pulled), "a true pull is not covered");
            let keeps = |rule: &Rule| {
                let newer = self.tags[at + 1..].iter().filter(|(other, ..)| other.0 == name.0 && rule.names(other));
                newer.count() < rule.last
                    || pushed + rule.pushed > self.now
                    || rule.pulled > 0 && pulled + rule.pulled > self.now
            };
            let naming = || self.rules.iter().filter(|rule| rule.names(name));
            let is_immutable = self.immutable.as_ref().is_some_and(|rule| rule.names(name));
            (naming().count() > 0 && !naming().any(keeps) && !is_immutable).then_some(*name)
        };
        self.tags.iter().enumerate().filter_map(goes).collect()
    }

    fn missing(&self, world: &World) -> BTreeSet<Name> {
        let tags = REPOSITORIES.map(|repository| (repository, world.tags(repository)));
        let exists = |name: &Name| {
            tags.iter().any(|(repository, tags)| *repository == name.0 && tags.iter().any(|tag| tag == name.1))
        };
        self.tags.iter().map(|(name, ..)| *name).filter(|name| !exists(name)).collect()
    }
}

/// Returns the number of removed tags.
async fn case(seed: u64) -> usize {
    let (mut world, mut naive, random) = (
        World::at_level(MINIMUM_LEVEL + u32::from(seed.is_multiple_of(2))),
        Naive::default(),
        &mut StdRng::seed_from_u64(seed),
    );
    for _ in 0..random.random_range(3..18) {
        naive.step(&world, random).await;
        naive.wait(&world, *[0, 0, HOUR, 7 * HOUR, DAY, 3 * DAY].choose(random).unwrap());
    }
    naive.rules = (0..random.random_range(1..4)).map(|_| Rule::random(random)).collect();
    naive.immutable = random.random_bool(0.2).then(|| Rule::random(random));
    let rules: Vec<_> = naive.rules.iter().map(Rule::text).collect();
    let immutable = naive.immutable.as_ref().map(|rule| format!("{{{}}}", rule.set())).unwrap_or_default();
    let document = format!("retention: [{}]\nimmutable: [{immutable}]\nundo: 5d", rules.join(", "));
    let plan = world.plan(&document).await;
    let planned: BTreeSet<_> = plan.listed.iter().map(|listed| (&*listed.repository, &*listed.tag)).collect();
    assert_eq!(planned, naive.due(), "seed {seed}: {document}");
    world.try_apply(&document, Some(plan.tags)).await.unwrap();
    naive.applied = Some(naive.now);
    if seed % 4 == 1 {
        // An upgrade changes nothing about the tags that go.
        world.raise(FEATURE_LEVEL);
    }
    for _ in 0..*[0, 0, 1, 3].choose(random).unwrap() {
        naive.step(&world, random).await;
    }
    super::compare_single_fates(&world);
    world.run().await;
    let removed = naive.missing(&world);
    assert_eq!(removed, naive.due(), "seed {seed}: {document}");
    if removed.is_empty() {
        return 0;
    }

    // People delete other images, which share layers and children with the removed ones, and collection goes on.
    let is_bystander = |(name, image, _): &(Name, u32, u64)| {
        !naive.tags.iter().any(|(other, same, _)| other.0 == name.0 && same == image && removed.contains(other))
    };
    let mut deleted = BTreeSet::new();
    for ((repository, _), image, _) in naive.tags.iter().filter(|tag| is_bystander(tag) && tag.1 >= 3) {
        let is_deleted =
            random.random_bool(0.5) && world.operator.delete(repository, &digest(*image).to_string()).await.is_ok();
        deleted.extend(is_deleted.then_some((*repository, *image)));
    }
    naive.tags.retain(|(name, image, _)| !deleted.contains(&(name.0, *image)));
    for wait in [DAY, DAY, 3 * DAY - 1] {
        world.wait(wait);
        world.collect();
    }
    let undone = world.operator.undo(1).await.unwrap();
    assert_eq!(
        (undone.tags, undone.left, naive.missing(&world)),
        (removed.len() as u64, 0, BTreeSet::new()),
        "seed {seed}"
    );
    world.wait(DAY);
    world.collect();
    for ((repository, _), top, _) in &naive.tags {
        for image in [vec![*top], children(*top)].concat() {
            assert!(world.has(repository, image), "seed {seed}");
            if naive.signed.contains(&(*repository, image)) {
                assert!(world.tags(repository).contains(&signature_tag(image)), "seed {seed}");
                assert!(World::attached(image).iter().all(|attached| world.has(repository, *attached)), "seed {seed}");
            }
        }
    }
    world.check();
    super::compare_single_fates(&world);
    removed.len()
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn the_run_removes_what_the_plan_names_and_undo_brings_all_back() {
    let cases = std::env::var("FLOTILLA_POLICIES").map_or(500, |cases| cases.parse().unwrap());
    let mut removed = 0;
    for seed in 0..cases {
        removed += case(seed).await;
    }
    assert!(removed as u64 > cases / 2, "only {removed} tags were removed");
}
