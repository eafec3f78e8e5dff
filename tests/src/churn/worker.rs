//! One of many clients: it sends random requests and checks every response against its knowledge.

use super::{
    content::{Blob, Pool},
    model::{Image, Outcome, Repository},
    operator::{Asked, ask},
    registry::{Registry, Way, is_whole},
    report::Report,
};
use crate::http::{OCI_MANIFEST, Response, digest_of};
use bytes::Bytes;
use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;
use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const OPERATOR_LIMIT: Duration = Duration::from_secs(10);
/// Count of tags, manifests and blobs that are no longer checked, because a response was lost.
pub const GIVEN_UP: &str = "things given up because an answer was lost";
/// Most images that a worker keeps in order to push them again.
const RECIPES_MAX: usize = 40;

/// State shared by all workers.
pub struct World {
    /// The registry's address.
    pub address: String,
    /// The nodes' data directories, for `flotillactl`.
    pub data: Vec<PathBuf>,
    /// Deadline of a push, from its first request to its manifest; then the push is given up.
    pub deadline: Duration,
    /// The shared blobs.
    pub pool: Pool,
    /// Counts and violations of the run.
    pub report: Arc<Report>,
    over: AtomicBool,
    names: Mutex<Vec<String>>,
    /// Repository to which each blob was uploaded last.
    holders: Mutex<HashMap<String, String>>,
}

impl World {
    /// A new world; one in `huge_in` blobs is a multipart upload.
    pub fn new(address: String, data: Vec<PathBuf>, deadline: Duration, huge_in: u32) -> Self {
        let (pool, report, over) = (Pool::new(huge_in), Arc::default(), AtomicBool::new(false));
        Self { address, data, deadline, pool, report, over, names: Mutex::default(), holders: Mutex::default() }
    }

    /// Ends the work of all clients after their current step.
    pub fn stop(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    /// True if the work has ended.
    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    fn announce(&self, name: &str) {
        self.names.lock().push(name.to_owned());
    }

    fn holds(&self, name: &str, digest: &str) {
        self.holders.lock().insert(digest.to_owned(), name.to_owned());
    }

    fn holder(&self, digest: &str) -> Option<String> {
        self.holders.lock().get(digest).cloned()
    }

    fn some_name(&self, random: &mut StdRng) -> Option<String> {
        self.names.lock().choose(random).cloned()
    }
}

/// A client with a repository of its own and one shared with other workers.
pub struct Worker {
    world: Arc<World>,
    registry: Registry,
    random: StdRng,
    number: usize,
    repositories: Vec<Repository>,
    recipes: Vec<Arc<Image>>,
    images: u64,
    generation: u64,
}

/// Index of the repository that only this worker uses.
const OWN: usize = 0;

/// Marks a push that ended without its manifest.
struct Over;

impl Worker {
    /// Worker `number`.
    pub fn new(world: Arc<World>, number: usize, seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed.wrapping_add(number as u64));
        let registry = Registry::new(&world.address, world.report.clone());
        let shared = Repository::new(format!("churn/shared{}", number % 2), number);
        let own = Repository::new(format!("churn/w{number}-0"), number);
        world.announce(&own.name);
        let repositories = vec![own, shared];
        Self { world, registry, random, number, repositories, recipes: Vec::new(), images: 0, generation: 0 }
    }

    /// Works until the end; returns the worker's knowledge about its repositories. After each step, it rests for at most `rest`.
    pub async fn run(mut self, rest: Duration) -> Vec<Repository> {
        while !self.world.is_over() {
            self.step().await;
            tokio::time::sleep(self.random.random_range(Duration::ZERO..=rest)).await;
        }
        let loose: usize = self.repositories.iter().map(Repository::loose).sum();
        self.world.report.add(GIVEN_UP, loose as u64);
        self.repositories
    }

    async fn step(&mut self) {
        let place = usize::from(self.random.random_ratio(1, 4));
        match self.random.random_range(0..100) {
            0..26 => self.push_new(place).await,
            26..38 => self.push_again(place).await,
            38..44 => self.push_index(place).await,
            44..48 => self.push_referrer(place).await,
            48..56 => self.retag(place).await,
            56..64 => drop(self.delete_tag(place).await),
            64..71 => drop(self.delete_manifest(place).await),
            71..73 => self.delete_blob().await,
            73 => self.undelete_tag(place).await,
            74..76 => self.undelete_manifest(place).await,
            76..78 => self.abandon(place).await,
            78 => self.delete_repository().await,
            79..84 => self.look_for_deleted(place).await,
            84..90 => self.pull_foreign().await,
            _ => self.pull(place).await,
        }
    }

