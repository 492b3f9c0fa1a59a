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
    known: &Node,
    fresh: &mut Node,
    remote: Option<IpAddr>,
) -> Vec<Node> {
    let hostname = fresh.hostname().to_owned();
    let is_described = known.description.as_ref().is_some_and(|d| d.platform.is_some());
    if is_described && known.hostname() == hostname {
        return Vec::new();
    }
    let is_former = |other: &&Node| !other.is_ready() && remote.is_some_and(|ip| other.is_at(ip));
    let (former, others): (Vec<&Node>, Vec<&Node>) =
        holders(view, &fresh.id, &hostname).partition(is_former);
    let taken = !others.is_empty()
        || !is_given(fresh, &hostname) && was_removed(view, &hostname)
        || reads_as_another(view, fresh);
    fresh.status.get_or_insert_default().hostname_taken = taken;
    if taken {
        return Vec::new();
    }
    let mut former: Vec<Node> = former.into_iter().cloned().collect();
    former.iter_mut().for_each(|node| node.status.get_or_insert_default().hostname_taken = true);
    former
}

/// Gives the hostname of `node`, which is gone or has another name now, to the node that has waited for it longest.
pub(crate) fn pass_on(tx: &mut Transaction, node: &Node) -> Result<(), StoreError> {
    let hostname = node.hostname();
    if node.is_hostname_taken() || holders(tx.view(), &node.id, hostname).next().is_some() {
        return Ok(());
    }
    let waits = |other: &&Node| {
        other.id != node.id && is_same(other.hostname(), hostname) && is_given(other, hostname)
    };
    let created = |other: &&Node| other.meta.as_ref().map_or(0, |meta| meta.created_index);
    let Some(mut next) = tx.view().all::<Node>().filter(waits).min_by_key(created).cloned() else {
        return Ok(());
    };
    next.status.get_or_insert_default().hostname_taken = false;
    tx.update(next)
}

/// The other nodes that are meant by the hostname: one at most, unless they are older than this rule.
fn holders<'v>(view: &'v View, node_id: &str, hostname: &str) -> impl Iterator<Item = &'v Node> {
    view.all::<Node>().filter(move |other| {
        other.id != node_id && !other.is_hostname_taken() && is_same(other.hostname(), hostname)
    })
}

/// Whether a person could take the hostname for another node's: by blanks or dots at its end, invisible letters, or because
/// it is the id of another node.
fn reads_as_another(view: &View, node: &Node) -> bool {
    let hostname = node.hostname();
    let is_plain = name::hostname(hostname).is_ok() && !hostname.ends_with('.');
    let is_id = view.get::<Node>(&hostname.to_ascii_lowercase()).is_some_and(|n| n.id != node.id);
    // Users abbreviate IDs, and a hostname takes precedence over an ID prefix. A name at join may match one by chance.
    let abbreviates = |other: &Node| other.id != node.id && other.id.starts_with(hostname);
    let is_id_prefix = node.is_renamed() && view.all::<Node>().any(abbreviates);
    !hostname.is_empty() && (!is_plain || is_id || is_id_prefix)
}

/// Whether the node joined under this name. That is not known of nodes that joined an older release.
fn is_given(node: &Node, hostname: &str) -> bool {
    node.joined_as.is_empty() || is_same(&node.joined_as, hostname)
}

fn was_removed(view: &View, hostname: &str) -> bool {
    let removed = view.cluster().map_or(&[][..], |cluster| &cluster.removed_nodes);
    removed.iter().any(|node| is_same(&node.hostname, hostname))
}

/// Constraints ignore upper and lower case too.
fn is_same(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
}
