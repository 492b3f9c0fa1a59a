//! Enforces a common spec size limit for all object kinds and RPCs.

use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::limits::MAX_OBJECT_BYTES;
use swarm_api::object::Stored;
use swarm_api::{Cluster, Config, Network, Node, Secret};
use swarm_raft_store::Transaction;

/// Rejects a transaction that grows a spec beyond the limit. Services are omitted here because they
/// are checked earlier, before validation, which would be too slow for an oversized spec.
pub fn check(tx: &Transaction) -> Result<(), ApiError> {
    check_kind(tx, |object: &Network| object.spec.as_ref())?;
    check_kind(tx, |object: &Secret| object.spec.as_ref())?;
    check_kind(tx, |object: &Config| object.spec.as_ref())?;
    check_kind(tx, |object: &Node| object.spec.as_ref())?;
    check_kind(tx, |object: &Cluster| object.spec.as_ref())
}

fn check_kind<T: Stored, S: Message>(
    tx: &Transaction,
    spec: fn(&T) -> Option<&S>,
) -> Result<(), ApiError> {
    for (before, after) in tx.changes::<T>() {
        let Some(after) = after else { continue };
        let bytes = spec(after).map_or(0, Message::encoded_len);
        let bytes_before = before.and_then(spec).map_or(0, Message::encoded_len);

        if bytes > MAX_OBJECT_BYTES && bytes > bytes_before {
            return Err(ApiError::Invalid(format!(
                "{} {}: spec is {bytes} bytes including labels, which exceeds the limit of \
                 {MAX_OBJECT_BYTES}",
                T::NOUN,
                after.name()
            )));
        }
    }
    Ok(())
}
