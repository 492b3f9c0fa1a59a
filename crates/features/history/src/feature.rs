//! Registers the parts of this feature with a manager.

use std::io;
use std::sync::Arc;

use futures::FutureExt;
use swarm_access::managers::peers::PeerChannels;
use swarm_controller::Controllers;
use swarm_manager::feature::{Core, Environment, Feature, Services, Term};
use swarm_raft_store::Replica;
use swarm_rpc::history_replication_server::HistoryReplicationServer;
use swarm_rpc::history_server::HistoryServer;
use tokio_util::sync::CancellationToken;

use crate::failures::Restarts;
use crate::recorder::Recorder;
use crate::replication::{ReplicationService, Replicator};
use crate::rpc::HistoryService;
use crate::store::{HistoryError, HistoryStore, Maintenance};
use crate::usage::sampler::Sampler;

/// Subdirectory of the manager's state directory.
const DIR: &str = "history";

/// The history of events, task failures and usage.
pub struct History {
    store: HistoryStore,
    replica: Replica,
    node_id: String,
    peers: Option<PeerChannels>,
    cancel: CancellationToken,
}

impl History {
    /// Creates the feature with a store in the manager's state directory.
    pub fn new(env: &Environment) -> Self {
        let dir = env.state_dir.join(DIR);
        Self::with_store(env, HistoryStore::on_disk(dir, env.clock.clone(), env.replica.cipher()))
    }

    /// Like [`Self::new`], but writes no file. For simulations.
    pub fn in_memory(env: &Environment) -> Self {
        Self::with_store(env, HistoryStore::in_memory(env.clock.clone(), env.replica.cipher()))
    }

    fn with_store(env: &Environment, store: HistoryStore) -> Self {
        // The records are encrypted with the Raft store's data key, so a key rotation must include
        // them.
        let resealed = store.clone();
        env.replica.on_reseal(Arc::new(move || reseal(resealed.clone()).boxed()));

        Self {
            store,
            replica: env.replica.clone(),
            node_id: env.node_id.clone(),
            peers: env.peers.clone(),
            cancel: env.cancel.clone(),
        }
    }
}

/// Re-encrypts the history. After an error, the manager retries the key rotation and reports it as
/// a failing job.
async fn reseal(store: HistoryStore) -> io::Result<()> {
    match store.reseal().await {
        // A damaged store was deleted, so nothing needs the old key.
        Err(error @ HistoryError::Damaged(_)) => {
            tracing::warn!(%error, "failed to re-encrypt the history");
            Ok(())
        }
        result => result.map_err(io::Error::other),
    }
}

impl Feature for History {
    fn name(&self) -> &'static str {
        "history"
    }

    fn add_services(&self, core: &Core, services: &mut Services) {
        services.add_forwarded(HistoryServer::new(HistoryService {
            history: self.store.clone(),
            cluster: core.context.store.clone(),
        }));

        // Replication is never forwarded to the leader, because each manager serves its own store.
        services.add_local(HistoryReplicationServer::new(ReplicationService {
            store: self.store.clone(),
            cancel: self.cancel.clone(),
        }));
    }

    fn add_manager_controllers(&self, _: &Core, controllers: &mut Controllers) {
        controllers.add(Maintenance { store: self.store.clone(), cancel: self.cancel.clone() });

        if let Some(peers) = &self.peers {
            controllers.add(Replicator {
                store: self.store.clone(),
                replica: self.replica.clone(),
                node_id: self.node_id.clone(),
                peers: peers.clone(),
            });
        }
    }

    fn add_leader_controllers(&self, _: &Core, term: &Term, controllers: &mut Controllers) {
        let restarts = Restarts::default();
        controllers.add(Recorder::new(self.store.clone(), term, restarts.clone()));
        controllers.add(Sampler::new(self.store.clone(), term, restarts));
    }
}
