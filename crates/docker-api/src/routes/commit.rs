//! `/commit`: creates an image from a container.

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
    let exposed = ContainerSettings::from_container(&container).exposed;
    let to_exposed_port =
        |(to_exposed_port, protocol): (u16, swarm_standalone::host_config::Protocol)| {
            (format!("{to_exposed_port}/{}", protocol.name()), Empty {})
        };
    config.exposed_ports.extend(exposed.into_iter().map(to_exposed_port));
    let repository = query.get("repo");
    let event_comment = query.get("comment");
    let (author, comment) = (query.get("author").to_owned(), query.get("comment").to_owned());
    let new_image = NewImage {
        name: (!repository.is_empty()).then(|| join_reference(repository, query.get("tag"))),
        config,
        origin: Origin { author, comment, ..Origin::default() },
        created: Some(now_rfc3339()),
        platform: None,
    };
    // Pause by default to get a consistent filesystem snapshot.
    let pause = query.get("pause").is_empty() || query.flag("pause");
    let image = api.engine().commit(&container.id, new_image, pause).await?;
    let labels = &image.config.labels;
    emit_event(&api, "create", &image.id, &image.id, labels);
    image.repo_tags.iter().for_each(|tag| emit_event(&api, "tag", &image.id, tag, labels));
    api.emit_container_event(
        &container,
        "commit",
        &[("comment", event_comment), ("imageID", &image.id)],
    );
    Ok((StatusCode::CREATED, Json(IdResponse { id: image.id })))
}

/// Parses the request body, which overrides the container's configuration in the new image.
fn parse_config(mut body: Fields) -> Result<ImageConfig> {
    let read_keys = |body: &mut Fields, key| {
        Ok::<_, crate::error::Error>(
            body.named_objects(key)?.into_iter().map(|(key, _)| (key, Empty {})).collect(),
        )
    };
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
