//! The leader's controller for the cluster registry and the caches.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::stack::{REGISTRY_NAME, is_system};
use swarm_api::{Cluster, Meta, Node, Service, Task};
use swarm_control::context::ControlContext;
use swarm_controller::changes::{Tasks, affects};
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, View};

use super::hosts;
use super::instance::Instance;

/// Delay after a change, so that a joining manager causes one restart of the registry, and not one per reported name.
const SETTLE_DELAY: Duration = Duration::from_secs(1);
/// Interval of the checks for an expiring certificate and for names that are no longer in use.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Longest delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Reconciles the registry that runs as the service `name`, if there is one.
pub async fn reconcile(context: &ControlContext, name: &str) -> Result<(), ApiError> {
    let write = context.write(|tx| {
        let instance = Instance::load(context, tx.view(), name);
        instance.map_or(Ok(()), |instance| instance.reconcile(tx))
    });
    write.await
}

/// Runs one job per registry.
pub(crate) struct RegistryController(pub ControlContext);

/// The state whose change requires a reconciliation.
#[derive(Clone, PartialEq)]
pub(crate) struct Observed {
    manager_names: BTreeSet<String>,
    /// Metadata of the service, and the number of its active tasks.
    service: Option<(Option<Meta>, usize)>,
}

impl Controller for RegistryController {
    type Input = Observed;
    const NAME: &'static str = "registry";
    const MAX_RETRY_DELAY: Duration = RETRY_DELAY;
    const TASKS: Tasks = Tasks::Watched;

    fn is_relevant(change: &Change) -> bool {
        let is_registry = |name: &str| name.starts_with(REGISTRY_NAME);
        let is_registry_task =
            |task: &Task| is_system(task.service_annotations.as_ref().map(|a| &a.labels));
        affects::<Cluster>(change)
            || affects::<Node>(change)
            || change.object::<Service>().is_some_and(|service| is_registry(service.name()))
            || change.object::<Task>().is_some_and(is_registry_task)
    }

    fn inputs(&self, view: &View) -> Jobs<Observed> {
        let Some(cluster) = view.cluster() else { return Jobs::none() };
        let caches = cluster.registry_caches.iter().map(|cache| cache.service.as_str());
        let names = cluster.registry.iter().map(|_| REGISTRY_NAME).chain(caches);
        let observe = |name: &str| Observed {
            manager_names: hosts::manager_names(view),
            service: view.by_name::<Service>(name).map(|service| {
                let tasks = view.tasks_by_service(&service.id);
                (service.meta, tasks.filter(|task| !task.is_terminal()).count())
            }),
        };
        names.map(|name| (name.to_owned(), observe(name))).collect()
    }

    async fn run(&self, name: &str, _: Observed) -> Result<Next, JobError> {
        tokio::time::sleep(SETTLE_DELAY).await;
        reconcile(&self.0, name).await?;
        Ok(Next::after(CHECK_INTERVAL))
    }
}
