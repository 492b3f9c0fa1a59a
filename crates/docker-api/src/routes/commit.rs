//! `/commit`: creates an image from a container.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_docker_types::container::ContainerConfig;
use swarm_docker_types::response::IdResponse;
use swarm_image::{Empty, ImageConfig, NewImage, Origin};
use swarm_standalone::host_config::ContainerSettings;

use crate::api::Api;
use crate::container_spec::parse_healthcheck;
use crate::error::Result;
use crate::fields::Fields;
use crate::query::Query;
use crate::routes::containers;
use crate::routes::images::{emit_event, join_reference, now_rfc3339};

/// Commits a container and returns the image ID.
pub async fn commit(
    State(api): State<Api>,
    query: Query,
    body: Fields,
) -> Result<(StatusCode, Json<IdResponse>)> {
    let container = containers::find(&api, query.get("container"))?;
    let inherited = api.engine().inherited_config(&container.id).await?;
    let config = parse_config(body.decode()?)?.with_defaults(inherited);
    let mut config = swarm_builder::apply_changes(config, &query.get_all("changes"))?;
    for (port, protocol) in ContainerSettings::from_container(&container).exposed {
        config.exposed_ports.insert(format!("{port}/{}", protocol.name()), Empty {});
    }

    let repository = query.get("repo");
    let comment = query.get("comment");
    let new_image = NewImage {
        name: (!repository.is_empty()).then(|| join_reference(repository, query.get("tag"))),
        config,
        origin: Origin {
            author: query.get("author").to_owned(),
            comment: comment.to_owned(),
            ..Origin::default()
        },
        created: Some(now_rfc3339()),
        platform: None,
    };

    // Pause by default to get a consistent filesystem snapshot.
    let pause = query.get("pause").is_empty() || query.flag("pause");
    let image = api.engine().commit(&container.id, new_image, pause).await?;

    let labels = &image.config.labels;
    emit_event(&api, "create", &image.id, &image.id, labels);
    for tag in &image.repo_tags {
        emit_event(&api, "tag", &image.id, tag, labels);
    }
    api.emit_container_event(&container, "commit", &[("comment", comment), ("imageID", &image.id)]);

    Ok((StatusCode::CREATED, Json(IdResponse { id: image.id })))
}

/// Parses the request body, which overrides the container's configuration in the new image.
fn parse_config(config: ContainerConfig) -> Result<ImageConfig> {
    let healthcheck = config.healthcheck.as_ref().map(parse_healthcheck).transpose()?;
    Ok(ImageConfig {
        user: config.user,
        exposed_ports: key_set(config.exposed_ports),
        env: config.env,
        entrypoint: config.entrypoint.unwrap_or_default(),
        cmd: config.cmd.unwrap_or_default(),
        volumes: key_set(config.volumes.unwrap_or_default()),
        working_dir: config.working_dir,
        labels: config.labels,
        stop_signal: config.stop_signal,
        healthcheck: healthcheck.as_ref().map(Into::into),
        ..ImageConfig::default()
    })
}

fn key_set<T>(map: BTreeMap<String, T>) -> BTreeMap<String, Empty> {
    map.into_keys().map(|name| (name, Empty {})).collect()
}
