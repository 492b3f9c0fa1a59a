//! Registers the parts of this feature with a manager.

use std::path::PathBuf;

use swarm_control::ControlContext;
use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Environment, Feature, Services, Term};
use swarm_problem::Checks;
use swarm_raft_store::{Replica, View};
use swarm_rpc::package_distribution_server::PackageDistributionServer;
use swarm_rpc::upgrades_server::UpgradesServer;

use crate::control::{SnapshotTarget, UpgradeService};
use crate::controller::Rollout;
use crate::distribution::DistributionService;
use crate::problems::{FailedReboot, FailedUpgrade, PendingFinalization};
use crate::reboot::RollingReboot;

/// Upgrades, rollbacks, the finalization of the cluster version, and rolling reboots.
pub struct Upgrade {
    replica: Replica,
    node_id: String,
    state_dir: PathBuf,
    snapshot_dir: PathBuf,
}

impl Upgrade {
    /// Creates the feature, which saves a snapshot in `snapshot_dir` before each upgrade.
    pub fn new(env: &Environment, snapshot_dir: PathBuf) -> Self {
        Self {
            replica: env.replica.clone(),
            node_id: env.node_id.clone(),
            state_dir: env.state_dir.clone(),
            snapshot_dir,
        }
    }
}

impl Feature for Upgrade {
    fn name(&self) -> &'static str {
        "upgrade"
    }

    fn add_problem_checks(&self, _: &ControlContext, checks: &mut Checks<View>) {
        checks.add(FailedUpgrade);
        checks.add(PendingFinalization);
        checks.add(FailedReboot);
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        let snapshots = SnapshotTarget {
            replica: self.replica.clone(),
            node_id: self.node_id.clone(),
            dir: self.snapshot_dir.clone(),
        };
        services.add_forwarded(UpgradesServer::new(UpgradeService {
            context: core.context.clone(),
            snapshots,
        }));
        services.add_forwarded(PackageDistributionServer::new(DistributionService {
            context: core.context.clone(),
            spool_dir: self.state_dir.clone(),
        }));
    }

    fn add_leader_controllers(&self, core: &Core, _: &Term, controllers: &mut Controllers) {
        controllers.add(Rollout::new(core.context.clone(), self.replica.clone()));
        controllers.add(RollingReboot::new(core.context.clone()));
    }
}
