//! Statuses of large services, which are computed again only after the service, its tasks or its
//! counts have changed.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::id::IdBuf;
use swarm_api::object::Stored;
use swarm_api::{Service, ServiceCounts, ServiceStatus};
use swarm_raft_store::{TaskSummary, View};

use super::{service_status, task_counts};

/// Minimum number of tasks for which a status is cached.
const MIN_TASKS: u64 = 16;

/// The inputs of a status: the version of the service, its tasks, and its counts, which also depend
/// on the nodes.
type Inputs = (u64, TaskSummary, ServiceCounts);

/// Statuses by service ID, for the committed views of one store. Clones share the same entries.
#[derive(Clone, Default)]
pub(crate) struct StatusCache {
    entries: Arc<Mutex<Entries>>,
}

type Entries = HashMap<IdBuf<Service>, (Inputs, ServiceStatus)>;

impl StatusCache {
    /// Returns the status of `service` in `view`.
    pub(crate) fn get(&self, view: &View, service: &Service) -> ServiceStatus {
        self.get_or_compute(view, service, || service_status(view, service))
    }

    pub(super) fn get_or_compute(
        &self,
        view: &View,
        service: &Service,
        compute: impl FnOnce() -> ServiceStatus,
    ) -> ServiceStatus {
        let summary = view.task_summary(service.id());
        if summary.total < MIN_TASKS {
            return compute();
        }

        let inputs = (service.version(), summary, task_counts(view, service));
        if let Some((cached_inputs, status)) = self.entries.lock().get(service.id())
            && *cached_inputs == inputs
        {
            return status.clone();
        }

        let status = compute();
        let mut entries = self.entries.lock();
        // With more than twice as many entries as services, most entries belong to removed
        // services. Pruning only then keeps its amortized cost constant.
        if entries.len() > 2 * view.count::<Service>() {
            entries.retain(|id, _| view.get::<Service>(id).is_some());
        }
        entries.insert(service.id().to_owned(), (inputs, status.clone()));
        status
    }
}
