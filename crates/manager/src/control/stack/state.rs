//! Identifies the state of a stack, so that a client can apply a change only if the stack is unchanged since its dry run.

use swarm_api::id::stable_hash;
use swarm_api::object::Stored;
use swarm_api::{Config, Network, Secret, Service, Stack};
use swarm_raft_store::View;

use crate::control::operator::ownership::members;
use crate::error::ApiError;

/// Returns the identifier of the stack's state. Fails if `expected` is set and differs from it.
pub fn check(view: &View, stack: &str, expected: &str) -> Result<String, ApiError> {
    let current = identify(view, stack);
    if expected.is_empty() || expected == current {
        return Ok(current);
    }
    Err(ApiError::Conflict(format!(
        "stack {stack} has changed since the preview: preview the changes again"
    )))
}

/// Hashes IDs and versions. A hash of the specs would let a client test guesses of the values that are redacted for it.
fn identify(view: &View, stack: &str) -> String {
    let revision = view.by_name::<Stack>(stack).map_or(0, Stack::latest_revision);
    let services = members::<Service>(view, stack);
    let mut parts: Vec<String> = services.map(|s| format!("{}.{}", s.id, s.spec_version)).collect();
    parts.extend(ids::<Network>(view, stack));
    parts.extend(ids::<Secret>(view, stack));
    parts.extend(ids::<Config>(view, stack));
    parts.sort();
    format!("{revision}-{:016x}", stable_hash(&parts.join(" ")))
}

fn ids<T: Stored>(view: &View, stack: &str) -> Vec<String> {
    members::<T>(view, stack).map(|object| object.id().to_owned()).collect()
}
