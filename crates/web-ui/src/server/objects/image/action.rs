//! Pulls, removes and prunes images.

use std::time::Duration;

use axum::extract::{Form, Query};
use maud::{Html, html};
use serde::Deserialize;
use swarm_client::engine::Engine;
use swarm_docker_types::display::without_digest;

use crate::cluster::ClusterState;
use crate::server::error::HttpError;
use crate::server::objects::context::{ACTION_TIMEOUT, Context, Target};
use crate::server::objects::control::{FormButton, checkbox, field, node_options, required_field};
use crate::view::format::{format_size, pluralize};

/// Total time for pulling an image on the selected nodes.
const PULL_TIMEOUT: Duration = Duration::from_secs(600);
/// Prune filter that includes unused images with tags.
const ALL_UNUSED_FILTER: &str = r#"{"dangling":["false"]}"#;

/// Renders the buttons that pull and prune images, by default on the node `node_id`.
pub fn buttons(cluster: &ClusterState, node_id: &str) -> Html {
    let nodes =
        field("Node", "", &html! { select name="node" { (node_options(cluster, node_id)) } });

    let title = "Pull an image";
    let url = "/images/pull".to_owned();
    let pull = FormButton { verb: "Pull image", title, url, class: "primary" }.render(&html! {
        (required_field("Image", "image", "For an image that requires a login, use swarmctl pull."))
        (nodes)
    });

    let title = "Prune images";
    let url = "/images/prune".to_owned();
    let prune = FormButton { verb: "Prune", title, url, class: "danger" }.render(&html! {
        p { "Untagged images that no container or service uses will be deleted." }
        (nodes)
        (checkbox("Also delete unused images that have tags", "all"))
    });

    html! { (pull) (prune) }
}

/// Form data of a pull or prune.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ImageForm {
    image: String,
    /// Node ID. Empty selects all nodes.
    node: String,
    /// Whether to prune tagged images.
    all: bool,
}

/// Pulls an image on one node or on all nodes.
pub async fn pull(context: Context, Form(form): Form<ImageForm>) -> Result<String, HttpError> {
    // The engine pulls all tags of a name that has none, so the default tag is added.
    let image = form.image.trim();
    let image = if image.contains('@') { image.to_owned() } else { without_digest(image) };
    let image = image.as_str();

    let request = |engine: Engine| async move { engine.pull_image(image).await };
    let results = context.query_nodes(&form.node, PULL_TIMEOUT, request).await?;
    results.ensure_complete()?;
    Ok(format!("Pulled {image} on {}", pluralize(results.responses.len(), "node")))
}

/// Removes unused images from one node or from all nodes.
pub async fn prune(context: Context, Form(form): Form<ImageForm>) -> Result<String, HttpError> {
    let filters = if form.all { ALL_UNUSED_FILTER } else { "" };
    let request = |engine: Engine| async move { engine.prune_images(filters).await };
    let results = context.query_nodes(&form.node, ACTION_TIMEOUT, request).await?;
    results.ensure_complete()?;

    let sizes = results.responses.iter().map(|(_, report)| report.space_reclaimed);
    let reclaimed = format_size(sizes.fold(0, u64::saturating_add));
    Ok(format!("Reclaimed {reclaimed} on {}", pluralize(results.responses.len(), "node")))
}

/// Removes an image with all of its tags from a node.
pub async fn remove(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let id = target.name.as_str();
    let request = |engine: Engine| async move {
        // The engine requires `force` to remove several tags at once.
        let force = engine.inspect_image(id).await?.repo_tags.len() > 1;
        engine.remove_image(id, force).await
    };
    context.query_node(&target.node, ACTION_TIMEOUT, request).await?;
    Ok("Removed the image".to_owned())
}
