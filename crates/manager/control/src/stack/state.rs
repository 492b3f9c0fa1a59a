//! Identifies the state of a stack, so that a client can apply a change only if the stack is
//! unchanged since its dry run.

use std::hash::{DefaultHasher, Hash, Hasher};

use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Config, Network, Secret, Stack};
use swarm_raft_store::View;
use swarm_spec::redact::{self, Visibility};

use super::manifest::declared_services;
use crate::operator::ownership::members;

/// Returns the identifier of the stack's state. Fails if `expected` is set and differs from it.
pub fn check(view: &View, stack: &str, expected: &str) -> Result<String, ApiError> {
    let current = identify(view, stack);
    if expected.is_empty() || expected == current {
        return Ok(current);
    }
    Err(ApiError::StackChanged(stack.to_owned()))
}

/// Hashes what an operator of the stack can read, because the hash would let a client test guesses
/// of other values. A change to such a value creates a new object or a new spec version. Object
/// versions are unsuitable, because status updates change them.
pub fn identify(view: &View, stack: &str) -> String {
    let revision = view.by_name::<Stack>(stack).map_or(0, Stack::latest_revision);

    let mut parts = Vec::new();
    for service in declared_services(view, stack) {
        let visible = service.spec.as_ref().map(|spec| redact::spec(spec, Visibility::Values));
        let visible = visible.unwrap_or_default();
        parts.push(hash((&service.id, service.spec_version, visible.encode_to_vec())));
    }
    for network in members::<Network>(view, stack) {
        parts.push(hash((&network.id, network.spec.as_ref().map(Message::encode_to_vec))));
    }
    parts.extend(members::<Secret>(view, stack).map(|secret| hash((secret.id(), secret.labels()))));
    parts.extend(members::<Config>(view, stack).map(|config| hash((config.id(), config.labels()))));

    parts.sort_unstable();
    format!("{revision}-{:016x}", hash(parts))
}

/// The result may differ between releases, which only requires a new preview.
fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
