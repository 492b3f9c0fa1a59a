//! Hostname conflict resolution. Cloned machines often share a hostname, and a compromised node
//! could claim another node's hostname to obtain the tasks and secrets pinned to that node.
//!
//! The first node owns a hostname until it is removed; ownership then passes to the next node that
//! joined with that hostname. A host that leaves and rejoins regains its hostname with its first
//! registration, because it connects from the same address. Only that displaces an owner, and it
//! needs a join token. A node that is renamed after joining cannot claim the hostname of an existing
//! or removed node.

use std::collections::HashSet;
use std::net::IpAddr;

use swarm_api::id::Id;
use swarm_api::service::constraint::{Constraint, Operator};
use swarm_api::{Node, RemovedNode, Service, name};
use swarm_raft_store::{StoreError, Transaction, View};

/// Claims the hostname of `updated`, or sets its conflict flag if the hostname is unavailable.
/// `stored` is the node's previous state and `remote_ip` is its source address.
///
/// Returns the nodes that the same host registered earlier. They lose the hostname, and the caller
/// must store them.
pub fn claim(
    view: &View,
    stored: &Node,
    updated: &mut Node,
    remote_ip: Option<IpAddr>,
) -> Vec<Node> {
    let hostname = updated.hostname().to_owned();
    if stored.has_registered() && stored.hostname() == hostname {
        return Vec::new();
    }

    // A stored node can lack a join hostname, and every new name would then count as verified.
    if stored.has_registered() && updated.join_hostname.is_empty() {
        stored.hostname().clone_into(&mut updated.join_hostname);
    }

    // An owner that is not ready and has the caller's address is this host before it rejoined. The
    // address alone is no proof: behind a shared router, the caller chooses its local address.
    let may_have_rejoined = !stored.has_registered() && is_join_hostname(updated, &hostname);
    let remote_ip = remote_ip.filter(|_| may_have_rejoined);
    let local_addr = updated.description.as_ref().map_or("", |d| d.data_path_addr.as_str());
    let (previous_identities, conflicting): (Vec<&Node>, Vec<&Node>) =
        other_owners(view, updated.id(), &hostname).partition(|other| {
            !other.is_ready() && remote_ip.is_some_and(|ip| other.is_on_host(ip, local_addr))
        });
    let takes_former_name =
        !is_join_hostname(updated, &hostname) && belonged_to_other_node(view, &hostname);

    let has_conflict = !conflicting.is_empty() || takes_former_name || is_confusable(view, updated);
    updated.status.get_or_insert_default().hostname_conflict = has_conflict;
    if has_conflict {
        return Vec::new();
    }

    let mut displaced: Vec<Node> = previous_identities.into_iter().cloned().collect();
    for node in &mut displaced {
        node.status.get_or_insert_default().hostname_conflict = true;
    }
    displaced
}

/// Transfers the hostname of a removed or renamed `node` to the oldest node that joined with the
/// same hostname.
pub fn release(tx: &mut Transaction, node: &Node) -> Result<(), StoreError> {
    let hostname = node.hostname();
    if node.has_hostname_conflict() || other_owners(tx.view(), node.id(), hostname).next().is_some()
    {
        return Ok(());
    }

    let candidates = tx.view().all::<Node>().filter(|other| {
        other.id != node.id
            && hostnames_match(other.hostname(), hostname)
            && is_join_hostname(other, hostname)
    });
    let oldest =
        candidates.min_by_key(|other| other.meta.as_ref().map_or(0, |meta| meta.created_index));
    let Some(mut next_owner) = oldest.cloned() else { return Ok(()) };

    next_owner.status.get_or_insert_default().hostname_conflict = false;
    tx.update(next_owner)
}

/// Returns the other nodes that own `hostname`. There is at most one.
fn other_owners<'v>(
    view: &'v View,
    node_id: &Id<Node>,
    hostname: &str,
) -> impl Iterator<Item = &'v Node> {
    view.all::<Node>().filter(move |other| {
        other.id() != node_id
            && !other.has_hostname_conflict()
            && hostnames_match(other.hostname(), hostname)
    })
}

/// Returns whether the hostname could be mistaken for another node's: it has trailing whitespace or
/// dots, contains invisible characters, or is another node's ID.
fn is_confusable(view: &View, node: &Node) -> bool {
    let hostname = node.hostname();
    let is_valid = name::validate_container_hostname(hostname).is_ok() && !hostname.ends_with('.');
    let is_id =
        view.get::<Node>(Id::new(&hostname.to_ascii_lowercase())).is_some_and(|n| n.id != node.id);

    // Users abbreviate IDs, and a hostname takes precedence over an ID prefix, so a node could
    // rename itself to capture another node's short ID. The join hostname is exempt because it may
    // match a prefix by chance.
    let is_id_prefix = node.is_renamed()
        && view.all::<Node>().any(|other| other.id != node.id && other.id.starts_with(hostname));

    !hostname.is_empty() && (!is_valid || is_id || is_id_prefix)
}

/// Returns whether the node joined with `hostname`. An empty join hostname matches any hostname.
fn is_join_hostname(node: &Node, hostname: &str) -> bool {
    node.join_hostname.is_empty() || hostnames_match(&node.join_hostname, hostname)
}

/// Returns whether a removed node had `hostname`, or any node joined with it.
fn belonged_to_other_node(view: &View, hostname: &str) -> bool {
    let removed = view.cluster().map_or(&[][..], |cluster| &cluster.removed_nodes);
    removed.iter().flat_map(former_names).any(|name| hostnames_match(name, hostname))
        || view.all::<Node>().any(|node| hostnames_match(&node.join_hostname, hostname))
}

/// Returns the hostnames that a removed node keeps from renamed nodes.
pub(crate) fn former_names(removed: &RemovedNode) -> [&str; 2] {
    [&removed.hostname, &removed.join_hostname]
}

/// Returns the hostnames, in lowercase, that the constraints of services, stack policies and the
/// HTTP settings select.
pub(crate) fn pinned_names(view: &View) -> HashSet<String> {
    let mut texts: Vec<&String> = Vec::new();
    for service in view.all::<Service>() {
        let placement = service.task_spec().and_then(|task| task.placement.as_ref());
        texts.extend(placement.into_iter().flat_map(|placement| &placement.constraints));
    }
    if let Some(cluster) = view.cluster() {
        texts.extend(cluster.stack_policies.values().flat_map(|policy| &policy.constraints));
        if let Some(http) = cluster.spec.as_ref().and_then(|spec| spec.http.as_ref()) {
            texts.extend(&http.constraints);
            texts.extend(http.domain_constraints.iter().map(|entry| &entry.constraint));
        }
    }

    let mut names = HashSet::new();
    for constraint in texts.into_iter().filter_map(|text| Constraint::parse(text).ok()) {
        if constraint.key.eq_ignore_ascii_case("node.hostname")
            && constraint.operator == Operator::Equal
        {
            names.insert(constraint.value.to_ascii_lowercase());
        }
    }
    names
}

/// Compares hostnames case-insensitively, as placement constraints do.
fn hostnames_match(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b)
}
