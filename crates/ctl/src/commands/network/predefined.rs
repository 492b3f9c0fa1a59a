//! Predefined networks that exist on every node. The managers store no objects for them, so they are synthesized for listing.

use swarm_api::name::PREDEFINED_NETWORKS;
use swarm_api::object::Stored;
use swarm_api::{Annotations, Network, NetworkSpec};

/// Returns all predefined networks, which use their names as IDs.
pub fn all() -> Vec<Network> {
    PREDEFINED_NETWORKS.map(predefined_network).into()
}

/// Returns the predefined network with this name.
pub fn find(name: &str) -> Option<Network> {
    all().into_iter().find(|network| network.name() == name)
}

fn predefined_network(name: &str) -> Network {
    let annotations = Annotations { name: name.to_owned(), ..Annotations::default() };
    // Docker's driver for the `none` network is named `null`.
    let driver = if name == "none" { "null" } else { name };
    let spec = NetworkSpec {
        annotations: Some(annotations),
        driver: driver.to_owned(),
        ..NetworkSpec::default()
    };
    Network { id: name.to_owned(), spec: Some(spec), ..Network::default() }
}
