//! Access to the cluster's keys. A manager reads them from its own replica, so no RPC carries a
//! private key.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_agent::session_state::SessionState;
use swarm_api::{Cluster, NodeTrustPolicy, TrustKey, TrustPolicy};
use swarm_ca::Caller;
use swarm_manager::Manager;
use swarm_rpc::GetClusterRequest;
use swarm_rpc::control_client::ControlClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Request, Status};

use super::ManagerSource;

/// Timeout for a replica to catch up with the leader. Afterwards its state is used as it is,
/// because a signature by a key that was removed in the meantime is not accepted anywhere.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between the checks of a replica that is catching up.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(10);

/// The keys and rules that this node knows. Empty if it is not in a cluster.
pub struct ClusterKeys {
    pub policy: TrustPolicy,
    /// Names of the cluster registry.
    pub registry_hosts: Vec<String>,
    /// Keyed by fingerprint. `None` unless this node is a manager.
    private_keys: Option<BTreeMap<String, String>>,
}

impl ClusterKeys {
    /// Reads the current state.
    pub async fn load(source: &dyn ManagerSource, session: &watch::Receiver<SessionState>) -> Self {
        if let Some(manager) = source.running_manager().await {
            if timeout(CATCH_UP_TIMEOUT, catch_up(&manager)).await.is_err() {
                tracing::debug!("reading the signing keys from a replica that may be stale");
            }
            if let Some(cluster) = manager.store().view().cluster() {
                return Self::from_cluster(cluster);
            }
        }

        let session = session.borrow();
        let delivered = session.message.as_ref().and_then(|message| message.trust_policy.clone());
        let NodeTrustPolicy { policy, registry_hosts, .. } = delivered.unwrap_or_default();
        Self { policy: policy.unwrap_or_default(), registry_hosts, private_keys: None }
    }

    fn from_cluster(cluster: &Cluster) -> Self {
        Self {
            policy: cluster.trust_policy.clone().unwrap_or_default(),
            registry_hosts: cluster.registry.iter().flat_map(|r| r.hosts.clone()).collect(),
            private_keys: cluster.keys.as_ref().map(|keys| keys.signing_keys.clone()),
        }
    }

    /// Returns whether this node holds the private keys.
    pub fn can_sign(&self) -> bool {
        self.private_keys.is_some()
    }

    /// Returns a private key in PEM format.
    pub fn private_key(&self, key: &TrustKey) -> Result<&str, Status> {
        let pem = self.private_keys.as_ref().and_then(|keys| keys.get(&key.fingerprint));
        pem.map(String::as_str)
            .ok_or_else(|| Status::internal(format!("the private key of {} is missing", key.name)))
    }
}

/// Waits until the replica has the leader's version of the cluster object. Returns at once if there
/// is no leader.
async fn catch_up(manager: &Manager) {
    let mut request = Request::new(GetClusterRequest {});
    request.extensions_mut().insert(Caller::Local);
    let Ok(response) = ControlClient::new(manager.routes()).get_cluster(request).await else {
        return;
    };

    let latest = response.get_ref().cluster.as_ref().map(Cluster::trust_policy_version);
    while manager.store().view().cluster().map(Cluster::trust_policy_version) < latest {
        sleep(CATCH_UP_INTERVAL).await;
    }
}
