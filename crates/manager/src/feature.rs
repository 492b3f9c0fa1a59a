//! The interface between a manager and its features.
//!
//! The core never imports a feature. The node passes a [`FeatureList`], and the manager asks each
//! [`Feature`] for its parts. The simulator does the same through [`Features`], without a listener.

pub(crate) mod services;

use std::path::PathBuf;
use std::sync::Arc;

use swarm_access::audit::Recorder;
use swarm_access::managers::peers::PeerChannels;
use swarm_api::time::UnixTime;
use swarm_control::ControlContext;
use swarm_control::write::WriteChecks;
use swarm_controller::Controllers;
use swarm_controller::clock::Clock;
use swarm_metrics::Metric;
use swarm_problem::Checks;
use swarm_raft_store::{Replica, View};
use tokio_util::sync::CancellationToken;

use crate::problems::core_checks;
use crate::problems::managers::ManagerHealth;

pub use self::services::{GrpcService, Services};
pub use crate::leader::term::Term;

/// An optional part of a manager. Its constructor takes the external systems that it uses, behind
/// traits, and starts no task.
pub trait Feature: Send + Sync + 'static {
    /// Returns the name of its directory, by which the write path knows that it is present.
    fn name(&self) -> &'static str;

    /// Adds rules to the writes of all RPCs.
    fn add_write_checks(&self, _checks: &mut WriteChecks) {}

    /// Adds checks to the leader's list of problems.
    fn add_problem_checks(&self, _context: &ControlContext, _checks: &mut Checks<View>) {}

    /// Adds gRPC services.
    fn add_services(&self, _core: &Core, _services: &mut Services) {}

    /// Adds the controllers that run on every manager.
    fn add_manager_controllers(&self, _core: &Core, _controllers: &mut Controllers) {}

    /// Adds the leader's controllers. Called at the start of each term.
    fn add_leader_controllers(&self, _core: &Core, _term: &Term, _controllers: &mut Controllers) {}

    /// Returns all its metrics, including those without samples. Runs on a blocking thread.
    fn metrics(&self, _scrape: &Scrape) -> Vec<Metric> {
        Vec::new()
    }
}

/// Creates the features of a manager once its store is open.
pub type FeatureList = Box<dyn FnOnce(&Environment) -> Vec<Box<dyn Feature>> + Send + Sync>;

/// The resources that a manager passes to the constructor of a feature.
pub struct Environment {
    pub replica: Replica,
    pub clock: Clock,
    pub node_id: String,
    /// Directory in which a feature may create a subdirectory.
    pub state_dir: PathBuf,
    /// Connections to the other managers, which the core does not use. `None` in a simulation.
    pub peers: Option<PeerChannels>,
    pub audit_recorder: Recorder,
    /// Canceled when the manager stops.
    pub cancel: CancellationToken,
}

/// The parts of the core to which all features have contributed. Features affect each other only
/// through these and the store.
#[derive(Clone)]
pub struct Core {
    /// The write path, with the rights of an admin.
    pub context: ControlContext,
    pub problem_checks: Checks<View>,
}

/// The state from which metrics are computed.
pub struct Scrape {
    pub view: View,
    /// Time.
    pub now: UnixTime,
    pub is_leader: bool,
}

/// The registered features of one manager. Clones share them.
#[derive(Clone)]
pub struct Features {
    list: Arc<[Box<dyn Feature>]>,
    core: Core,
}

impl Features {
    /// Registers the features in the order of `list`, and adds their write checks to `context`.
    pub fn new(mut context: ControlContext, list: Vec<Box<dyn Feature>>) -> Self {
        for feature in &list {
            context.write_checks.enable_feature(feature.name());
            feature.add_write_checks(&mut context.write_checks);
        }

        let mut problem_checks = core_checks();
        problem_checks.add(ManagerHealth(context.managers.clone()));
        for feature in &list {
            feature.add_problem_checks(&context, &mut problem_checks);
        }

        Self { list: list.into(), core: Core { context, problem_checks } }
    }

    pub fn core(&self) -> &Core {
        &self.core
    }

    pub fn add_manager_controllers(&self, controllers: &mut Controllers) {
        for feature in self.list.iter() {
            feature.add_manager_controllers(&self.core, controllers);
        }
    }

    /// `problem_checks` include those of the leader's memory.
    pub(crate) fn add_leader_controllers(
        &self,
        term: &Term,
        problem_checks: Checks<View>,
        controllers: &mut Controllers,
    ) {
        let core = Core { context: self.core.context.clone(), problem_checks };
        for feature in self.list.iter() {
            feature.add_leader_controllers(&core, term, controllers);
        }
    }

    pub(crate) fn add_services(&self, services: &mut Services) {
        for feature in self.list.iter() {
            feature.add_services(&self.core, services);
        }
    }

    pub(crate) fn metrics(&self, scrape: &Scrape) -> Vec<Metric> {
        self.list.iter().flat_map(|feature| feature.metrics(scrape)).collect()
    }
}
