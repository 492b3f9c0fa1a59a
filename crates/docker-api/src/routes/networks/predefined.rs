//! The networks that every node has by itself: `bridge`, `host` and `none`. No manager keeps an object of them. Docker shows them
//! twice: as networks of the node, and to whoever makes a service as networks of the swarm.

use serde_json::{Value, json};
use swarm_api::name::{NODE_NETWORKS, is_node_network};
use swarm_api::{Annotations, Network, NetworkSpec};
use swarm_docker_types::network::network as to_json;

/// All of them, as networks of this node.
pub fn all() -> Vec<Network> {
    NODE_NETWORKS.map(network).into()
}

/// The one of that name, or whose id begins so.
pub fn find(reference: &str) -> Option<Network> {
    let by_name = is_node_network(reference).then(|| network(reference));
    let has_prefix = |network: &Network| !reference.is_empty() && network.id.starts_with(reference);
    by_name.or_else(|| all().into_iter().find(has_prefix))
}

/// As services name it.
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
    // Docker's name for having none.
    let driver = if name == "none" { "null" } else { name };
    let spec = NetworkSpec {
        annotations: Some(annotations),
        driver: driver.to_owned(),
        ..NetworkSpec::default()
    };
    Network { id: id(name), spec: Some(spec), ..Network::default() }
}

/// 64 hexadecimal digits, as Docker's local networks have: the name's bytes, and zeros.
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
