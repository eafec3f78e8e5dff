//! Finds the images in the JSON of pods, and of the workloads that have a template for pods.

use super::reference;
use serde::Deserialize;
use std::collections::BTreeSet;

/// A pod, a workload, or a template of either.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Object {
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    ephemeral_containers: Vec<Container>,
    volumes: Vec<Volume>,
    #[serde(alias = "jobTemplate")]
    template: Option<Box<Object>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    #[serde(rename = "containerStatuses")]
    containers: Vec<Container>,
    #[serde(rename = "initContainerStatuses")]
    init_containers: Vec<Container>,
    #[serde(rename = "ephemeralContainerStatuses")]
    ephemeral_containers: Vec<Container>,
}

/// A container, or its status.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    name: String,
    image: String,
    #[serde(rename = "imageID")]
    image_id: String,
}

#[derive(Deserialize)]
struct Volume {
    image: Option<ImageVolume>,
}

#[derive(Deserialize)]
struct ImageVolume {
    reference: Option<String>,
}

impl Object {
    /// Adds its images. Invalid references are skipped: they cannot run, and one typo must not stop the reports of a cluster.
    pub(super) fn add_images(&self, images: &mut BTreeSet<String>) {
        let Self { spec, status } = self;
        let mut add = |text: &str| images.extend(reference::parse(text).map(str::to_owned));
        let containers = [&spec.containers, &spec.init_containers, &spec.ephemeral_containers].into_iter().flatten();
        for container in containers.clone() {
            add(&container.image);
        }
        for started in [&status.containers, &status.init_containers, &status.ephemeral_containers].into_iter().flatten()
        {
            add(&started.image_id);
            // A machine that has one image from several repositories names any of them in the ID.
            if let Some((_, digest)) = started.image_id.split_once('@')
                && let Some(container) = containers.clone().find(|container| container.name == started.name)
            {
                add(&format!("{}@{digest}", reference::repository(&container.image)));
            }
        }
        for mounted in spec.volumes.iter().filter_map(|volume| volume.image.as_ref()?.reference.as_ref()) {
            add(mounted);
        }
        if let Some(template) = &spec.template {
            template.add_images(images);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn images(object: Value) -> Vec<String> {
        let mut images = BTreeSet::new();
        serde_json::from_value::<Object>(object).unwrap().add_images(&mut images);
        Vec::from_iter(images)
    }

    #[test]
    fn pods_and_templates_give_all_their_valid_images() {
        let pod = json!({"spec": {
            "containers": [{"image": "app:v1"}, {"image": "${IMAGE}"}, {}],
            "initContainers": [{"image": "init"}],
            "ephemeralContainers": [{"image": "debug"}],
            "volumes": [{"emptyDir": {}}, {"image": {"reference": "model:v2"}}]}});
        let workload = json!({"spec": {"replicas": 0, "template": pod}, "status": {"replicas": 0}});
        let cron_job = json!({"spec": {"suspend": true, "jobTemplate": workload}});
        for object in [pod, workload, cron_job] {
            assert_eq!(images(object), ["app:v1", "debug", "init", "model:v2"]);
        }
    }

    #[test]
    fn the_digest_of_a_container_also_counts_for_the_repository_of_its_spec() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for key in ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"] {
            for image in ["r.test:5000/prod", "r.test:5000/prod:v1"] {
                let pod = json!({"spec": {"containers": [{"name": "app", "image": image}]}, "status": {key: [
                    {"name": "app", "imageID": format!("docker-pullable://stage@{digest}")},
                    {"name": "loaded", "imageID": format!("docker://{digest}")},
                    {"name": "waiting", "imageID": ""}]}});
                assert_eq!(images(pod), [image, &format!("r.test:5000/prod@{digest}"), &format!("stage@{digest}")]);
            }
        }
    }
}