    fn by(&self) -> Instant {
        Instant::now() + self.world.deadline
    }

    fn broken(&self, what: &str, response: &Response) {
        let body = String::from_utf8_lossy(&response.body[..response.body.len().min(300)]).into_owned();
        self.world.report.violation(format!("worker {}: {what}: {} {body}", self.number, response.status));
    }

    /// A new image; no other worker pushes its config.
    fn new_image(&mut self, place: usize) -> Arc<Image> {
        self.images += 1;
        let config = Blob::of(format!(r#"{{"worker":{},"image":{}}}"#, self.number, self.images));
        let mut blobs = vec![Arc::new(config)];
        for _ in 0..self.random.random_range(1..=4) {
            let blob = self.world.pool.pick(&mut self.random);
            if self.repositories[place].is_firm_blob(&blob.digest)
                && blobs.iter().all(|known| known.digest != blob.digest)
            {
                blobs.push(blob);
            }
        }
        let layers = &blobs[1..];
        let body = json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST,
            "config": descriptor("application/vnd.oci.image.config.v1+json", &blobs[0]),
            "layers": layers.iter().map(|blob| descriptor("application/vnd.oci.image.layer.v1.tar", blob)).collect::<Vec<_>>()});
        finish(body, OCI_MANIFEST, blobs, Vec::new())
    }

    fn keep(&mut self, image: &Arc<Image>) {
        if self.recipes.len() == RECIPES_MAX {
            let at = self.random.random_range(0..RECIPES_MAX);
            self.recipes.swap_remove(at);
        }
        self.recipes.push(image.clone());
    }

    async fn push_new(&mut self, place: usize) {
        let (image, by) = (self.new_image(place), self.by());
        let tag = self.some_tag(place);
        if self.push(by, place, &image, Some(&tag)).await.is_ok() {
            self.keep(&image);
        }
    }

    /// A new tag, or an existing one to be moved.
    fn some_tag(&mut self, place: usize) -> String {
        let taken = self.repositories[place].pick(&mut self.random);
        match taken {
            Some((tag, _)) if self.random.random_ratio(1, 3) => tag,
            _ => self.repositories[place].new_tag(),
        }
    }

    async fn push_again(&mut self, place: usize) {
        let Some(image) = self.recipes.choose(&mut self.random).cloned() else { return };
        let repository = &self.repositories[place];
        let firm =
            repository.is_firm(&image.digest) && image.blobs.iter().all(|blob| repository.is_firm_blob(&blob.digest));
        if !image.children.is_empty() || !firm {
            return;
        }
        let (tag, by) = (self.repositories[place].new_tag(), self.by());
        if self.push(by, place, &image, Some(&tag)).await.is_ok() {
            self.world.report.count("images pushed again");
        }
    }

    /// Pushes an image by digest, then an index that lists it and, if HEAD finds one, an image pushed earlier.
    async fn push_index(&mut self, place: usize) {
        let by = self.by();
        let known = self.repositories[place].pick(&mut self.random).map(|(_, image)| image);
        let mut children = vec![self.new_image(place)];
        if self.push(by, place, &children[0].clone(), None).await.is_err() {
            return;
        }
        if let Some(known) = known.filter(|image| image.children.is_empty()) {
            // Like containerd: a manifest found by HEAD is not pushed.
            let path = format!("/v2/{}/manifests/{}", self.repositories[place].name, known.digest);
            if self.registry.head(by, &path).await == Some(200) {
                self.world.report.count("manifests skipped after HEAD");
                children.push(known);
            }
        }
        let manifests: Vec<_> = children
            .iter()
            .map(|child| json!({"mediaType": child.media_type, "digest": child.digest, "size": child.body.len()}))
            .collect();
        let body = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": manifests});
        let index = finish(body, OCI_INDEX, Vec::new(), children);
        let tag = self.repositories[place].new_tag();
        if self.put(by, place, &index, Some(&tag)).await.is_ok() {
            self.world.report.count("indexes pushed");
        }
    }

