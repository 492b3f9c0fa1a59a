//! The predefined networks of every node: `bridge`, `host` and `none`. They are not in the cluster
//! store. Docker presents them in both local scope and, for service creation, swarm scope.

use swarm_api::name::{PREDEFINED_NETWORKS, is_predefined_network};
use swarm_api::{Annotations, Network, NetworkSpec};
use swarm_docker_types::network::{Ipam, NetworkInspect};
use swarm_sandbox::network::predefined_network_id;

/// Returns all predefined networks in local scope.
pub fn all() -> Vec<Network> {
    PREDEFINED_NETWORKS.map(new_network).into()
}

/// Looks up a predefined network by name or ID prefix.
pub fn find(reference: &str) -> Option<Network> {
    if is_predefined_network(reference) {
        return Some(new_network(reference));
    }
    if reference.is_empty() {
        return None;
    }
    all().into_iter().find(|network| network.id.starts_with(reference))
}

/// Returns the swarm-scoped representation, which services refer to.
pub fn swarm_scoped(name: &str) -> NetworkInspect {
    NetworkInspect {
        id: name.to_owned(),
        scope: "swarm".to_owned(),
        ipam: Ipam { config: Some(Vec::new()), ..Ipam::default() },
        containers: None,
        options: None,
        labels: [("com.docker.swarm.predefined".to_owned(), "true".to_owned())].into(),
        ..NetworkInspect::from(&new_network(name))
    }
}

fn new_network(name: &str) -> Network {
    let annotations = Annotations { name: name.to_owned(), ..Annotations::default() };
    // Docker's driver name for the `none` network.
    let driver = if name == "none" { "null" } else { name };
    let spec = NetworkSpec {
        annotations: Some(annotations),
        driver: driver.to_owned(),
        ..NetworkSpec::default()
    };
    Network { id: predefined_network_id(name), spec: Some(spec), ..Network::default() }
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
        assert_eq!(NetworkInspect::from(&find("none").unwrap()).driver, "null");
        assert_eq!(swarm_scoped("host").id, "host");
    }
}
