//! Registers the parts of this feature with a manager.

use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Feature, Services};
use swarm_rpc::catalog_server::CatalogServer;
use swarm_stack_source::StackHelper;

use crate::cache::CatalogCache;
use crate::rpc::CatalogService;

/// The templates from which applications are installed.
pub struct Templates {
    cache: CatalogCache,
}

impl Templates {
    /// Creates the feature. No repository is contacted until a client asks for templates.
    pub fn new(helper: StackHelper) -> Self {
        Self { cache: CatalogCache::new(helper) }
    }
}

impl Feature for Templates {
    fn name(&self) -> &'static str {
        "catalog"
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        let service = CatalogService { context: core.context.clone(), cache: self.cache.clone() };
        services.add_forwarded(CatalogServer::new(service));
    }

    fn add_manager_controllers(&self, _: &Core, controllers: &mut Controllers) {
        controllers.add(self.cache.clone());
    }
}
