//! Random rules of Harbor are translated and run here, beside a naive model of Harbor's own retention.

use super::*;
use crate::registry::past_pulls::Asked;
use flotilla_client::harbor::{
    settings::Settings as HarborSettings,
    translate::{self, Naming, People},
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use regex_lite::Regex;
use serde_json::{Value, json};
use std::{cmp::Reverse, collections::BTreeSet};

const REPOSITORIES: [&str; 4] = ["a", "ab", "a/b", "c/d/b"];
const TAGS: [&str; 10] = ["v1", "v2", "v3", "v10", "vx", "pr-1", "pr-2", "pr-33", "latest", "abc"];
/// Number of the first untagged image.
const UNTAGGED: u32 = 100;
const UNTAGGED_DAYS: u64 = 6;
/// The patterns that have no exact counterpart.
const INEXACT: [&str; 3] = ["{a/b,x}", "v[!1]", "{v{1,2},abc}"];
const TEMPLATES: [&str; 7] = [
    "always",
    "latestPushedK",
    "latestPulledN",
    "latestActiveK",
    "nDaysSinceLastPush",
    "nDaysSinceLastPull",
    "lastXDays",
];

/// Patterns, each with its meaning in doublestar.
type Patterns = [(&'static str, &'static str)];
const OF_REPOSITORIES: &Patterns = &[
    ("**", ".*"),
    ("", ".*"),
    ("*", "[^/]*"),
    ("a**", "a[^/]*"),
    ("a/**", "a/.*"),
    ("**/b", "(.*/)?b"),
    ("**/a", "(.*/)?a"),
    ("{a,ab}", "a|ab"),
    ("a?", "a[^/]"),
    ("[b-c]/**", "[b-c]/.*"),
    ("?/?", "[^/]/[^/]"),
    ("{a/b,x}", "a/b|x"),
];
const OF_TAGS: &Patterns = &[
    ("**", ".*"),
    ("v*", "v.*"),
    ("v?", "v."),
    ("v[0-9]*", "v[0-9].*"),
    ("v[^1]", "v[^1]"),
    ("{pr-*,latest}", "pr-.*|latest"),
    ("???", "..."),
    ("{v[1-2],pr-??}", "v[1-2]|pr-.."),
    ("v[!1]", "v[!1]"),
    ("{v1, v2}", "v1| v2"),
    ("{v{1,2},abc}", "v1|v2|abc"),
];

struct Selector {
    pattern: &'static str,
    meaning: Regex,
    excludes: bool,
    /// Harbor's flag `untagged`.
    untagged: bool,
}

impl Selector {
    fn random(rng: &mut StdRng, patterns: &Patterns) -> Self {
        let &(pattern, meaning) = patterns.choose(rng).unwrap();
        Self {
            pattern,
            meaning: Regex::new(&format!("^({meaning})$")).unwrap(),
            excludes: rng.random_bool(0.2),
            untagged: rng.random_bool(0.3),
        }
    }

    fn selects(&self, name: &str) -> bool {
        self.meaning.is_match(name) != self.excludes
    }

    fn selects_image(&self, image: &Image) -> bool {
        if image.tags.is_empty() {
            self.untagged != self.excludes
        } else {
            image.tags.iter().any(|tag| self.selects(tag))
        }
    }

    fn json(&self, decorations: [&str; 2]) -> Value {
        let extras = json!({"untagged": self.untagged}).to_string();
        json!([{"kind": "doublestar", "decoration": decorations[usize::from(self.excludes)], "pattern": self.pattern, "extras": extras}])
    }
}

struct Rule {
    repositories: Selector,
    tags: Selector,
    template: &'static str,
    number: u64,
    disabled: bool,
}

#[derive(Default)]
struct Image {
    number: u32,
    tags: Vec<&'static str>,
    /// Of its newest tag.
    pushed: u64,
    /// 0 for never.
    pulled: u64,
}

impl Rule {
    fn random(rng: &mut StdRng) -> Self {
        Self {
            repositories: Selector::random(rng, OF_REPOSITORIES),
            tags: Selector::random(rng, OF_TAGS),
            template: TEMPLATES.choose(rng).unwrap(),
            number: rng.random_range(0..5),
            disabled: rng.random_bool(0.1),
        }
    }

    fn json(&self) -> Value {
        json!({
            "disabled": self.disabled,
            "template": self.template,
            "params": {self.template: self.number},
            "tag_selectors": self.tags.json(["matches", "excludes"]),
            "scope_selectors": {"repository": self.repositories.json(["repoMatches", "repoExcludes"])},
        })
    }

    fn covers(&self, repository: &str) -> bool {
        !self.disabled && self.repositories.selects(repository)
    }

    fn retained<'a>(&self, images: &'a [Image], now: u64) -> Vec<&'a Image> {
        let time = |image: &Image| match self.template {
            "latestPulledN" | "nDaysSinceLastPull" => image.pulled,
            "latestActiveK" => image.pulled.max(image.pushed),
            _ => image.pushed,
        };
        let mut selected = Vec::from_iter(images.iter().filter(|image| self.tags.selects_image(image)));
        selected.sort_by_key(|image| Reverse((time(image), image.pushed)));

        if self.template.starts_with("latest") {
            selected.truncate(self.number as usize);
        } else if self.template != "always" {
            selected.retain(|image| time(image) + self.number * DAY >= now);
        }
        selected
    }
}

