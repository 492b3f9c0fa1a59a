//! The predefined networks of every node: `bridge`, `host` and `none`. They are not in the cluster store. Docker
//! presents them in both local scope and, for service creation, swarm scope.

use serde_json::{Value, json};
use swarm_api::name::{NODE_NETWORKS, is_node_network};
use swarm_api::{Annotations, Network, NetworkSpec};
use swarm_docker_types::network::network as to_json;

/// Returns all predefined networks in local scope.
pub fn all() -> Vec<Network> {
    NODE_NETWORKS.map(network).into()
}

/// Looks up a predefined network by name or ID prefix.
pub fn find(reference: &str) -> Option<Network> {
    let by_name = is_node_network(reference).then(|| network(reference));
    let has_prefix = |network: &Network| !reference.is_empty() && network.id.starts_with(reference);
    by_name.or_else(|| all().into_iter().find(has_prefix))
}

/// Returns the swarm-scoped representation, which services refer to.
pub fn swarm_scoped(name: &str) -> Value {
    let mut network = to_json(&network(name));
    network["Id"] = name.into();
    network["Scope"] = "swarm".into();
    network["IPAM"] = json!({"Driver": "", "Options": null, "Config": []});
    network["Containers"] = Value::Null;
    network["Options"] = Value::Null;
    network["Labels"] = json!({"com.docker.swarm.predefined": "true"});
    network
}

fn network(name: &str) -> Network {
    let annotations = Annotations { name: name.to_owned(), ..Annotations::default() };
    // Docker's driver name for the `none` network.
    let driver = if name == "none" { "null" } else { name };
    let spec = NetworkSpec {
        annotations: Some(annotations),
        driver: driver.to_owned(),
        ..NetworkSpec::default()
    };
    Network { id: id(name), spec: Some(spec), ..Network::default() }
}

/// Returns a 64-digit hex ID, as Docker uses for local networks: the name's bytes padded with zeros.
fn id(name: &str) -> String {
    let digits: String = name.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("{digits:0<64}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_network_by_name_or_id_prefix() {
        let host = find("host").unwrap();
        assert_eq!((host.id.len(), host.scope()), (64, "local"));
        assert_eq!(find(&host.id), Some(host.clone()));
        assert_eq!(find(&host.id[..12]), Some(host));
        assert!(find("").is_none() && find("hos").is_none());
        assert_eq!(to_json(&find("none").unwrap())["Driver"], "null");
        assert_eq!(swarm_scoped("host")["Id"], "host");
    }
}
