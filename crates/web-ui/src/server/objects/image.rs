//! Images of all nodes, with the services and containers that use them.

pub mod action;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, Query};
use maud::{Html, html};
use swarm_api::Node;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_client::engine::{Engine, EngineError, api_path};
use swarm_docker_types::container::ContainerSummary;
use swarm_docker_types::image::ImageSummary;

use super::context::{Context, Panel, READ_TIMEOUT, Target};
use super::control::{ConfirmButton, action_url, node_filter};
use super::table::{
    ACTIONS, ago_unix, container_link, empty, labels, link, link_list, missing, node_link,
    properties, section, short_image_id, table, text, used_by,
};
use crate::server::fragment_response;
use crate::view::format::{format_size, pluralize};

/// Container label with the name of a task's service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.name";

/// The images and containers of a node.
pub struct Inventory {
    images: Vec<ImageSummary>,
    pub containers: Vec<ContainerSummary>,
}

impl Inventory {
    /// Reads the inventory from a node's engine.
    pub async fn fetch(engine: Engine) -> Result<Self, EngineError> {
        let images = engine.list_images("").await?;
        Ok(Self { images, containers: engine.list_containers(&[("all", "1")]).await? })
    }
}

/// An image on one node.
struct Replica<'a> {
    node: &'a Node,
    summary: &'a ImageSummary,
    containers: Vec<&'a ContainerSummary>,
}

/// An image with the nodes that store it.
pub struct Image<'a> {
    /// The image as the first node reports it. Managers are first.
    pub summary: &'a ImageSummary,
    /// Names on all nodes.
    pub names: BTreeSet<&'a str>,
    replicas: Vec<Replica<'a>>,
}

/// Returns the tags of an image or, if it was pulled by digest, its repositories.
fn names(image: &ImageSummary) -> Vec<&str> {
    let tags: Vec<&str> = image.repo_tags.iter().map(String::as_str).filter(is_named).collect();
    if !tags.is_empty() {
        return tags;
    }

    let repositories = image.repo_digests.iter().filter_map(|name| name.split('@').next());
    repositories.filter(is_named).collect()
}

fn is_named(name: &&str) -> bool {
    !name.starts_with("<none>")
}

/// Groups the images of the nodes by ID. The result is sorted by name, with unnamed images last.
pub fn group(inventories: &[(Node, Inventory)]) -> Vec<Image<'_>> {
    let mut images: BTreeMap<&str, Image<'_>> = BTreeMap::new();
    for (node, inventory) in inventories {
        let mut users: BTreeMap<&str, Vec<&ContainerSummary>> = BTreeMap::new();
        for container in &inventory.containers {
            users.entry(&container.image_id).or_default().push(container);
        }

        for summary in &inventory.images {
            let image = images.entry(&summary.id).or_insert_with(|| Image {
                summary,
                names: BTreeSet::new(),
                replicas: Vec::new(),
            });
            let containers = users.remove(summary.id.as_str()).unwrap_or_default();
            image.names.extend(names(summary));
            image.replicas.push(Replica { node, summary, containers });
        }
    }

    let mut images: Vec<Image<'_>> = images.into_values().collect();
    // Workers pull by digest, so they report only the repository of an image that a manager has
    // tagged.
    for Image { names, .. } in &mut images {
        let tagged = names.iter().filter_map(|name| name.rsplit_once(':'));
        let repositories: BTreeSet<&str> = tagged.map(|(repository, _)| repository).collect();
        names.retain(|name| !repositories.contains(name));
    }

    images.sort_by(|a, b| match (a.names.first(), b.names.first()) {
        (Some(a), Some(b)) => natural_cmp(a, b),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => Ordering::Equal,
    });
    images
}

impl Image<'_> {
    /// Renders a link to the image's page.
    pub fn link(&self) -> Html {
        let names = Vec::from_iter(self.names.iter().copied()).join(", ");
        html! {
            a href=(api_path(&["image", &self.summary.id], &[])) {
                @if names.is_empty() { "untagged" } @else { (names) }
            }
        }
    }

    /// Renders links to the nodes that store the image.
    pub fn node_links(&self) -> Html {
        link_list(&Vec::from_iter(self.replicas.iter().map(|replica| node_link(replica.node))))
    }
}

