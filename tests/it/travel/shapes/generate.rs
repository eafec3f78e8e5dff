//! Makes the pushes of one seed: a few images of unusual but legal shapes, with their tags and attachments.

use bytes::Bytes;
use flotilla_proto::oci::{Algorithm, Digest};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const FOREIGN_LAYER: &str = "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip";
const SIGNATURE: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";

/// The second round adds to what the first one has pushed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Round {
    First,
    Second,
}

#[derive(Clone)]
pub struct Manifest {
    pub digest: Digest,
    pub media_type: &'static str,
    pub body: Bytes,
}

impl Manifest {
    fn descriptor(&self) -> Value {
        json!({"mediaType": self.media_type, "digest": self.digest.to_string(), "size": self.body.len()})
    }

    /// The tag that oc-mirror gives it, and the start of the tags of its attachments. A SHA-512 has none.
    fn digest_tag(&self) -> Option<String> {
        (self.digest.algorithm() == Algorithm::Sha256).then(|| format!("sha256-{}", self.digest.hex()))
    }
}

pub enum Upload {
    Blob(Digest, Bytes),
    Manifest(Manifest, Option<String>),
}

pub struct Push {
    pub round: Round,
    pub repository: String,
    pub upload: Upload,
}

struct Generator {
    rng: StdRng,
    pushes: Vec<Push>,
    /// These three apply to the next uploads.
    round: Round,
    repository: String,
    algorithm: Algorithm,
}

/// The pushes to `seed-N/app` and `seed-N/signatures`.
pub fn pushes(seed: u64) -> Vec<Push> {
    let mut generator = Generator {
        rng: StdRng::seed_from_u64(seed),
        pushes: Vec::new(),
        round: Round::First,
        repository: String::new(),
        algorithm: Algorithm::Sha256,
    };
    for number in 0..generator.rng.random_range(3..=5) {
        generator.round = Round::First;
        generator.repository = format!("seed-{seed}/app");
        generator.algorithm = if generator.rng.random_bool(0.2) { Algorithm::Sha512 } else { Algorithm::Sha256 };

        let image = generator.any_image();
        let has_own_digest_tag = generator.tag(&image, number);
        for _ in 0..generator.rng.random_range(0..=2) {
            generator.round = if generator.rng.random_bool(0.5) { Round::First } else { Round::Second };
            let is_apart = generator.rng.random_bool(0.3);
            generator.repository = format!("seed-{seed}/{}", if is_apart { "signatures" } else { "app" });
            generator.attach(&image, !has_own_digest_tag || is_apart);
        }
    }
    generator.pushes
}

impl Generator {
    fn push(&mut self, round: Round, upload: Upload) {
        self.pushes.push(Push { round, repository: self.repository.clone(), upload });
    }

    fn put(&mut self, manifest: &Manifest, tag: Option<String>) {
        self.push(self.round, Upload::Manifest(manifest.clone(), tag));
    }

    /// Returns the descriptor of a new blob. With `None`, it is never pushed.
    fn blob(&mut self, media_type: &str, round: Option<Round>) -> Value {
        let bytes = Bytes::from(json!({"os": "linux", "noise": self.rng.random::<u64>()}).to_string());
        let digest = Digest::of(self.algorithm, &bytes);
        let descriptor = json!({"mediaType": media_type, "digest": digest.to_string(), "size": bytes.len()});
        if let Some(round) = round {
            self.push(round, Upload::Blob(digest, bytes));
        }
        descriptor
    }

    fn document(&mut self, media_type: &'static str, mut fields: Value) -> Manifest {
        fields["schemaVersion"] = 2.into();
        fields["mediaType"] = media_type.into();
        fields["annotations"] = json!({"noise": self.rng.random::<u64>().to_string()});
        let body = Bytes::from(fields.to_string());
        Manifest { digest: Digest::of(self.algorithm, &body), media_type, body }
    }

    fn manifest(&mut self, media_type: &'static str, fields: Value) -> Manifest {
        let manifest = self.document(media_type, fields);
        self.put(&manifest, None);
        manifest
    }

    fn image_with(&mut self, layer_type: &str, mut fields: Value) -> Manifest {
        fields["config"] = self.blob(CONFIG, Some(self.round));
        fields["layers"] = json!([self.blob(layer_type, Some(self.round))]);
        self.manifest(IMAGE, fields)
    }

