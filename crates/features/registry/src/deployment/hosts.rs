//! The hostnames of the cluster registry, which follow the managers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use swarm_api::{Cluster, Node, NodeRole, name};
use swarm_raft_store::View;
use swarm_reference::ImageRef;

use crate::content::uses;

/// Names that reach the registry on every node.
pub const LOOPBACK_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

/// Returns `name` and `port` as the host of an image reference.
pub fn with_port(name: &str, port: u32) -> String {
    if name.contains(':') { format!("[{name}]:{port}") } else { format!("{name}:{port}") }
}

/// Reverses [`with_port`].
pub fn split(host: &str) -> Option<(&str, u32)> {
    let (name, port) = host.rsplit_once(':')?;
    Some((name.trim_matches(['[', ']']), port.parse().ok()?))
}

/// Returns whether an image reference can have `host` as its registry.
pub fn is_registry_host(host: &str) -> bool {
    // The image name is a placeholder.
    ImageRef::parse(&format!("{host}/image")).is_ok_and(|image| image.registry == host)
}

/// Returns whether `name` is valid both in a certificate and in an image reference.
pub fn is_valid_name(name: &str) -> bool {
    (name.parse::<IpAddr>().is_ok() || name::validate_container_hostname(name).is_ok())
        && is_registry_host(&with_port(name, 1))
}

/// Returns the names in the form that a parsed certificate has.
pub fn canonical(names: &[String]) -> BTreeSet<String> {
    let canonical = names.iter().map(|name| match name.parse::<IpAddr>() {
        Ok(address) => address.to_string(),
        Err(_) => name.to_ascii_lowercase(),
    });
    canonical.collect()
}

/// Returns the hostnames and addresses of the managers, through which external clients connect.
pub fn manager_names(view: &View) -> BTreeSet<String> {
    let managers = view.all::<Node>().filter(|node| node.role() == NodeRole::Manager);
    let names = managers.flat_map(|node| {
        [node.hostname(), node.status.as_ref().map_or("", |status| status.addr.as_str())]
    });
    names.filter(|name| is_valid_name(name)).map(str::to_owned).collect()
}

/// Returns the names that the registry must have, starting with the loopback names. The name of a
/// former manager is kept while it is in use.
pub fn desired_names(view: &View, cluster: &Cluster, extra_names: &[String]) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    let loopback = LOOPBACK_NAMES.map(str::to_owned).into_iter();
    for name in loopback.chain(extra_names.iter().cloned()).chain(manager_names(view)) {
        if !names.contains(&name) {
            names.push(name);
        }
    }

    for host in cluster.registry.iter().flat_map(|registry| &registry.hosts) {
        let Some((name, _)) = split(host) else { continue };
        if !names.iter().any(|other| other == name) && is_in_use(view, cluster, host) {
            names.push(name.to_owned());
        }
    }

    names
}

/// Returns whether a trust rule, or the image of a service, task or retained revision, names
/// `host`.
fn is_in_use(view: &View, cluster: &Cluster, host: &str) -> bool {
    let rules = cluster.trust_policy.iter().flat_map(|policy| &policy.rules);
    let mut references = rules.map(|rule| rule.prefix.as_str()).chain(uses::references(view));
    references.any(|reference| reference.split('/').next() == Some(host))
}