fn users(replicas: &[Replica<'_>]) -> Html {
    let mut services = BTreeSet::new();
    let mut links = Vec::new();

    for replica in replicas {
        for container in &replica.containers {
            match container.labels.get(SERVICE_LABEL) {
                Some(service) if services.insert(service) => links.push(link("service", service)),
                Some(_) => {}
                None => links.push(container_link(replica.node, container.name())),
            }
        }
    }
    used_by(&links)
}

/// Renders the images of one node or of all nodes.
pub async fn list(context: Context, Query(target): Query<Target>) -> Panel {
    let results = context.query_nodes(&target.node, READ_TIMEOUT, Inventory::fetch).await?;
    let images = group(&results.responses);
    let cluster = context.cluster();
    let is_admin = context.permissions.is_admin();

    let rows = images.iter().map(|image| {
        [
            image.link(),
            html! { code { (short_image_id(&image.summary.id)) } },
            text(&format_size(image.summary.size)),
            ago_unix(image.summary.created),
            image.node_links(),
            users(&image.replicas),
            html! { @if let [only] = &image.replicas[..] { (remove_button(only, is_admin)) } },
        ]
    });
    let headers = ["Image", "ID", "Size", "Created", "Nodes", "Used by", ACTIONS];
    Ok(fragment_response(html! {
        div.actions {
            (node_filter(&cluster, &target.node))
            @if is_admin { (action::buttons(&cluster, &target.node)) }
        }
        (results.failure_notice())
        @if images.is_empty() {
            (empty("No images. Nodes pull them for their tasks, or with:", "swarmctl pull nginx"))
        } @else { (table(headers, rows)) }
    }))
}

fn remove_button(replica: &Replica<'_>, is_admin: bool) -> Html {
    if !is_admin || !replica.containers.is_empty() {
        return html! {};
    }

    let Replica { node, summary, .. } = replica;
    let name = names(summary).first().copied().unwrap_or(short_image_id(&summary.id));
    let object = format!("image {name} from {}", node.hostname());
    let url = action_url(["images", "remove"], &summary.id, &node.id);
    let consequence = "The image and all of its tags will be deleted from the node. An image that \
        is not in a registry cannot be pulled again.";
    ConfirmButton::remove(&object, url, consequence).render()
}

/// Renders an image with the nodes that store it.
pub async fn details(context: Context, Path(id): Path<String>) -> Panel {
    let results = context.query_nodes("", READ_TIMEOUT, Inventory::fetch).await?;
    let images = group(&results.responses);
    let Some(image) = images.iter().find(|image| image.summary.id == id) else {
        let missing = missing("image", short_image_id(&id));
        return Ok(fragment_response(html! { (results.failure_notice()) (missing) }));
    };

    let rows = image.replicas.iter().map(|replica| {
        [
            node_link(replica.node),
            text(&names(replica.summary).join(", ")),
            users(std::slice::from_ref(replica)),
            remove_button(replica, context.permissions.is_admin()),
        ]
    });
    let nodes = table(["Node", "Names", "Used by", ACTIONS], rows);

    Ok(fragment_response(html! {
        (results.failure_notice())
        (properties([
            ("Names", text(&Vec::from_iter(image.names.iter().copied()).join(", "))),
            ("Size", text(&format_size(image.summary.size))),
            ("Created", ago_unix(image.summary.created)),
            ("ID", text(&id)),
            ("Digests", text(&image.summary.repo_digests.join(", "))),
        ]))
        (section(&format!("Stored on {}", pluralize(image.replicas.len(), "node")), &nodes))
        (labels(image.summary.labels.as_ref()))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_images_by_id_with_unnamed_images_last() {
        let image = |id: &str, tag: &str| ImageSummary {
            id: id.into(),
            repo_tags: vec![tag.into()],
            ..ImageSummary::default()
        };
        let (names, image_id) = (vec!["/<db>".into()], "b".into());
        let containers = vec![ContainerSummary { names, image_id, ..ContainerSummary::default() }];
        let first = vec![image("a", "<none>:<none>"), image("b", "redis:7")];
        let second = vec![image("b", "redis:latest")];
        let inventories = [
            (Node::default(), Inventory { images: first, containers: Vec::new() }),
            (Node::default(), Inventory { images: second, containers }),
        ];
        let [redis, unnamed] = &group(&inventories)[..] else { panic!("expected two images") };
        assert!(
            redis.link().into_string().contains("redis:7, redis:latest")
                && unnamed.names.is_empty()
        );
        assert!(users(&redis.replicas).into_string().contains("&lt;db&gt;"));
        let is_removable =
            |replica: &Replica<'_>| !remove_button(replica, true).into_string().is_empty();
        assert!(is_removable(&redis.replicas[0]) && !is_removable(&redis.replicas[1]));
    }
}
