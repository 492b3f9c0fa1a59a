//! Search across all object types. Objects on the nodes are a separate panel, so that a slow node
//! does not delay the rest.

use axum::extract::Query;
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::{Stored, TASK_LABEL};
use swarm_client::engine::api_path;
use swarm_client::{call, people};
use swarm_docker_types::display::without_digest;
use swarm_rpc::{GetClusterRequest, ListStacksRequest, ListVolumesRequest};

use super::context::{Context, Panel, READ_TIMEOUT};
use super::file::kind::{Configs, Kind, Secrets};
use super::image::{self, Inventory};
use super::network;
use super::table::{container_link, link, node_link, section, table, text};
use crate::cluster::ClusterState;
use crate::server::error::HttpError;
use crate::server::fragment_response;
use crate::view::format::pluralize;

/// Minimum length of a text that is matched against IDs. Shorter prefixes match by chance.
const MIN_ID_PREFIX: usize = 4;

/// Query of a search.
#[derive(Deserialize)]
pub struct SearchQuery {
    q: String,
}

/// The matches of one search text.
struct Matches {
    /// Search text in lower case.
    text: String,
    /// Whether the name differs from the text, and the row of each match.
    rows: Vec<(bool, [Html; 3])>,
}

impl Matches {
    fn new(query: &SearchQuery) -> Self {
        Self { text: query.q.trim().to_lowercase(), rows: Vec::new() }
    }

    /// Adds an object if one of `names` contains the text or `id` starts with it. `row` renders its
    /// link and its details.
    fn add(&mut self, kind: &str, names: &[&str], id: &str, row: impl FnOnce() -> [Html; 2]) {
        let names: Vec<String> = names.iter().map(|name| name.to_lowercase()).collect();
        let id = id.strip_prefix("sha256:").unwrap_or(id);
        let has_id = self.text.len() >= MIN_ID_PREFIX && id.starts_with(&self.text);

        if has_id || names.iter().any(|name| name.contains(&self.text)) {
            let [link, details] = row();
            self.rows.push((names.first() != Some(&self.text), [link, text(kind), details]));
        }
    }

    /// Renders the matches, with exact matches first.
    fn render(mut self, title: &str, notice: &Html) -> Html {
        self.rows.sort_by_key(|(is_partial, _)| *is_partial);
        let rows: Vec<[Html; 3]> = self.rows.into_iter().map(|(_, row)| row).collect();
        let content = html! {
            (notice)
            @if rows.is_empty() { p.muted { "No matches." } }
            @else { (table(["Name", "Type", "Details"], rows)) }
        };
        section(title, &content)
    }
}

/// Searches the objects that the managers store.
pub async fn cluster_objects(context: Context, Query(query): Query<SearchQuery>) -> Panel {
    let mut matches = Matches::new(&query);

    for stack in call!(context.client, list_stacks, ListStacksRequest::default())?.stacks {
        let details = pluralize(stack.services as usize, "service");
        matches.add("stack", &[&stack.name], "", || [link("stack", &stack.name), text(&details)]);
    }

    search_cache(&context.cluster(), &mut matches);

    for network in network::fetch(&context).await? {
        let row = || [link("network", network.name()), text(&network.subnet)];
        matches.add("network", &[network.name()], &network.id, row);
    }

    for volume in call!(context.client, list_volumes, ListVolumesRequest::default())?.volumes {
        let row = || [link("volume", &volume.name), text(&volume.hostname)];
        matches.add("volume", &[&volume.name], "", row);
    }

    search_files::<Secrets>(&context, &mut matches).await?;
    search_files::<Configs>(&context, &mut matches).await?;

    let cluster = call!(context.client, get_cluster, GetClusterRequest {})?.cluster;
    for client in cluster.unwrap_or_default().api_clients.into_iter().filter(|c| c.is_listed()) {
        let link = html! { a href={ "/clients?q=" (client.name) } { (client.name) } };
        matches.add("client", &[&client.name], &client.id, || [link, text(client.role().as_str())]);
    }

    for person in people::list(&context.client).await?.people {
        let url = api_path(&["users"], &[("q", person.name.as_str())]);
        let row = || [html! { a href=(url) { (person.name) } }, text(person.method())];
        matches.add("user", &[&person.name], "", row);
    }

    Ok(fragment_response(matches.render("Cluster objects", &html! {})))
}

fn search_cache(cluster: &ClusterState, matches: &mut Matches) {
    for service in cluster.stacks().into_iter().flat_map(|(_, services)| services) {
        let container = service.spec.as_ref().and_then(|spec| spec.container());
        let image = without_digest(container.map_or("", |container| &container.image));
        let row = || [link("service", service.name()), text(&image)];
        matches.add("service", &[service.name(), &image], &service.id, row);

        for route in effective_routes(service) {
            let name = route.name();
            matches.add("route", &[&name], "", || {
                let url = api_path(&["routes"], &[("q", name.as_str())]);
                [html! { a href=(url) { (name) } }, link("service", service.name())]
            });
        }
    }

    for node in cluster.sorted_nodes() {
        let address = node.status.as_ref().map_or("", |status| &status.addr);
        let row = || [node_link(node), text(address)];
        matches.add("node", &[node.hostname(), address], &node.id, row);
    }

    // Names of tasks would repeat every matching service.
    for task in cluster.tasks.values() {
        matches.add("task", &[], &task.id, || {
            let link = html! { a href={ "/task/" (task.id) } { (cluster.task_name(task)) } };
            [link, text(cluster.hostname(&task.node_id))]
        });
    }
}

async fn search_files<K: Kind>(context: &Context, matches: &mut Matches) -> Result<(), HttpError> {
    for file in K::list(&context.client).await? {
        matches.add(K::NOUN, &[&file.name], &file.id, || [link(K::NOUN, &file.name), text("")]);
    }
    Ok(())
}

/// Searches the standalone containers and the images of all nodes.
pub async fn node_objects(context: Context, Query(query): Query<SearchQuery>) -> Panel {
    let results = context.query_nodes("", READ_TIMEOUT, Inventory::fetch).await?;
    let mut matches = Matches::new(&query);

    for (node, inventory) in &results.responses {
        for container in inventory
            .containers
            .iter()
            .filter(|container| !container.labels.contains_key(TASK_LABEL))
        {
            let details = format!("{} on {}", container.state, node.hostname());
            let row = || [container_link(node, container.name()), text(&details)];
            matches.add("container", &[container.name(), &container.image], &container.id, row);
        }
    }

    for image in image::group(&results.responses) {
        let names = Vec::from_iter(image.names.iter().copied());
        matches.add("image", &names, &image.summary.id, || [image.link(), image.node_links()]);
    }

    Ok(fragment_response(matches.render("Containers and images", &results.failure_notice())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_names_and_id_prefixes_with_exact_match_first() {
        let search = |q: &str| {
            let mut matches = Matches::new(&SearchQuery { q: q.into() });
            for (name, id) in [("shop_Web", "abcd1"), ("web", "sha256:ef012"), ("db", "web99")] {
                matches.add("service", &[name], id, || [html! { "[" (name) "]" }, text("")]);
            }
            let html = matches.render("", &text("")).into_string();
            let names = html.split('[').filter_map(|part| Some(part.split_once(']')?.0));
            names.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(search(" WEB "), "web shop_Web");
        assert_eq!(search("ef01"), "web");
        assert_eq!(search("abc"), "");
    }
}
