//! Cluster JSON for `GET /swarm` and the cluster section of `GET /info`.

use serde_json::{Value, json};
use swarm_api::{Cluster, ClusterSpec, defaults};

use crate::tls::RootCas;
use crate::{ObjectBuilder, duration_nanos, map_to_json, object_header};

/// Docker's default election timeout, in ticks. This daemon's Raft implementation does not use ticks, so it always
/// reports this value and rejects any other.
pub const ELECTION_TICK: u64 = 10;
/// Docker's default heartbeat tick. See [`ELECTION_TICK`].
pub const HEARTBEAT_TICK: u64 = 1;

/// Converts a cluster without its join tokens, so the result is safe for any client.
pub fn info(cluster: &Cluster) -> Value {
    cluster_info(cluster).build()
}

/// Converts a cluster, including its join tokens.
pub fn swarm(cluster: &Cluster) -> Value {
    let tokens = cluster.root_ca.as_ref().and_then(|root| root.join_tokens.clone());
    let tokens = tokens.unwrap_or_default();
    cluster_info(cluster)
        .set("JoinTokens", json!({"Worker": tokens.worker, "Manager": tokens.manager}))
        .build()
}

fn cluster_info(cluster: &Cluster) -> ObjectBuilder {
    let root = cluster.root_ca.as_ref();
    object_header(&cluster.id, cluster.meta.as_ref())
        .set("Spec", spec(&cluster.spec.clone().unwrap_or_default()))
        .set("TLSInfo", RootCas::new(root).cluster_tls_info())
        .set("RootRotationInProgress", root.is_some_and(|root| root.rotation.is_some()))
        .set("DefaultAddrPool", cluster.default_addr_pool.clone())
        .set("SubnetSize", cluster.subnet_size)
        .set("DataPathPort", cluster.data_path_port)
}

fn spec(spec: &ClusterSpec) -> Value {
    let annotations = spec.annotations.clone().unwrap_or_default();
    let log_entries = match spec.log_entries_for_slow_followers {
        0 => defaults::LOG_ENTRIES_FOR_SLOW_FOLLOWERS,
        log_entries => log_entries,
    };
    let raft = ObjectBuilder::default()
        .set_non_empty("SnapshotInterval", spec.snapshot_interval)
        .set("KeepOldSnapshots", 0)
        .set("LogEntriesForSlowFollowers", log_entries)
        .set("ElectionTick", ELECTION_TICK)
        .set("HeartbeatTick", HEARTBEAT_TICK)
        .build();
    let ca = ObjectBuilder::default()
        .set_non_empty("NodeCertExpiry", duration_nanos(spec.node_cert_expiry.as_ref()))
        .set_non_empty("ForceRotate", spec.force_rotate)
        .build();
    let heartbeat = duration_nanos(spec.heartbeat_period.as_ref());
    ObjectBuilder::default()
        .set("Name", annotations.name)
        .set("Labels", map_to_json(&annotations.labels))
        .set("Orchestration", json!({"TaskHistoryRetentionLimit": spec.task_history_limit}))
        .set("Raft", raft)
        .set(
            "Dispatcher",
            ObjectBuilder::default().set_non_empty("HeartbeatPeriod", heartbeat).build(),
        )
        .set("CAConfig", ca)
        .set("TaskDefaults", json!({}))
        .set("EncryptionConfig", json!({"AutoLockManagers": spec.autolock}))
        .build()
}

#[cfg(test)]
mod tests {
    use swarm_api::{JoinTokens, RootCa};

    use super::*;

    #[test]
    fn info_omits_join_tokens() {
        let tokens = JoinTokens { worker: "SWMTKN-w".into(), manager: "SWMTKN-m".into() };
        let root = RootCa { join_tokens: Some(tokens), ..RootCa::default() };
        let cluster = Cluster { root_ca: Some(root), ..Cluster::default() };
        assert_eq!(swarm(&cluster)["JoinTokens"]["Worker"], "SWMTKN-w");
        assert!(!info(&cluster).to_string().contains("SWMTKN"));
    }
}
