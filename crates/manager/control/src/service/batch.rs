//! Bounds the work done in an operator's transaction, because it delays all other writes and quotas
//! are checked only at the end.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::{ApiClient, Service};
use swarm_raft_store::View;

use super::validate;
use crate::operator::restricted_client;

/// Maximum number of changes per operator request.
const MAX_CHANGES: usize = 2000;
/// Maximum total number of mounts, ports, aliases and other list entries per operator request.
const MAX_LIST_ENTRIES: usize = 20_000;

/// Rejects an operator's request with too many changes.
pub fn check_count(client: Option<&ApiClient>, changes: usize) -> Result<(), ApiError> {
    if changes > MAX_CHANGES && restricted_client(client).is_some() {
        return Err(ApiError::Invalid(format!(
            "the request has {changes} changes; an operator may send at most {MAX_CHANGES} per \
             request"
        )));
    }
    Ok(())
}

/// The services that a transaction has written so far.
pub struct BatchLimiter {
    is_limited: bool,
    ids: BTreeSet<IdBuf<Service>>,
    list_entries: usize,
}

impl BatchLimiter {
    /// Creates an empty batch for `client`. Admins have no limits.
    pub fn new(client: Option<&ApiClient>) -> Self {
        Self {
            is_limited: restricted_client(client).is_some(),
            ids: BTreeSet::new(),
            list_entries: 0,
        }
    }

    /// Records a write to the service `id`. Fails if the batch already contains the service or
    /// exceeds [`MAX_LIST_ENTRIES`].
    pub fn add(&mut self, view: &View, id: &Id<Service>) -> Result<(), ApiError> {
        if !self.is_limited {
            return Ok(());
        }
        let Some(service) = view.get::<Service>(id) else { return Ok(()) };

        if !self.ids.insert(id.to_owned()) {
            let name = service.name();
            return Err(ApiError::Invalid(format!("the request changes service {name} twice")));
        }

        self.list_entries += service.spec.as_ref().map_or(0, validate::count_list_entries);
        if self.list_entries > MAX_LIST_ENTRIES {
            return Err(ApiError::Invalid(format!(
                "the services have more than {MAX_LIST_ENTRIES} mounts, ports, aliases and \
                 other list entries in total: deploy fewer services per request"
            )));
        }
        Ok(())
    }
}
