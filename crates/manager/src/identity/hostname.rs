//! Decides which of several nodes with the same hostname is meant by it. Clones of a machine often have the same name, and
//! a compromised node could take another one's name to get the tasks and secrets that are pinned to it.
//!
//! The first node keeps the name until it is removed; then the next one that joined under that name gets it. A host that
//! left and joined again gets its own name back at once, because it connects from the same address. A node that changes its
//! name after it has joined never gets a name that another node has, or that a removed one had.

use std::net::IpAddr;

use swarm_api::{Node, name};
use swarm_raft_store::{StoreError, Transaction, View};

/// Notes whether `fresh` is meant by its hostname. `known` is the node as it was stored, `remote` the address it connects
/// from. Returns former nodes of the same host, which are not meant any more.
pub(crate) fn claim(
    view: &View,
    stored: &Node,
    updated: &mut Node,
    remote: Option<IpAddr>,
) -> Vec<Node> {
    let hostname = updated.hostname().to_owned();
    let has_description = stored.description.as_ref().is_some_and(|d| d.platform.is_some());
    if has_description && stored.hostname() == hostname {
        return Vec::new();
    }
    let is_stale =
        |other: &&Node| !other.is_ready() && remote.is_some_and(|ip| other.has_address(ip));
    let (stale, conflicting): (Vec<&Node>, Vec<&Node>) =
        owners(view, &updated.id, &hostname).partition(is_stale);
    let has_conflict = !conflicting.is_empty()
        || !is_join_hostname(updated, &hostname) && was_removed(view, &hostname)
        || is_confusable(view, updated);
    updated.status.get_or_insert_default().hostname_conflict = has_conflict;
    if has_conflict {
        return Vec::new();
    }
    let mut stale: Vec<Node> = stale.into_iter().cloned().collect();
    stale.iter_mut().for_each(|node| node.status.get_or_insert_default().hostname_conflict = true);
    stale
}

/// Gives the hostname of `node`, which is gone or has another name now, to the node that has waited for it longest.
pub(crate) fn release(tx: &mut Transaction, node: &Node) -> Result<(), StoreError> {
    let hostname = node.hostname();
    if node.has_hostname_conflict() || owners(tx.view(), &node.id, hostname).next().is_some() {
        return Ok(());
    }
    let is_candidate = |other: &&Node| {
        other.id != node.id
            && hostnames_match(other.hostname(), hostname)
            && is_join_hostname(other, hostname)
    };
    let created_index = |other: &&Node| other.meta.as_ref().map_or(0, |meta| meta.created_index);
    let Some(mut next) =
        tx.view().all::<Node>().filter(is_candidate).min_by_key(created_index).cloned()
    else {
        return Ok(());
    };
    next.status.get_or_insert_default().hostname_conflict = false;
    tx.update(next)
}

/// The other nodes that are meant by the hostname: one at most, unless they are older than this rule.
fn owners<'v>(view: &'v View, node_id: &str, hostname: &str) -> impl Iterator<Item = &'v Node> {
    view.all::<Node>().filter(move |other| {
        other.id != node_id
            && !other.has_hostname_conflict()
            && hostnames_match(other.hostname(), hostname)
    })
}

/// Whether a person could take the hostname for another node's: by blanks or dots at its end, invisible letters, or because
/// it is the id of another node.
fn is_confusable(view: &View, node: &Node) -> bool {
    let hostname = node.hostname();
    let is_valid = name::validate_hostname(hostname).is_ok() && !hostname.ends_with('.');
    let is_id = view.get::<Node>(&hostname.to_ascii_lowercase()).is_some_and(|n| n.id != node.id);
    // Users abbreviate IDs, and a hostname takes precedence over an ID prefix. A name at join may match one by chance.
    let has_id_prefix = |other: &Node| other.id != node.id && other.id.starts_with(hostname);
    let is_id_prefix = node.is_renamed() && view.all::<Node>().any(has_id_prefix);
    !hostname.is_empty() && (!is_valid || is_id || is_id_prefix)
}

/// Whether the node joined under this name. That is not known of nodes that joined an older release.
fn is_join_hostname(node: &Node, hostname: &str) -> bool {
    node.join_hostname.is_empty() || hostnames_match(&node.join_hostname, hostname)
}

fn was_removed(view: &View, hostname: &str) -> bool {
    let removed = view.cluster().map_or(&[][..], |cluster| &cluster.removed_nodes);
    removed.iter().any(|node| hostnames_match(&node.hostname, hostname))
}

/// Constraints ignore upper and lower case too.
fn hostnames_match(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b)
}
