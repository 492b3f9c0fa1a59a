//! `/nodes`: cluster members and their roles.

use axum::extract::State;
use axum::response::Json;
use futures::future::try_join;
use swarm_api::object::Stored;
use swarm_api::{Filters as ListFilters, Node, NodeRole};
use swarm_client::call;
use swarm_docker_types::node::{self as json, NodeSpec, node_with_roots};
use swarm_docker_types::tls::RootCas;
use swarm_rpc::{
    GetClusterRequest, GetNodeRequest, ListNodesRequest, RemoveNodeRequest, UpdateNodeRequest,
};
use swarm_spec::filter::FilterSet;

use crate::api::Api;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::query::Query;
use crate::route::Path;
use crate::version::server_version;

/// Fetches the cluster's root CAs. Clients compare them with each node's trust root.
async fn fetch_root_cas(api: &Api) -> Result<RootCas> {
    let cluster = call!(api, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();
    Ok(RootCas::new(cluster.root_ca.as_ref()))
}

/// Converts a node. Its architecture and version have the same form as in the node's `/info`.
fn to_json(mut node: Node, roots: &RootCas) -> json::Node {
    if let Some(description) = &mut node.description {
        if let Some(platform) = &mut description.platform {
            platform.architecture = kernel_architecture(&platform.architecture).to_owned();
        }
        if let Some(engine) = &mut description.engine {
            engine.version = server_version(&engine.version);
        }
    }

    node_with_roots(&node, roots)
}

/// Returns what `uname -m` prints for an OCI architecture.
fn kernel_architecture(architecture: &str) -> &str {
    match architecture {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        other => other,
    }
}

/// `GET /nodes`
pub async fn list(State(api): State<Api>, query: Query) -> Result<Json<Vec<json::Node>>> {
    let filters = query.filters(&["id", "label", "membership", "name", "node.label", "role"])?;
    let request = list_request(&filters)?;
    let (response, roots) =
        try_join(async { call!(api, list_nodes, request) }, fetch_root_cas(&api)).await?;
    let nodes = response.nodes.into_iter().filter(|node| matches_filters(node, &filters));
    Ok(Json(nodes.map(|node| to_json(node, &roots)).collect()))
}

fn list_request(filters: &FilterSet) -> Result<ListNodesRequest> {
    let list_filters = ListFilters { labels: Default::default(), ..filters.to_object_filters() };
    let roles =
        filters.values("role").iter().map(|name| parse_role(name)).collect::<Result<_>>()?;
    Ok(ListNodesRequest { filters: Some(list_filters), roles, cursor: None })
}

fn parse_role(name: &str) -> Result<i32> {
    match [NodeRole::Worker, NodeRole::Manager].into_iter().find(|role| json::role(*role) == name) {
        Some(role) => Ok(role.into()),
        None => {
            let message = format!("Invalid role filter: '{name}': expected worker or manager");
            Err(Error::invalid(message))
        }
    }
}

/// Applies the filters that the managers do not evaluate. `label` matches engine labels and
/// `node.label` matches node labels. All listed nodes have the membership `accepted`.
fn matches_filters(node: &Node, filters: &FilterSet) -> bool {
    let engine = node.description.as_ref().and_then(|description| description.engine.as_ref());
    filters.match_any("membership", |value| value == "accepted")
        && filters.match_labels("label", engine.map(|engine| &engine.labels))
        && filters.match_labels("node.label", node.labels())
}

/// `GET /nodes/{id}`
pub async fn inspect(State(api): State<Api>, Path(node): Path<String>) -> Result<Json<json::Node>> {
    let request = GetNodeRequest { node };
    let (response, roots) =
        try_join(async { call!(api, get_node, request) }, fetch_root_cas(&api)).await?;
    Ok(Json(to_json(response.node.unwrap_or_default(), &roots)))
}

/// `POST /nodes/{id}/update`
pub async fn update(
    State(api): State<Api>,
    Path(node_id): Path<String>,
    query: Query,
    body: Fields,
) -> Result<()> {
    let version = Some(query.object_version("node")?);
    let spec = Some(body.convert::<NodeSpec>()?);
    call!(api, update_node, UpdateNodeRequest { node_id, version, spec })
        .map_err(Error::with_rpc_code)?;
    Ok(())
}

/// `DELETE /nodes/{id}`
pub async fn remove(State(api): State<Api>, Path(node): Path<String>, query: Query) -> Result<()> {
    call!(api, remove_node, RemoveNodeRequest { node, force: query.flag("force") })
        .map_err(Error::with_rpc_code)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_api::{Annotations, EngineDescription, NodeDescription, NodeSpec};

    use super::*;

    #[test]
    fn engine_and_node_labels_use_separate_filters() {
        let labels = |key: &str| [(key.to_owned(), "1".to_owned())].into();
        let engine = EngineDescription { labels: labels("disk"), ..EngineDescription::default() };
        let spec = NodeSpec {
            annotations: Some(Annotations { labels: labels("zone"), ..Annotations::default() }),
            ..NodeSpec::default()
        };
        let description = NodeDescription { engine: Some(engine), ..NodeDescription::default() };
        let node = Node { spec: Some(spec), description: Some(description), ..Node::default() };
        for (filter, expected) in [
            (json!({"label": ["disk=1"], "node.label": ["zone"]}), true),
            (json!({"label": ["zone"]}), false),
            (json!({"node.label": ["zone=2"]}), false),
            (json!({"membership": ["accepted", "pending"]}), true),
            (json!({"membership": ["pending"]}), false),
        ] {
            let text = filter.to_string();
            let query = Query::from_pairs(&[("filters", &text)]);
            let filters = query.filters(&["label", "membership", "node.label"]).unwrap();
            assert_eq!(matches_filters(&node, &filters), expected, "{text}");
        }
    }

    #[test]
    fn architecture_and_version_are_those_of_info() {
        let description = NodeDescription {
            platform: Some(swarm_api::Platform {
                architecture: "amd64".into(),
                os: "linux".into(),
            }),
            engine: Some(EngineDescription { version: "0.1.0".into(), ..Default::default() }),
            ..NodeDescription::default()
        };
        let node = Node { description: Some(description), ..Node::default() };

        let node = serde_json::to_value(to_json(node, &RootCas::default())).unwrap();
        assert_eq!(node["Description"]["Platform"]["Architecture"], "x86_64");
        assert_eq!(node["Description"]["Engine"]["EngineVersion"], server_version("0.1.0"));
    }
}
