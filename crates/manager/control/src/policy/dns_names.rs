//! Keeps the DNS names that a restricted service owns unique among the stacks. [`Service`] has the
//! rules for which names are exported and owned.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::Service;
use swarm_api::object::Stored;
use swarm_raft_store::Transaction;

use crate::operator::ownership::stack_name;
use crate::stack::clone;

/// Rejects a newly exported name that is also exported by a service in another stack, if either
/// service owns the name through its stack prefix. The result does not depend on creation order.
pub(super) fn check_conflicts(tx: &Transaction) -> Result<(), ApiError> {
    let added = newly_exported_names(tx);
    if added.is_empty() {
        return Ok(());
    }

    // Only a restricted service reserves names, so a conflict needs one on at least one side.
    let any_added_is_restricted = added.values().flatten().any(|service| service.is_restricted());
    for other in tx.view().all::<Service>() {
        if !any_added_is_restricted && !other.is_restricted() {
            continue;
        }

        for name in other.exported_names() {
            let Some(exporters) = added.get(&name) else { continue };
            let is_real = |service: &Service| !clone::stands_in(tx.view(), service, &name);
            let mut conflicts =
                exporters.iter().filter(|service| is_conflict(service, other, &name));
            if let Some(service) = conflicts.find(|service| is_real(service) && is_real(other)) {
                return Err(ApiError::AlreadyExists(format!(
                    "service {}: the DNS name {name} is used by service {} of another stack",
                    service.name(),
                    other.name()
                )));
            }
        }
    }
    Ok(())
}

/// Returns the services that start to export each name. Names without `_` are omitted, because no
/// stack can own them.
fn newly_exported_names(tx: &Transaction) -> BTreeMap<String, Vec<&Service>> {
    let mut added: BTreeMap<String, Vec<&Service>> = BTreeMap::new();

    for (before, after) in tx.changes::<Service>() {
        let Some(after) = after else { continue };
        let old_names = before.map(Service::exported_names).unwrap_or_default();
        for name in after.exported_names() {
            if name.contains('_') && !old_names.contains(&name) {
                added.entry(name).or_default().push(after);
            }
        }
    }
    added
}

/// Given two services that both export `name`, returns whether they are in different stacks and one
/// of them owns the name.
fn is_conflict(service: &Service, other: &Service, name: &str) -> bool {
    stack_name(service) != stack_name(other)
        && [service, other].iter().any(|one| one.is_restricted() && one.owns_name(name))
}
