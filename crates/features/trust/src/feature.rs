//! Registers the parts of this feature with a manager.

use std::sync::Arc;

use swarm_control::ControlContext;
use swarm_control::write::WriteChecks;
use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Environment, Feature, Scrape, Services, Term};
use swarm_metrics::Metric;
use swarm_problem::Checks;
use swarm_raft_store::View;
use swarm_rpc::file_replica_server::FileReplicaServer;
use swarm_rpc::node_trust_server::NodeTrustServer;
use swarm_rpc::scanner_control_server::ScannerControlServer;
use swarm_rpc::trust_server::TrustServer;
use swarm_rpc::vulnerabilities_server::VulnerabilitiesServer;

use crate::admission::{Admission, Review};
use crate::file_replication::FileReplication;
use crate::policy::problems::TrustViolations;
use crate::rpc::TrustService;
use crate::scanner::service::ScannerService;
use crate::scanner::{ClusterScanner, ScannerHost};
use crate::vulnerability::problems::CriticalVulnerabilities;
use crate::vulnerability::{Inventory, VulnerabilityService};
use crate::{ImageVerifier, KeyCodec, metrics};

/// Directory for SBOMs and scan reports, relative to the manager's state directory.
const SCAN_DIR: &str = "scans";

/// Image signatures, the trust policy and vulnerability scans.
pub struct Trust {
    admission: Admission,
    codec: Arc<dyn KeyCodec>,
    scanner: ClusterScanner,
    inventory: Inventory,
}

impl Trust {
    pub fn new(
        env: &Environment,
        verifier: Arc<dyn ImageVerifier>,
        codec: Arc<dyn KeyCodec>,
        host: Arc<dyn ScannerHost>,
    ) -> Self {
        let dir = env.state_dir.join(SCAN_DIR);
        let inventory =
            Inventory::new(env.replica.store(), env.clock.clone(), dir, env.cancel.clone());
        inventory.set_scanner(host.clone());

        let scanner = ClusterScanner {
            host,
            replica: env.replica.clone(),
            peers: env.peers.clone(),
            node_id: env.node_id.clone(),
            clock: env.clock.clone(),
            update_lock: Arc::default(),
        };
        let admission = Admission::new(Some(verifier), Some(Arc::new(inventory.clone())));
        Self { admission, codec, scanner, inventory }
    }

    fn file_replication(&self) -> FileReplication {
        FileReplication { scanner: self.scanner.clone(), inventory: self.inventory.clone() }
    }
}

impl Feature for Trust {
    fn name(&self) -> &'static str {
        "trust"
    }

    fn add_write_checks(&self, checks: &mut WriteChecks) {
        checks.set_admission(Review::new(&self.admission, String::new()));
    }

    fn add_problem_checks(&self, context: &ControlContext, checks: &mut Checks<View>) {
        checks.add(CriticalVulnerabilities);
        checks.add(self.inventory.clone());
        checks.add_probe(TrustViolations {
            context: context.clone(),
            admission: self.admission.clone(),
        });
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        let trust = Arc::new(TrustService {
            context: core.context.clone(),
            admission: self.admission.clone(),
            codec: self.codec.clone(),
        });
        services.add_forwarded(TrustServer::from_arc(trust.clone()));
        services.add_forwarded(NodeTrustServer::from_arc(trust));

        let scanner = ScannerService::new(core.context.clone(), self.scanner.clone());
        let vulnerabilities = VulnerabilityService(self.inventory.clone());
        services.add_forwarded(ScannerControlServer::new(scanner));
        services.add_forwarded(VulnerabilitiesServer::new(vulnerabilities));
        services.add_local(FileReplicaServer::new(self.file_replication()));
    }

    fn add_manager_controllers(&self, _: &Core, controllers: &mut Controllers) {
        controllers.add(self.file_replication());
    }

    fn add_leader_controllers(&self, _: &Core, _: &Term, controllers: &mut Controllers) {
        controllers.add(self.scanner.clone());
        controllers.add(self.inventory.clone());
    }

    fn metrics(&self, scrape: &Scrape) -> Vec<Metric> {
        metrics::collect(scrape, &self.admission, &self.inventory)
    }
}
