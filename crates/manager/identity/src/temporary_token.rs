//! Temporary join tokens, which expire and can be limited to one node. The cluster stores only
//! their digests.

use std::time::SystemTime;

use swarm_api::time::UnixTime;
use swarm_api::{Cluster, TemporaryJoinToken};
use swarm_ca::JoinToken;

/// Returns whether `token` has expired. A token without an expiry time is never valid.
pub fn is_expired(token: &TemporaryJoinToken, now: SystemTime) -> bool {
    token
        .expires_at
        .as_ref()
        .is_none_or(|expires_at| UnixTime::from(expires_at) <= UnixTime::from(now))
}

/// Returns the record of `token` if it admits the node `node_id`. A used token still admits its
/// node, which may retry.
pub fn find_valid<'c>(
    cluster: &'c Cluster,
    token: &JoinToken,
    node_id: &str,
    now: SystemTime,
) -> Option<&'c TemporaryJoinToken> {
    let digest = token.digest();
    let record = cluster.root_ca.as_ref()?.temporary_tokens.iter().find(|t| t.digest == digest)?;
    let is_available = record.used_by.is_empty() || record.used_by == node_id;
    (is_available && !is_expired(record, now)).then_some(record)
}

/// Returns `cluster` with `token` bound to the node `node_id`, or `None` if it is not a single-use
/// token.
pub fn consume(cluster: &Cluster, token: &JoinToken, node_id: &str) -> Option<Cluster> {
    let digest = token.digest();
    let records = &cluster.root_ca.as_ref()?.temporary_tokens;
    let index = records.iter().position(|record| record.single_use && record.digest == digest)?;

    let mut cluster = cluster.clone();
    cluster.root_ca.as_mut()?.temporary_tokens[index].used_by = node_id.to_owned();
    Some(cluster)
}
