//! Image inspect and history responses.

use serde_json::{Value, json};
use swarm_docker_types::ObjectBuilder;
use swarm_engine::Healthcheck;
use swarm_image::{History, Image, Origin};

use super::list::created_seconds;

/// Builds the inspect response for an image.
pub fn inspect_response(image: &Image, origin: Origin) -> Value {
    let config = &image.config;
    let list = |list: &[String]| if list.is_empty() { Value::Null } else { json!(list) };
    let healthcheck_value = config
        .healthcheck
        .as_ref()
        .map(|healthcheck_value| healthcheck_json(&Healthcheck::from(healthcheck_value)));
    let config_json = ObjectBuilder::default()
        .set("User", config.user.as_str())
        .set_non_empty("ExposedPorts", json!(config.exposed_ports))
        .set("Env", list(&config.env))
        .set("Cmd", list(&config.cmd))
        .set_some("Healthcheck", healthcheck_value)
        .set("Volumes", Some(json!(config.volumes)).filter(|_| !config.volumes.is_empty()))
        .set("WorkingDir", config.working_dir.as_str())
        .set("Entrypoint", list(&config.entrypoint))
        .set("OnBuild", list(&config.on_build))
        .set("Labels", Some(json!(config.labels)).filter(|_| !config.labels.is_empty()))
        .set_non_empty("StopSignal", config.stop_signal.as_str())
        .set_non_empty("Shell", config.shell.clone())
        .build();
    let layers: Vec<&str> = image.layers.iter().map(|layer| layer.diff_id.as_str()).collect();
    ObjectBuilder::default()
        .set("Id", image.id.as_str())
        .set("RepoTags", image.repo_tags.clone())
        .set("RepoDigests", image.repo_digests.clone())
        .set("Parent", origin.parent)
        .set("Comment", origin.comment)
        .set("Created", image.created.as_deref().unwrap_or("0001-01-01T00:00:00Z"))
        .set_non_empty("Container", origin.container)
        // Docker now omits this field, but docker-compose v1 needs it to recreate a container.
        .set(
            "ContainerConfig",
            Some(origin.container_config)
                .filter(|config| !config.is_null())
                .unwrap_or_else(|| json!({})),
        )
        .set("DockerVersion", "")
        .set("Author", origin.author)
        .set("Config", config_json)
        .set("Architecture", image.platform.architecture.as_str())
        .set_non_empty("Variant", image.platform.variant.as_deref())
        .set("Os", image.platform.os.as_str())
        .set("Size", image.size)
        .set("GraphDriver", json!({"Name": "overlay2", "Data": {}}))
        .set("RootFS", json!({"Type": "layers", "Layers": layers}))
        .set("Metadata", json!({"LastTagTime": "0001-01-01T00:00:00Z"}))
        .build()
}

/// Serializes the health check of a container or image.
pub fn healthcheck_json(check: &Healthcheck) -> Value {
    let nanos = |time: Option<std::time::Duration>| {
        time.map(|time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
    };
    ObjectBuilder::default()
        .set_non_empty("Test", check.test.clone())
        .set_non_empty("Interval", nanos(check.interval))
        .set_non_empty("Timeout", nanos(check.timeout))
        .set_non_empty("StartPeriod", nanos(check.start_period))
        .set_non_empty("StartInterval", nanos(check.start_interval))
        .set_non_empty("Retries", check.retries)
        .build()
}

/// Returns the image's build history, newest first.
pub fn history(image: &Image) -> Value {
    let mut layers = image.layers.iter();
    let mut entries: Vec<Value> = Vec::new();
    // An imported image has no history, so report one entry per layer.
    let placeholders = vec![History::default(); image.layers.len()];
    let steps = if image.history.is_empty() { &placeholders } else { &image.history };
    for step in steps {
        let size = if step.empty_layer { 0 } else { layers.next().map_or(0, |layer| layer.size) };
        entries.push(json!({
            "Id": "<missing>",
            "Created": created_seconds(step.created.as_deref()),
            "CreatedBy": step.created_by,
            "Tags": null,
            "Size": size,
            "Comment": step.comment,
        }));
    }
    entries.reverse();
    if let Some(newest) = entries.first_mut() {
        newest["Id"] = json!(image.id);
        newest["Tags"] = json!(image.repo_tags);
    }
    entries.into()
}

#[cfg(test)]
mod tests {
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
        let entries = history(&image);
        let sizes = entries.as_array().unwrap().iter().map(|step| step["Size"].as_u64().unwrap());
        assert_eq!(sizes.collect::<Vec<_>>(), [2, 0, 1]);
        assert_eq!((&entries[0]["Id"], &entries[2]["Created"]), (&json!("sha256:c"), &json!(60)));
        assert_eq!(inspect_response(&image, Origin::default())["Config"]["Env"], Value::Null);
    }
}
