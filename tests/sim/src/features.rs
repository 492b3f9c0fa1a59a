//! The features of a simulated manager. The list mirrors the daemon's.

use std::path::PathBuf;
use std::sync::Arc;

use swarm_access::audit::Recorder;
use swarm_access::managers::Managers;
use swarm_backup::Backup;
use swarm_control::ControlContext;
use swarm_gitops::Gitops;
use swarm_ingress::Ingress;
use swarm_manager::feature::{Environment, Feature, Features};
use swarm_notifications::Notifications;
use swarm_raft_store::Replica;
use swarm_registry::Registry;
use swarm_trust::Trust;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::external::{ExternalClient, Offline};
use crate::host::node_id;
use crate::world::World;

/// Files are not simulated. Every access below this path fails, even for root.
const STATE_DIR: &str = "/dev/null";

/// Creates the features for one run of a host's manager.
pub fn register(
    world: &Arc<World>,
    host: usize,
    replica: &Replica,
    terminated: &CancellationToken,
) -> Features {
    let env = Environment {
        replica: replica.clone(),
        clock: world.clock(host),
        node_id: node_id(host),
        state_dir: PathBuf::from(STATE_DIR),
        peers: None,
        audit_recorder: Recorder::new(node_id(host)),
        cancel: terminated.clone(),
    };
    let list: Vec<Box<dyn Feature>> = vec![
        Box::new(Ingress::default()),
        Box::new(Backup::new(&env, Arc::new(Offline), Arc::new(Offline), env.state_dir.clone())),
        Box::new(Trust::new(&env, Arc::new(Offline), Arc::new(Offline), Arc::new(Offline))),
        Box::new(Registry::new(&env, Arc::new(ExternalClient(Arc::clone(world))))),
        Box::new(Gitops::new(watch::channel(None).1)),
        Box::new(Notifications::new(Arc::new(ExternalClient(Arc::clone(world))))),
    ];

    let managers = Managers::Replicated(replica.clone());
    Features::new(ControlContext::new(replica.store(), managers, env.clock), list)
}
