//! Registers the parts of this feature with a manager.

use std::sync::Arc;

use swarm_control::ControlContext;
use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Feature, Scrape, Services, Term};
use swarm_metrics::Metric;
use swarm_problem::Checks;
use swarm_raft_store::View;
use swarm_rpc::notifications_server::NotificationsServer;

use crate::delivery::Delivery;
use crate::queue::Detector;
use crate::rpc::NotificationService;
use crate::{NotificationSender, metrics, problems};

/// Notifications about the problems that the core and the other features report.
pub struct Notifications {
    sender: Arc<dyn NotificationSender>,
}

impl Notifications {
    /// Creates the feature, which delivers all notifications through `sender`.
    pub fn new(sender: Arc<dyn NotificationSender>) -> Self {
        Self { sender }
    }
}

impl Feature for Notifications {
    fn name(&self) -> &'static str {
        "notifications"
    }

    fn add_problem_checks(&self, _: &ControlContext, checks: &mut Checks<View>) {
        checks.add(problems::Deliveries);
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        services.add_forwarded(NotificationsServer::new(NotificationService {
            context: core.context.clone(),
            checks: core.problem_checks.clone(),
        }));
    }

    fn add_leader_controllers(&self, core: &Core, term: &Term, controllers: &mut Controllers) {
        let dispatcher = term.dispatcher.clone();
        controllers.add(Detector::new(
            term.store.clone(),
            term.clock.clone(),
            core.problem_checks.clone(),
            Box::new(move |view| dispatcher.node_problems(view)),
        ));
        controllers.add(Delivery {
            store: term.store.clone(),
            clock: term.clock.clone(),
            sender: self.sender.clone(),
        });
    }

    fn metrics(&self, scrape: &Scrape) -> Vec<Metric> {
        metrics::collect(&scrape.view)
    }
}
