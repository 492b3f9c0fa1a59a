//! `/commit`: creates an image from a container.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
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
    let config = parse_config(body)?.with_defaults(inherited);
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
fn parse_config(mut body: Fields) -> Result<ImageConfig> {
    Ok(ImageConfig {
        user: body.string("User")?,
        exposed_ports: read_keys(&mut body, "ExposedPorts")?,
        env: body.strings("Env")?,
        entrypoint: body.strings("Entrypoint")?,
        cmd: body.strings("Cmd")?,
        volumes: read_keys(&mut body, "Volumes")?,
        working_dir: body.string("WorkingDir")?,
        labels: body.string_map("Labels")?,
        stop_signal: body.string("StopSignal")?,
        healthcheck: body
            .optional_object("Healthcheck")?
            .map(parse_healthcheck)
            .transpose()?
            .as_ref()
            .map(Into::into),
        ..ImageConfig::default()
    })
}

/// Reads a set, which Docker encodes as a map with empty objects as values.
fn read_keys(body: &mut Fields, key: &str) -> Result<BTreeMap<String, Empty>> {
    Ok(body.named_objects(key)?.into_iter().map(|(name, _)| (name, Empty {})).collect())
}
