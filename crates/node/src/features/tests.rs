//! A manager with the daemon's list of features.

mod callers;
mod offline;
mod removal;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swarm_access::managers::address_book::AddressBook;
use swarm_ca::{Credentials, Identity, Root, new_csr};
use swarm_controller::clock::Clock;
use swarm_manager::{ClusterSeed, Manager, ManagerConfig, Mode};
use swarm_rpc::prelude::*;
use tokio::sync::watch;

use self::offline::Offline;
use super::ExternalSystems;

/// The only manager of a new cluster. It has no listener.
pub struct TestManager {
    pub manager: Manager,
    credentials: Credentials,
    _dir: tempfile::TempDir,
}

impl TestManager {
    pub async fn start() -> Self {
        Self::start_without(None).await
    }

    async fn start_without(removed: Option<&'static str>) -> Self {
        let now = SystemTime::now();
        let validity = Duration::from_secs(86_400);
        let root = Root::generate("c1", now).unwrap();
        let (key, csr) = new_csr().unwrap();
        let pem = root.issue_node_cert(&csr, "m1", NodeRole::Manager, "c1", validity, now).unwrap();
        let identity = Identity::new(pem, key, root.certificate_pem().into()).unwrap();
        let credentials = Credentials::new(identity);

        let dir = tempfile::tempdir().unwrap();
        let systems = ExternalSystems {
            backups: Arc::new(Offline),
            repositories: Arc::new(Offline),
            snapshot_dir: dir.path().join("snapshots"),
            verifier: Arc::new(Offline),
            scanner: Arc::new(Offline),
            registries: Arc::new(Offline),
            syncer: watch::channel(None).1,
            stack_helper: swarm_stack_source::StackHelper::new(dir.path().join("missing")),
            notifier: Arc::new(Offline),
        };
        let config = ManagerConfig {
            credentials: credentials.clone(),
            state_dir: dir.path().join("raft"),
            advertise_addr: "127.0.0.1:1".into(),
            data_keys: [7; 32].into(),
            clock: Clock::system(),
            address_book: AddressBook::open(&dir.path().join("addresses")),
            storage: None,
            features: Box::new(move |env| {
                let mut features = super::list(env, systems);
                features.retain(|feature| Some(feature.name()) != removed);
                features
            }),
        };

        let seed = ClusterSeed {
            root,
            cluster_id: "c1".into(),
            node_id: "m1".into(),
            hostname: "m1".into(),
            availability: NodeAvailability::Active,
            default_addr_pool: Vec::new(),
            subnet_size: 0,
            data_path_port: 0,
        };
        let manager = Manager::start(config, Mode::Bootstrap(Box::new(seed))).await.unwrap();
        Self { manager, credentials, _dir: dir }
    }

    pub async fn stop(self) {
        self.manager.shutdown().await;
    }
}