fn translated(retention: &[Rule], immutable: &[Rule]) -> String {
    let json = |rules: &[Rule]| Vec::from_iter(rules.iter().map(Rule::json));
    let policy = json!({"algorithm": "or", "trigger": {"settings": {"cron": "0 0 0 * * *"}}, "rules": json(retention)});
    let project = json!({"name": "p", "details": {"retention": policy, "immutable": json(immutable)}});
    let harbor: HarborSettings = serde_json::from_value(json!({"projects": [project]})).unwrap();

    let people = People { harbor: &harbor, naming: &Naming::default() };
    let namespace = translate::project(&harbor, &harbor.projects[0], &people, 0, &mut Default::default());
    let document = json!(namespace.document);
    let widened = namespace.extras.immutable.iter().map(|set| json!(set));
    let immutable: Value = document["immutable"].as_array().into_iter().flatten().cloned().chain(widened).collect();
    format!("retention: {}\nimmutable: {immutable}", document["retention"])
}

async fn fill(world: &World, rng: &mut StdRng, repository: &str, now: u64) -> Vec<Image> {
    let mut images: Vec<Image> = (0..7).map(|number| Image { number, ..Image::default() }).collect();
    for tag in TAGS {
        let number = rng.random_range(0..images.len());
        let image = &mut images[number];
        let pushed = now - rng.random_range(0..10 * DAY);
        world.copy(repository, number as u32, tag, pushed);
        image.tags.push(tag);
        image.pushed = image.pushed.max(pushed);

        if rng.random_bool(0.4) {
            image.pulled = image.pulled.max(rng.random_range(pushed..=now));
            world.past_pull(repository, number as u32, image.pulled, Asked::BeforeCopy).await;
        }
    }

    // Pushed by digest, one a day, up to `now`.
    images.retain(|image| !image.tags.is_empty());
    images.extend((0..UNTAGGED_DAYS).map(|day| Image {
        number: UNTAGGED + day as u32,
        pushed: now - (UNTAGGED_DAYS - day) * DAY - DAY / 2,
        ..Image::default()
    }));
    images
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn a_translation_keeps_every_image_that_harbor_keeps() {
    let mut removed_here = 0;
    let mut removed_at_harbor = 0;
    let mut untagged_removed_here = 0;
    for seed in 0..300 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let retention = Vec::from_iter((0..1 + seed % 4).map(|_| Rule::random(rng)));
        let immutable = Vec::from_iter((0..seed % 3 / 2).map(|_| Rule { template: "always", ..Rule::random(rng) }));
        let keys = translated(&retention, &immutable);

        let mut world = World::new();
        world.wait(100 * DAY);
        for day in 0..UNTAGGED_DAYS {
            for repository in REPOSITORIES {
                world.push(&format!("p/{repository}"), UNTAGGED + day as u32, &[], NO_TAGS);
            }
            world.wait(DAY);
        }
        // No image is exactly as old as a rule's period: at that one millisecond, either answer is right.
        world.wait(DAY / 2);
        // Ahead of the machine's clock, that of the state stands still.
        world.store.advance_wall(Duration::from_millis(DAY));
        let now = world.now();
        let mut content = Vec::new();
        for repository in REPOSITORIES {
            content.push(fill(&world, rng, &format!("p/{repository}"), now).await);
        }
        if keys.starts_with("retention: null") {
            world.try_apply(&keys, None).await.unwrap();
        } else {
            world.try_apply(&keys, Some(world.plan(&keys).await.now())).await.unwrap();
        }
        world.run().await;

        for (repository, images) in REPOSITORIES.into_iter().zip(&content) {
            let rules = retention.iter().chain(&immutable).filter(|rule| rule.covers(repository));
            let mut kept = BTreeSet::from_iter(
                rules.flat_map(|rule| rule.retained(images, now)).flat_map(|image| image.tags.clone()),
            );
            if !retention.iter().any(|rule| rule.covers(repository)) {
                kept.extend(TAGS);
            }
            removed_at_harbor += (TAGS.len() - kept.len()) as u64;

            let name = format!("p/{repository}");
            let here = world.tags(&name);
            let rules_here = world.registry.rules(&world.view(), &name).unwrap();
            removed_here += (TAGS.len() - here.len()) as u64;
            for tag in kept {
                assert!(here.iter().any(|other| other == tag), "seed {seed}: {name}:{tag} is gone under\n{keys}");
            }

            let is_inexact =
                |rule: &Rule| [&rule.repositories, &rule.tags].iter().any(|it| INEXACT.contains(&it.pattern));
            for tag in TAGS {
                let at_harbor = immutable.iter().any(|rule| rule.covers(repository) && rule.tags.selects(tag));
                let is_immutable = rules_here.immutable(&world.view(), &name, tag).is_some();
                let is_widened = is_immutable && immutable.iter().any(is_inexact);
                assert!(is_immutable == at_harbor || is_widened, "seed {seed}: {name}:{tag} under\n{keys}");
            }

            let covering = Vec::from_iter(retention.iter().filter(|rule| rule.covers(repository)));
            let retained = Vec::from_iter(covering.iter().flat_map(|rule| rule.retained(images, now)));
            for image in images.iter().filter(|image| image.tags.is_empty() && !world.has(&name, image.number)) {
                let is_kept = covering.is_empty() || retained.iter().any(|other| other.number == image.number);
                assert!(!is_kept, "seed {seed}: the untagged image {} of {name} is gone under\n{keys}", image.number);
                untagged_removed_here += 1;
            }
        }
    }
    // A translation that removes nothing would pass, too.
    assert!(removed_here * 5 > removed_at_harbor, "{removed_here} of {removed_at_harbor}");
    assert!(untagged_removed_here > 1_000, "{untagged_removed_here}");
}
