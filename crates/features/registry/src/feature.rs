//! Registers the parts of this feature with a manager.

use std::sync::Arc;

use swarm_access::audit::Recorder;
use swarm_control::ControlContext;
use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Environment, Feature, Scrape, Services, Term};
use swarm_metrics::Metric;
use swarm_problem::Checks;
use swarm_raft_store::View;
use swarm_rpc::registry_server::RegistryServer;

use crate::auto_update::{self, ImageRegistry, ImageUpdater};
use crate::content::collection::GarbageCollector;
use crate::content::storage::StorageClient;
use crate::deployment::controller::RegistryController;
use crate::image_copies::{ImageCopier, SingleCopies};
use crate::rpc::RegistryService;
use crate::{metrics, problems};

/// The cluster registry, its caches, and automatic image updates.
pub struct Registry {
    images: Arc<dyn ImageRegistry>,
    /// `None` if scheduled collections call the node with the credentials of the manager.
    storage: Option<Arc<dyn StorageClient>>,
    recorder: Recorder,
    node_id: String,
}

impl Registry {
    /// Creates the feature. Automatic updates look for new images through `images`.
    pub fn new(env: &Environment, images: Arc<dyn ImageRegistry>) -> Self {
        Self {
            images,
            storage: None,
            recorder: env.audit_recorder.clone(),
            node_id: env.node_id.clone(),
        }
    }

    /// Makes scheduled garbage collections use `storage` instead of calling a node.
    #[must_use]
    pub fn with_storage(self, storage: Arc<dyn StorageClient>) -> Self {
        Self { storage: Some(storage), ..self }
    }
}

impl Feature for Registry {
    fn name(&self) -> &'static str {
        "registry"
    }

    fn add_problem_checks(&self, _: &ControlContext, checks: &mut Checks<View>) {
        checks.add(problems::Registries);
        checks.add(SingleCopies);
        checks.add(auto_update::problems::ImageUpdates);
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        let service = RegistryService { context: core.context.clone() };
        services.add_forwarded(RegistryServer::new(service));
    }

    fn add_leader_controllers(&self, core: &Core, _: &Term, controllers: &mut Controllers) {
        controllers.add(RegistryController(core.context.clone()));
        controllers.add(ImageCopier(core.context.clone()));
        controllers.add(GarbageCollector {
            context: core.context.clone(),
            storage: self.storage.clone().unwrap_or_else(|| Arc::new(core.context.clone())),
            recorder: self.recorder.clone(),
            node_id: self.node_id.clone(),
        });
        controllers.add(ImageUpdater {
            context: core.context.clone(),
            registry: self.images.clone(),
            recorder: self.recorder.clone(),
            node_id: self.node_id.clone(),
        });
    }

    fn metrics(&self, scrape: &Scrape) -> Vec<Metric> {
        metrics::collect(&scrape.view)
    }
}
