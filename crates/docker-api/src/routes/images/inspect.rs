//! Image inspect and history responses.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use swarm_docker_types::container::{self, GraphDriver};
use swarm_docker_types::image::{
    HistoryEntry, Identity, ImageConfig, ImageInspect, Metadata, PullIdentity, RootFs,
};
use swarm_docker_types::time::{nanos_or_zero, rfc3339_or_zero};
use swarm_docker_types::{key_set, non_empty};
use swarm_engine::Healthcheck;
use swarm_image::{History, Image, Origin};

use super::list::created_seconds;

/// Builds the inspect response for an image.
pub fn inspect_response(image: &Image, origin: Origin) -> ImageInspect {
    let stored = image.config.clone();
    let config = ImageConfig {
        user: stored.user,
        exposed_ports: key_set(stored.exposed_ports.into_keys()),
        env: non_empty(stored.env),
        cmd: non_empty(stored.cmd),
        healthcheck: stored.healthcheck.map(|check| healthcheck(&Healthcheck::from(&check))),
        volumes: non_empty(key_set(stored.volumes.into_keys())),
        working_dir: stored.working_dir,
        entrypoint: non_empty(stored.entrypoint),
        on_build: non_empty(stored.on_build),
        labels: non_empty(stored.labels),
        stop_signal: stored.stop_signal,
        shell: stored.shell,
    };

    let layers = image.layers.iter().map(|layer| layer.diff_id.clone()).collect();
    ImageInspect {
        id: image.id.clone(),
        repo_tags: image.repo_tags.clone(),
        repo_digests: image.repo_digests.clone(),
        parent: origin.parent,
        comment: origin.comment,
        created: image.created.clone().unwrap_or_else(|| rfc3339_or_zero(None)),
        container: origin.container,
        container_config: match origin.container_config {
            Value::Null => Map::new().into(),
            config => config,
        },
        docker_version: origin.docker_version,
        author: origin.author,
        config,
        architecture: image.platform.architecture.clone(),
        variant: image.platform.variant.clone().unwrap_or_default(),
        os: image.platform.os.clone(),
        size: image.size,
        virtual_size: None,
        graph_driver: GraphDriver { name: "overlay2".into(), ..GraphDriver::default() },
        root_fs: RootFs { kind: "layers".into(), layers },
        metadata: Metadata { last_tag_time: rfc3339_or_zero(None) },
        identity: None,
    }
}

/// Returns the identity of an image that was pulled from `repositories`, if there are any.
pub fn identity(repositories: BTreeSet<String>) -> Option<Identity> {
    let pull = repositories.into_iter().map(|repository| PullIdentity { repository }).collect();
    Some(Identity { pull }).filter(|identity| !identity.pull.is_empty())
}

/// Converts the health check of a container or image.
pub fn healthcheck(check: &Healthcheck) -> container::Healthcheck {
    container::Healthcheck {
        test: check.test.clone(),
        interval: nanos_or_zero(check.interval).cast_signed(),
        timeout: nanos_or_zero(check.timeout).cast_signed(),
        start_period: nanos_or_zero(check.start_period).cast_signed(),
        start_interval: nanos_or_zero(check.start_interval).cast_signed(),
        retries: check.retries.unwrap_or(0).into(),
    }
}

/// Returns the image's build history, newest first.
pub fn history(image: &Image) -> Vec<HistoryEntry> {
    let mut layers = image.layers.iter();
    let mut entries = Vec::new();

    // An imported image has no history, so report one entry per layer.
    let placeholders = vec![History::default(); image.layers.len()];
    let steps = if image.history.is_empty() { &placeholders } else { &image.history };
    for step in steps {
        let size = if step.empty_layer { 0 } else { layers.next().map_or(0, |layer| layer.size) };
        entries.push(HistoryEntry {
            id: "<missing>".into(),
            created: created_seconds(step.created.as_deref()),
            created_by: step.created_by.clone(),
            tags: None,
            size,
            comment: step.comment.clone(),
        });
    }

    entries.reverse();
    if let Some(newest) = entries.first_mut() {
        newest.id.clone_from(&image.id);
        newest.tags = Some(image.repo_tags.clone());
    }
    entries
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_image::{ImageConfig, Layer, Platform};

    use super::*;

    #[test]
    fn history_entries_have_layer_sizes() {
        let layer = |size| Layer {
            digest: String::new(),
            size,
            diff_id: String::new(),
            chain_id: String::new(),
        };
        let step = |created_by: &str, empty_layer| History {
            created: Some("1970-01-01T00:01:00Z".into()),
            created_by: created_by.into(),
            empty_layer,
            ..History::default()
        };
        let image = Image {
            digest: "sha256:m".into(),
            id: "sha256:c".into(),
            repo_tags: vec!["web:1".into()],
            repo_digests: Vec::new(),
            config: ImageConfig::default(),
            platform: Platform::host(),
            size: 3,
            created: None,
            layers: vec![layer(1), layer(2)],
            history: vec![step("ADD", false), step("ENV", true), step("RUN", false)],
        };
        let entries = json!(history(&image));
        let sizes = entries.as_array().unwrap().iter().map(|step| step["Size"].as_u64().unwrap());
        assert_eq!(sizes.collect::<Vec<_>>(), [2, 0, 1]);
        assert_eq!((&entries[0]["Id"], &entries[2]["Created"]), (&json!("sha256:c"), &json!(60)));
        assert_eq!(
            json!(inspect_response(&image, Origin::default()))["Config"]["Env"],
            Value::Null
        );
    }
}
