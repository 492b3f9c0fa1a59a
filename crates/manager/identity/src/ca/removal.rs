//! Revokes the certificates of removed nodes, and removes nodes whose join has failed.

use std::time::{Duration, SystemTime};

use swarm_access::authorize::find_member;
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::time::{UnixTime, timestamp, to_std_or};
use swarm_api::{Node, RemovedNode};
use swarm_raft_store::Transaction;

use super::DEFAULT_CERT_VALIDITY;
use crate::hostname;

/// A removed worker stays revoked until its certificate has certainly expired, plus this margin for
/// clock skew.
const REVOCATION_MARGIN: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of revocations of canceled joins. Otherwise a stolen join token could grow the
/// list without a limit.
const MAX_CANCELED_JOINS: usize = 100;

/// Revokes the node's certificate and prunes revocations of expired certificates.
pub fn revoke_certificate(
    tx: &mut Transaction,
    node: &Node,
    now: SystemTime,
) -> Result<(), ApiError> {
    let Some(mut cluster) = tx.view().cluster().cloned() else { return Ok(()) };
    let configured_validity = cluster.spec.as_ref().and_then(|spec| spec.node_cert_expiry.as_ref());
    let validity = to_std_or(configured_validity, DEFAULT_CERT_VALIDITY);

    // Raft accepts managers that are not in the store yet, so only this entry rejects a former one.
    // It must not end early because of a wrong clock, or a validity that was longer before.
    let revoked_until = (!node.was_manager).then(|| timestamp(now + validity + REVOCATION_MARGIN));

    // An entry also reserves its hostnames, so it remains for as long as a constraint selects one.
    // Otherwise any worker could then rename itself, and receive the tasks that are pinned to it.
    let now = UnixTime::from(now);
    let pinned = hostname::pinned_names(tx.view());
    cluster.removed_nodes.retain(|removed| {
        let mut names = hostname::former_names(removed).into_iter();
        removed.revoked_until.as_ref().is_none_or(|end| UnixTime::from(end) > now)
            || names.any(|name| pinned.contains(&name.to_ascii_lowercase()))
    });

    cluster.removed_nodes.push(RemovedNode {
        node_id: node.id.clone(),
        revoked_until,
        hostname: node.hostname().to_owned(),
        join_hostname: node.join_hostname.clone(),
        removed_at: Some(now.into()),
    });
    Ok(tx.update(cluster)?)
}

/// Removes a node that has never registered, which frees its hostname and its single-use token.
pub(super) fn cancel_join(
    tx: &mut Transaction,
    node_id: &Id<Node>,
    now: SystemTime,
) -> Result<(), ApiError> {
    let view = tx.view().clone();
    let mut cluster = view.cluster().cloned().ok_or_else(ApiError::initializing)?;
    let node = find_member(&view, node_id)?;

    let has_tasks = view.tasks_by_node(node_id).next().is_some();
    if node.has_registered() || has_tasks || node.is_ready() || node.manager_status.is_some() {
        return Err(ApiError::Conflict(format!("node {node_id} has already joined")));
    }

    let canceled = cluster.removed_nodes.iter().filter(|removed| removed.hostname.is_empty());
    if canceled.count() >= MAX_CANCELED_JOINS {
        return Err(ApiError::Conflict("too many joins have failed recently".into()));
    }

    for token in cluster.root_ca.iter_mut().flat_map(|root| &mut root.temporary_tokens) {
        if token.used_by == node.id {
            token.used_by.clear();
        }
    }
    tx.update(cluster)?;

    // The revocation has no hostname, because the node never served under it.
    revoke_certificate(tx, &Node { id: node.id.clone(), ..Node::default() }, now)?;
    tx.remove::<Node>(node_id)?;
    Ok(hostname::release(tx, node)?)
}