    /// Pushes a manifest without a tag, which is kept because of its subject.
    async fn push_referrer(&mut self, place: usize) {
        let Some((_, subject)) = self.repositories[place].pick(&mut self.random) else { return };
        self.images += 1;
        let config = Arc::new(Blob::of(format!(r#"{{"worker":{},"referrer":{}}}"#, self.number, self.images)));
        let body = json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "artifactType": "application/vnd.churn.test",
            "config": descriptor("application/vnd.oci.image.config.v1+json", &config), "layers": [],
            "subject": {"mediaType": subject.media_type, "digest": subject.digest, "size": subject.body.len()}});
        let image = finish(body, OCI_MANIFEST, vec![config], Vec::new());
        let by = self.by();
        if self.push(by, place, &image, None).await.is_ok() {
            self.world.report.count("referrers pushed");
        }
    }

    async fn push(&mut self, by: Instant, place: usize, image: &Arc<Image>, tag: Option<&str>) -> Result<(), Over> {
        self.world.report.count("pushes begun");
        for blob in &image.blobs {
            self.bring(by, place, blob).await?;
        }
        self.put(by, place, image, tag).await?;
        self.world.report.count("pushes done");
        Ok(())
    }

    /// Makes a blob available in the repository, by one of the methods that clients use.
    async fn bring(&mut self, by: Instant, place: usize, blob: &Blob) -> Result<(), Over> {
        let choice = self.random.random_range(0..10);
        let name = self.repositories[place].name.clone();
        if choice < 4 {
            let path = format!("/v2/{name}/blobs/{}", blob.digest);
            match self.registry.head(by, &path).await {
                Some(200) => {
                    self.world.report.count("blobs skipped after HEAD");
                    return Ok(());
                }
                Some(404) if self.repositories[place].needs(&blob.digest) => {
                    self.world.report.violation(format!("an image needs {path}, and HEAD says 404"));
                }
                Some(404) => {}
                Some(status) => self.world.report.violation(format!("HEAD {path}: {status}")),
                None => return self.late(),
            }
        } else if choice < 6 {
            let from = self.world.holder(&blob.digest).unwrap_or_else(|| name.clone());
            match self.registry.mount(by, &from, &name, blob).await {
                Ok(true) => {
                    self.world.report.count("blobs mounted");
                    return Ok(());
                }
                Ok(false) => {}
                Err(response) => self.broken("mount", &response),
            }
        }
        let way = match self.random.random_range(0..4) {
            0 => Way::Chunks,
            1 => Way::Single,
            _ => Way::Stream,
        };
        match self.registry.upload(by, &name, blob, way).await {
            Ok(true) => {
                self.world.holds(&name, &blob.digest);
                self.world.report.count("blobs uploaded");
                Ok(())
            }
            Ok(false) => self.late(),
            Err(response) => {
                self.broken(&format!("upload of {} to {name}, {way:?}", blob.digest), &response);
                Err(Over)
            }
        }
    }

    fn late(&self) -> Result<(), Over> {
        self.world.report.count("pushes over the deadline");
        Err(Over)
    }

    async fn put(&mut self, by: Instant, place: usize, image: &Arc<Image>, tag: Option<&str>) -> Result<(), Over> {
        let repository = &mut self.repositories[place];
        let (outcome, refusal) = self.registry.put(by, &repository.name, tag.unwrap_or(&image.digest), image).await;
        // After a lost response the outcome is unknown even if a retry was refused: the first attempt may have stored the
        // manifest.
        match tag {
            Some(tag) => repository.put(tag, image, outcome),
            None => repository.put_untagged(image, outcome),
        }
        if let Some(response) = refusal {
            let what = format!("manifest {} in {}", image.digest, repository.name);
            self.broken(&what, &response);
            return Err(Over);
        }
        match outcome {
            Outcome::Done => Ok(()),
            _ if Instant::now() >= by => self.late(),
            _ => {
                self.world.report.count("manifests with lost answers");
                Err(Over)
            }
        }
    }

    async fn retag(&mut self, place: usize) {
        let Some((_, image)) = self.repositories[place].pick(&mut self.random) else { return };
        let (tag, by) = (self.some_tag(place), self.by());
        if self.put(by, place, &image, Some(&tag)).await.is_ok() {
            self.world.report.count("tags moved or added");
        }
    }

    /// Deletes a tag. Returns the tag and its image if the deletion is certain.
    async fn delete_tag(&mut self, place: usize) -> Option<(String, Arc<Image>)> {
        let (tag, image) = self.repositories[place].pick(&mut self.random)?;
        let by = self.by();
        let repository = &mut self.repositories[place];
        let outcome = self.registry.delete(by, &format!("/v2/{}/manifests/{tag}", repository.name)).await;
        repository.delete_tag(&tag, outcome);
        self.deleted("tags deleted", &tag, outcome);
        (outcome == Outcome::Done).then_some((tag, image))
    }

    /// Deletes a manifest. Returns its tags and its image if the deletion is certain.
    async fn delete_manifest(&mut self, place: usize) -> Option<(Vec<String>, Arc<Image>)> {
        let (_, image) = self.repositories[place].pick(&mut self.random)?;
        let by = self.by();
        let repository = &mut self.repositories[place];
        let tags = repository.tags_of(&image.digest);
        let path = format!("/v2/{}/manifests/{}", repository.name, image.digest);
        let Some(answer) = self.registry.ask(by, http::Method::DELETE, &path, &[], crate::http::empty).await else {
            repository.delete_manifest(&image.digest, Outcome::Unknown);
            return None;
        };
        let outcome = answer.outcome(&[202]);
        repository.delete_manifest(&image.digest, outcome);
        // An index lists the manifest, so only its tags are deleted, and it cannot be restored.
        if outcome == Outcome::Done && !answer.response.header("warning").is_empty() {
            self.world.report.count("manifests kept because an index lists them");
            return None;
        }
        self.deleted("manifests deleted", &image.digest, outcome);
        (outcome == Outcome::Done).then_some((tags, image))
    }

    /// Deletes a tag and restores it at once.
    async fn undelete_tag(&mut self, place: usize) {
        let Some((tag, image)) = self.delete_tag(place).await else { return };
        let what = format!("{}:{tag}", self.repositories[place].name);
        let outcome = self.undelete(&what).await;
        self.repositories[place].put(&tag, &image, outcome);
        if outcome == Outcome::Done {
            self.world.report.count("tags undeleted");
        }
    }

    /// Deletes a manifest and restores it at once, with its tags.
    async fn undelete_manifest(&mut self, place: usize) {
        let Some((tags, image)) = self.delete_manifest(place).await else { return };
        let what = format!("{}@{}", self.repositories[place].name, image.digest);
        let outcome = self.undelete(&what).await;
        self.repositories[place].undelete_manifest(&tags, &image, outcome);
        if outcome == Outcome::Done {
            self.world.report.count("manifests undeleted");
        }
    }

    async fn undelete(&mut self, what: &str) -> Outcome {
        let Some(data) = self.world.data.choose(&mut self.random) else { return Outcome::Refused };
        match ask(data, &["undelete", what], OPERATOR_LIMIT).await {
            Asked::Done(_) => Outcome::Done,
            Asked::Unknown => Outcome::Unknown,
            Asked::Not(said) => {
                if !said.contains("cannot reach") {
                    self.world.report.violation(format!("{what} was deleted just now and does not come back: {said}"));
                }
                Outcome::Refused
            }
        }
    }

    /// Counts a deletion. It must not be refused, since the object is known to exist.
    fn deleted(&self, what: &'static str, which: &str, outcome: Outcome) {
        match outcome {
            Outcome::Done => self.world.report.count(what),
            Outcome::Unknown => self.world.report.count("deletions with lost answers"),
            Outcome::Refused => {
                self.world.report.violation(format!("worker {}: {which} could not be deleted", self.number))
            }
        }
    }

    /// Deletes a blob from the repository; the registry must keep it while a manifest names it.
    async fn delete_blob(&mut self) {
        let by = self.by();
        let blob = self.world.pool.pick(&mut self.random);
        let repository = &mut self.repositories[OWN];
        let outcome = self.registry.delete(by, &format!("/v2/{}/blobs/{}", repository.name, blob.digest)).await;
        repository.delete_blob(&blob.digest, outcome);
        if outcome == Outcome::Done {
            self.world.report.count("blob deletions");
        }
    }

    async fn abandon(&mut self, place: usize) {
        let by = self.by();
        let (blob, cancel) = (self.world.pool.pick(&mut self.random), self.random.random_bool(0.5));
        self.registry.abandon(by, &self.repositories[place].name, &blob, cancel).await;
        self.world.report.count("uploads abandoned or cancelled");
    }

    /// Deletes the worker's own repository. If the outcome is unknown, the worker continues with another name.
    async fn delete_repository(&mut self) {
        let name = self.repositories[OWN].name.clone();
        let Some(data) = self.world.data.choose(&mut self.random) else { return };
        match ask(data, &["repository", "delete", &name], OPERATOR_LIMIT).await {
            Asked::Done(_) => {
                self.world.report.count("repositories deleted");
                return self.repositories[OWN].delete_all();
            }
            // The repository is still empty, or the node is down.
            Asked::Not(_) => return self.world.report.count("repositories not deleted"),
            Asked::Unknown => {}
        }
        self.world.report.count("repository deletions without an answer");
        let given_up = self.repositories[OWN].tags().len() + self.repositories[OWN].loose();
        self.world.report.add(GIVEN_UP, given_up as u64);
        self.generation += 1;
        self.repositories[OWN] = Repository::new(format!("churn/w{}-{}", self.number, self.generation), self.number);
        self.world.announce(&self.repositories[OWN].name);
    }

    async fn look_for_deleted(&mut self, place: usize) {
        let repository = &self.repositories[place];
        let deleted: Vec<_> = repository.deleted().collect();
        let Some(tag) = deleted.choose(&mut self.random) else { return };
        let path = format!("/v2/{}/manifests/{tag}", repository.name);
        match self.registry.head(self.by(), &path).await {
            Some(404) => self.world.report.count("deleted tags looked for"),
            Some(status) => self.world.report.violation(format!("{path} was deleted, and HEAD says {status}")),
            None => self.world.report.count("reads without an answer"),
        }
    }

    /// Pulls an image that was acknowledged and checks it completely.
    async fn pull(&mut self, place: usize) {
        let Some((tag, image)) = self.repositories[place].pick(&mut self.random) else { return };
        let (by, name) = (self.by(), self.repositories[place].name.clone());
        let path = format!("/v2/{name}/manifests/{tag}");
        let Some(answer) = self.registry.get(by, &path).await else {
            return self.world.report.count("reads without an answer");
        };
        if answer.status != 200 || answer.body != image.body {
            return self.broken(&format!("{path} should be {}", image.digest), &answer);
        }
        for blob in image.blobs.iter().chain(image.children.iter().flat_map(|child| &child.blobs)) {
            let path = format!("/v2/{name}/blobs/{}", blob.digest);
            match self.registry.get(by, &path).await {
                None => return self.world.report.count("reads without an answer"),
                Some(answer) if answer.status == 200 && answer.body == blob.bytes => {}
                Some(answer) => return self.broken(&format!("{path}: not its bytes"), &answer),
            }
        }
        self.world.report.count("images pulled and verified");
    }

    /// Pulls a blob from another worker's repository. Only one fact is known about it: the bytes must match the digest.
    async fn pull_foreign(&mut self) {
        let Some(name) = self.world.some_name(&mut self.random) else { return };
        let by = self.by();
        let blob = self.world.pool.pick(&mut self.random);
        let path = format!("/v2/{name}/blobs/{}", blob.digest);
        match self.registry.get(by, &path).await {
            Some(answer) if answer.status == 200 && is_whole(&blob.digest, &answer.body) => {
                self.world.report.count("blobs of others pulled and verified");
            }
            Some(answer) if answer.status == 404 => self.world.report.count("blobs of others not there"),
            Some(answer) => self.broken(&path, &answer),
            None => self.world.report.count("reads without an answer"),
        }
    }
}

fn descriptor(media_type: &str, blob: &Blob) -> serde_json::Value {
    json!({"mediaType": media_type, "digest": blob.digest, "size": blob.bytes.len()})
}

fn finish(
    body: serde_json::Value,
    media_type: &'static str,
    blobs: Vec<Arc<Blob>>,
    children: Vec<Arc<Image>>,
) -> Arc<Image> {
    let body = Bytes::from(body.to_string());
    Arc::new(Image { digest: digest_of(&body), body, media_type, blobs, children })
}
