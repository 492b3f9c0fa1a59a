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

/// Delay after a change, so that a joining manager causes one restart of the registry, and not one
/// per reported name.
const SETTLE_DELAY: Duration = Duration::from_secs(1);
/// Interval of the checks for an expiring certificate and for names that are no longer in use.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Longest delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Reconciles the registry that runs as the service `name`, if there is one.
pub async fn reconcile(context: &ControlContext, name: &str) -> Result<(), ApiError> {
    let write = context.write(|tx| match Instance::load(context, tx.view(), name) {
        Some(instance) => instance.reconcile(tx),
        None => Ok(()),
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

impl Observed {
    fn new(view: &View, service_name: &str) -> Self {
        let service = view.by_name::<Service>(service_name).map(|service| {
            let tasks = view.tasks_by_service(service.id());
            (service.meta, tasks.filter(|task| !task.is_terminal()).count())
        });
        Self { manager_names: hosts::manager_names(view), service }
    }
}

impl Controller for RegistryController {
    type Input = Observed;
    const NAME: &'static str = "registry";
    const MAX_RETRY_DELAY: Duration = RETRY_DELAY;
    const TASKS: Tasks = Tasks::Watched;

    fn is_relevant(change: &Change) -> bool {
        if let Some(service) = change.object::<Service>() {
            service.name().starts_with(REGISTRY_NAME)
        } else if let Some(task) = change.object::<Task>() {
            is_system(task.service_annotations.as_ref().map(|annotations| &annotations.labels))
        } else {
            affects::<Cluster>(change) || affects::<Node>(change)
        }
    }

    fn inputs(&self, view: &View) -> Jobs<Observed> {
        let Some(cluster) = view.cluster() else { return Jobs::none() };
        let caches = cluster.registry_caches.iter().map(|cache| cache.service.as_str());
        let names = cluster.registry.iter().map(|_| REGISTRY_NAME).chain(caches);
        names.map(|name| (name.to_owned(), Observed::new(view, name))).collect()
    }

    async fn run(&self, name: &str, _: Observed) -> Result<Next, JobError> {
        tokio::time::sleep(SETTLE_DELAY).await;
        reconcile(&self.0, name).await?;
        Ok(Next::after(CHECK_INTERVAL))
    }
}
