//! Legacy link names of the form `/CONTAINER/ALIAS`, which Docker treats as additional names of the
//! link's target.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/links.go>.

use std::collections::HashMap;

use swarm_engine::{ContainerState, Owner};

use crate::api::Api;

/// Link names by the ID of their target.
#[derive(Debug, Default)]
pub struct LinkNames(HashMap<String, Vec<String>>);

impl LinkNames {
    /// Collects the links of all containers on this node.
    pub fn collect(api: &Api) -> Self {
        let mut names = Self::default();
        for parent in api.engine().list() {
            for (target, alias) in api.containers().legacy_links(&parent).unwrap_or_default() {
                names.0.entry(target.id).or_default().push(format!("/{}/{alias}", parent.name));
            }
        }
        names
    }

    /// Returns the link names of a container.
    pub fn get(&self, container: &ContainerState) -> &[String] {
        self.0.get(&container.id).map_or(&[], Vec::as_slice)
    }
}

/// Returns the target of the link named `CONTAINER/ALIAS`.
pub fn find_target(api: &Api, name: &str) -> Option<ContainerState> {
    let (parent, alias) = name.split_once('/')?;
    let links = api.containers().legacy_links(&api.engine().inspect(parent).ok()?)?;
    links.into_iter().find(|(_, other)| other == alias).map(|(target, _)| target)
}

/// Returns `HostConfig.Links` with the current container names, or `None` if the request's value
/// applies.
pub fn host_config_links(api: &Api, parent: &ContainerState) -> Option<Vec<String>> {
    if parent.owner() != Owner::User {
        return None;
    }

    let links = api.containers().legacy_links(parent)?;
    let links =
        links.iter().map(|(target, alias)| format!("/{}:/{}/{alias}", target.name, parent.name));
    Some(links.collect())
}