    fn any_image(&mut self) -> Manifest {
        match self.rng.random_range(0..8) {
            0..3 => self.single_image(),
            3..6 => self.index(2),
            6 => self.manifest(INDEX, json!({"manifests": []})),
            _ => {
                let listed = self.single_image().descriptor();
                self.manifest(INDEX, json!({"manifests": [listed], "subject": listed}))
            }
        }
    }

    fn single_image(&mut self) -> Manifest {
        if self.rng.random_bool(0.6) {
            return self.image_with(LAYER, json!({}));
        }

        let layer_round =
            [None, Some(Round::First), Some(Round::Second), Some(Round::Second)][self.rng.random_range(0..4)];
        let mut foreign = self.blob(FOREIGN_LAYER, layer_round);
        foreign["urls"] = json!(["https://layers.example.com/base"]);
        let config = self.blob(CONFIG, Some(self.round));
        let layer = self.blob(LAYER, Some(self.round));
        let image = self.manifest(IMAGE, json!({"config": config, "layers": [foreign, layer]}));
        // Some clients skip a manifest that the registry has.
        if layer_round == Some(Round::Second) && self.rng.random_bool(0.7) {
            self.push(Round::Second, Upload::Manifest(image.clone(), None));
        }
        image
    }

    /// `depth` limits the nesting.
    fn index(&mut self, depth: u32) -> Manifest {
        let mut entries = Vec::new();
        for architecture in &["amd64", "arm64", "s390x"][..self.rng.random_range(1..=3)] {
            let entry = match self.rng.random_range(0..8) {
                0 if depth > 0 => self.index(depth - 1),
                // A sparse index lacks this one for ever, or until the second round.
                1 => self.document(IMAGE, json!({})),
                2 => {
                    self.round = Round::Second;
                    let late = self.image_with(LAYER, json!({}));
                    self.round = Round::First;
                    late
                }
                3 => {
                    let signed = self.single_image();
                    self.attach(&signed, true);
                    signed
                }
                _ => self.single_image(),
            };
            let mut descriptor = entry.descriptor();
            descriptor["platform"] = json!({"os": "linux", "architecture": architecture});
            entries.push(descriptor);
        }
        self.manifest(INDEX, json!({"manifests": entries}))
    }

    /// Returns true if the tag is named after the image's own digest.
    fn tag(&mut self, image: &Manifest, number: u32) -> bool {
        let own = image.digest_tag().filter(|_| self.rng.random_bool(0.3));
        let tag = match (&own, self.rng.random_range(0..6)) {
            (Some(own), _) => own.clone(),
            // A tool that converts an image keeps the digest of the original in the tag.
            (None, 0) => format!("sha256-{}", Digest::of(Algorithm::Sha256, &self.rng.random::<[u8; 8]>()).hex()),
            (None, 1) => {
                let moved = format!("latest-{number}");
                let earlier = self.image_with(LAYER, json!({}));
                self.put(&earlier, Some(moved.clone()));
                self.push(Round::Second, Upload::Manifest(image.clone(), Some(moved)));
                format!("v{number}")
            }
            (None, _) => format!("v{number}"),
        };
        self.put(image, Some(tag));
        own.is_some()
    }

    /// Signs an image as cosign 2 or cosign 3 would. `may_list` allows the tag under which clients list referrers.
    fn attach(&mut self, image: &Manifest, may_list: bool) {
        let stem = image.digest_tag();
        if let Some(stem) = stem.as_ref().filter(|_| self.rng.random_bool(0.4)) {
            let ending = if self.round == Round::First { "sig" } else { "att" };
            let signature = self.image_with(SIGNATURE, json!({}));
            return self.put(&signature, Some(format!("{stem}.{ending}")));
        }

        let bundle = self.image_with(BUNDLE, json!({"artifactType": BUNDLE, "subject": image.descriptor()}));
        if stem.is_some() && may_list && self.rng.random_bool(0.3) {
            let mut entry = bundle.descriptor();
            entry["artifactType"] = BUNDLE.into();
            let list = self.document(INDEX, json!({"manifests": [entry]}));
            self.put(&list, stem);
        }
    }
}
