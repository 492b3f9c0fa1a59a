//! Registers the parts of this feature with a manager.

use std::sync::Arc;

use swarm_acme::AcmeServer;
use swarm_control::ControlContext;
use swarm_control::write::WriteChecks;
use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Feature, Scrape, Services, Term};
use swarm_metrics::Metric;
use swarm_problem::Checks;
use swarm_raft_store::View;
use swarm_rpc::ingress_server::IngressServer;

use crate::canary::{self, CanaryAnalyzer, CanaryStatuses};
use crate::certificate::{self, AcmeController, CertificateInventory};
use crate::rpc::IngressService;
use crate::write_check::IngressRules;
use crate::{metrics, route_status};

/// HTTP routes, certificates and canary releases.
pub struct Ingress {
    acme_server: Arc<dyn AcmeServer>,
    canaries: CanaryStatuses,
}

impl Ingress {
    /// Creates the feature. Certificates are ordered through `acme_server`.
    pub fn new(acme_server: Arc<dyn AcmeServer>) -> Self {
        Self { acme_server, canaries: CanaryStatuses::default() }
    }
}

impl Feature for Ingress {
    fn name(&self) -> &'static str {
        "ingress"
    }

    fn add_write_checks(&self, checks: &mut WriteChecks) {
        checks.add(IngressRules);
    }

    fn add_problem_checks(&self, _: &ControlContext, checks: &mut Checks<View>) {
        checks.add(route_status::problems::Routes);
        checks.add(certificate::problems::Certificates);
        checks.add(canary::problems::StalledCanaries);
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        services.add_forwarded(IngressServer::new(IngressService {
            context: core.context.clone(),
            canaries: self.canaries.clone(),
        }));
    }

    fn add_leader_controllers(&self, _: &Core, term: &Term, controllers: &mut Controllers) {
        let Term { store, clock, dispatcher, .. } = term;

        controllers.add(CertificateInventory { store: store.clone(), clock: clock.clone() });
        controllers.add(AcmeController {
            store: store.clone(),
            clock: clock.clone(),
            dispatcher: dispatcher.clone(),
            server: self.acme_server.clone(),
        });
        controllers.add(CanaryAnalyzer::new(
            store.clone(),
            clock.clone(),
            dispatcher.traffic(),
            self.canaries.clone(),
        ));
    }

    fn metrics(&self, scrape: &Scrape) -> Vec<Metric> {
        metrics::collect(&scrape.view, scrape.now)
    }
}
