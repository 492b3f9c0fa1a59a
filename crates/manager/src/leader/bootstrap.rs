//! Initial state of a new cluster: its settings and join tokens, the first node and the ingress
//! network.
//!
//! The predefined node-local networks (`host`, `bridge`) are reserved names and have no store
//! objects.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::cluster::version::MinorVersion;
use swarm_api::id::Id;
use swarm_api::service::defaults;
use swarm_api::time::to_proto;
use swarm_api::*;
use swarm_ca::{JoinToken, RecoveryKey, Root};
use swarm_controller::clock::Clock;
use swarm_identity::ca::{DEFAULT_CERT_VALIDITY, new_node};
use swarm_raft_store::Store;
use swarm_spec::data_path;

/// Name of the cluster object.
const CLUSTER_NAME: &str = "default";
/// Name of the network for published ports.
const INGRESS_NAME: &str = "ingress";

const DEFAULT_HEARTBEAT_PERIOD: Duration = Duration::from_secs(1);
/// Default prefix length of allocated subnets, as in Docker. A /24 holds 254 endpoints; networks
/// get additional subnets on demand.
const DEFAULT_SUBNET_SIZE: u32 = 24;

/// Parameters for a new cluster, as specified by `init`.
pub struct ClusterSeed {
    /// Root CA, including its private key.
    pub root: Root,
    /// Cluster ID, embedded in every certificate.
    pub cluster_id: String,
    /// ID of the first node.
    pub node_id: String,
    /// Hostname of the first node.
    pub hostname: String,
    /// Availability of the first node.
    pub availability: NodeAvailability,
    /// Address pools for subnets, in CIDR notation. Empty selects the default.
    pub default_addr_pool: Vec<String>,
    /// Prefix length of allocated subnets. 0 selects the default.
    pub subnet_size: u32,
    /// UDP port of the data path. 0 selects the default.
    pub data_path_port: u32,
}

/// Creates the initial objects in an empty store. In an existing one, only migrates what an earlier
/// build has left. Fails if the store is empty and `seed` is `None`.
pub async fn ensure_initialized(
    store: &Store,
    clock: &Clock,
    seed: Option<&ClusterSeed>,
) -> Result<(), ApiError> {
    if let Some(has_clients) = store.view().cluster().map(|c| !c.api_clients.is_empty()) {
        // Clients also work where they are, so a failure must not cost the cluster its leader.
        if has_clients
            && let Err(error) = store.transact(clock.now(), swarm_control::sign_in::migrate).await
        {
            tracing::warn!(%error, "failed to move the clients to their tables");
        }
        return Ok(());
    }

    let Some(seed) = seed else {
        return Err(ApiError::Internal(
            "no cluster found in the store: initialization was interrupted; initialize the \
             swarm again"
                .into(),
        ));
    };

    let mut cluster = new_cluster(seed)?;
    swarm_identity::http_authority::add_authority(&mut cluster, clock.system_time())
        .map_err(|error| ApiError::Internal(error.to_string()))?;

    let ingress = new_ingress_network();
    store
        .transact(clock.now(), |tx| {
            if tx.view().cluster().is_some() {
                return Ok(());
            }
            tx.create(cluster.clone())?;
            tx.create(ingress.clone())?;
            Ok(tx.create(first_node(seed))?)
        })
        .await
}

fn annotations(name: &str) -> Option<Annotations> {
    Some(Annotations { name: name.into(), ..Annotations::default() })
}

fn new_cluster(seed: &ClusterSeed) -> Result<Cluster, ApiError> {
    let key = seed.root.key_pem().ok_or_else(|| {
        ApiError::Internal("root CA of the new cluster has no private key".into())
    })?;
    let join_tokens = JoinTokens {
        worker: JoinToken::generate(&seed.root, &mut rand::rng()).to_string(),
        manager: JoinToken::generate(&seed.root, &mut rand::rng()).to_string(),
    };

    let spec = ClusterSpec {
        annotations: annotations(CLUSTER_NAME),
        task_history_limit: defaults::TASK_HISTORY,
        heartbeat_period: Some(to_proto(DEFAULT_HEARTBEAT_PERIOD)),
        node_cert_expiry: Some(to_proto(DEFAULT_CERT_VALIDITY)),
        snapshot_interval: defaults::SNAPSHOT_INTERVAL,
        default_userns: Userns::Auto.into(),
        inline_encryption: Some(true),
        ..ClusterSpec::default()
    };
    let root_ca = RootCa {
        certificate_pem: seed.root.certificate_pem().to_owned(),
        key_pem: key.to_owned(),
        join_tokens: Some(join_tokens),
        digest: seed.root.digest(),
        ..RootCa::default()
    };

    let recovery_key = RecoveryKey::generate().map_err(|e| ApiError::Internal(e.to_string()))?;
    let keys =
        ClusterKeys { recovery_key: recovery_key.bytes().to_vec(), ..ClusterKeys::default() };

    let default_addr_pool = if seed.default_addr_pool.is_empty() {
        vec![defaults::ADDRESS_POOL.to_owned()]
    } else {
        seed.default_addr_pool.clone()
    };

    Ok(Cluster {
        id: seed.cluster_id.clone(),
        cluster_version: MinorVersion::of_binary().to_string(),
        spec: Some(spec),
        root_ca: Some(root_ca),
        keys: Some(keys),
        default_addr_pool,
        subnet_size: match seed.subnet_size {
            0 => DEFAULT_SUBNET_SIZE,
            size => size,
        },
        data_path_port: match seed.data_path_port {
            0 => data_path::DEFAULT_PORT.into(),
            port => port,
        },
        ..Cluster::default()
    })
}

fn new_ingress_network() -> Network {
    let spec = NetworkSpec {
        annotations: annotations(INGRESS_NAME),
        driver: "overlay".into(),
        ingress: true,
        ..NetworkSpec::default()
    };
    Network { id: id::random_id(), spec: Some(spec), ..Network::default() }
}

fn first_node(seed: &ClusterSeed) -> Node {
    let spec = NodeSpec {
        annotations: Some(Annotations::default()),
        desired_role: NodeRole::Manager.into(),
        availability: seed.availability.into(),
    };
    new_node(Id::new(&seed.node_id), &seed.hostname, spec)
}
