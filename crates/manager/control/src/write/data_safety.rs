//! Rejects a write whose effects on data nobody has accepted.
//! [`swarm_orchestrator::volume::effect`] has the rules.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Node, Service};
use swarm_orchestrator::volume::effect::{Acceptance, Change};
use swarm_raft_store::{Transaction, View};
use swarm_spec::volume::accept;

use crate::volume::describe;

/// Maximum number of effects in one error, whose size is limited. The next attempt reports the rest.
const MAX_EFFECTS: usize = 12;

/// `before` is the state that precedes the writes of `tx`.
pub(super) fn check(
    acceptance: &Acceptance,
    before: &View,
    tx: &Transaction,
) -> Result<(), ApiError> {
    check_labels::<Service>(tx)?;
    check_labels::<Node>(tx)?;

    let mut unaccepted = Change::between(before, tx.view()).unaccepted(acceptance);
    if unaccepted.is_empty() {
        return Ok(());
    }
    unaccepted.truncate(MAX_EFFECTS);

    let request = if acceptance.is_rollback {
        describe::Request::Rollback
    } else if tx.changes::<Node>().next().is_some() {
        describe::Request::NodeUpdate
    } else {
        describe::Request::Deployment
    };
    let names = accept::format_list(&unaccepted.iter().map(|item| item.name.clone()).collect());
    Err(ApiError::UnacceptedEffects(describe::rejection(&unaccepted, &names, request), names))
}

/// Rejects a new value of the label that accepts effects if it is invalid.
fn check_labels<T: Stored>(tx: &Transaction) -> Result<(), ApiError> {
    fn value<T: Stored>(object: Option<&T>) -> Option<&String> {
        object?.labels()?.get(accept::LABEL)
    }

    for (old, new) in tx.changes::<T>() {
        if let Some(list) = value(new).filter(|list| Some(*list) != value(old)) {
            accept::parse_list(list)
                .map_err(|error| ApiError::Invalid(format!("label {}: {error}", accept::LABEL)))?;
        }
    }
    Ok(())
}
