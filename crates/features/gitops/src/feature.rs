//! Registers the parts of this feature with a manager.

use std::sync::Arc;

use swarm_control::ControlContext;
use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Feature, Scrape, Services, Term};
use swarm_metrics::Metric;
use swarm_problem::Checks;
use swarm_raft_store::View;
use swarm_rpc::gitops_server::GitopsServer;
use tokio::sync::watch;

use crate::cleanup::CheckoutCleanup;
use crate::rpc::GitopsService;
use crate::{SyncController, Syncer, metrics, problems};

/// Stacks that follow a Git repository.
pub struct Gitops {
    syncer: watch::Receiver<Option<Arc<Syncer>>>,
}

impl Gitops {
    /// Creates the feature. Syncs start once the node serves its API and publishes a `syncer`.
    pub fn new(syncer: watch::Receiver<Option<Arc<Syncer>>>) -> Self {
        Self { syncer }
    }
}

impl Feature for Gitops {
    fn name(&self) -> &'static str {
        "gitops"
    }

    fn add_problem_checks(&self, _: &ControlContext, checks: &mut Checks<View>) {
        checks.add(problems::FollowedStacks);
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        services.add_forwarded(GitopsServer::new(GitopsService { context: core.context.clone() }));
    }

    fn add_manager_controllers(&self, _: &Core, controllers: &mut Controllers) {
        controllers.add(CheckoutCleanup { syncer: self.syncer.clone() });
    }

    fn add_leader_controllers(&self, _: &Core, term: &Term, controllers: &mut Controllers) {
        controllers.add(SyncController { store: term.store.clone(), syncer: self.syncer.clone() });
    }

    fn metrics(&self, scrape: &Scrape) -> Vec<Metric> {
        metrics::collect(&scrape.view)
    }
}
