//! Tests against a real manager over real connections. Elapsed time is simulated with backdated
//! certificates.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swarm_ca::{JoinToken, Root, StoredIdentity, UnlockKey};
use swarm_controller::clock::Clock;
use swarm_identity::cluster_keys::{KeyStore, ManagerKeys};
use swarm_manager::{ClusterSeed, Manager, ManagerConfig, Mode};
use swarm_rpc::control_client::ControlClient;
use swarm_rpc::prelude::*;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;

use super::*;
use crate::membership::key_store::NodeKeyStore;
use crate::server::cluster_port::ClusterPort;
use crate::server::router::{ManagerRoutes, Router};

const DAY: Duration = Duration::from_secs(24 * 3600);

struct Cluster {
    manager: Manager,
    credentials: Credentials,
    root: Root,
    addr: String,
    dir: tempfile::TempDir,
    _serving: DropGuard,
}

fn identity(root: &Root, node: &str, role: NodeRole, age: Duration) -> Identity {
    let (key, csr) = new_csr().unwrap();
    let issued_at = SystemTime::now() - age;
    let pem = root.issue_node_cert(&csr, node, role, "c1", DAY, issued_at).unwrap();
    Identity::new(pem, key, root.certificate_pem().into()).unwrap()
}

/// Starts a single-manager cluster with a certificate of the specified age.
async fn start_cluster(age: Duration) -> Cluster {
    let root = Root::generate("c1", SystemTime::now() - age).unwrap();
    let credentials = Credentials::new(identity(&root, "m1", NodeRole::Manager, age));
    let seed = ClusterSeed {
        root: root.clone(),
        cluster_id: "c1".into(),
        node_id: "m1".into(),
        hostname: "m1".into(),
        availability: NodeAvailability::Active,
        default_addr_pool: Vec::new(),
        subnet_size: 0,
        data_path_port: 0,
    };
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let config = ManagerConfig {
        credentials: credentials.clone(),
        state_dir: dir.path().join("raft"),
        advertise_addr: addr.clone(),
        data_keys: [7; 32].into(),
        clock: Clock::system(),
        storage: None,
        features: Box::new(|_| Vec::new()),
        address_book: swarm_access::managers::address_book::AddressBook::open(
            &dir.path().join("addresses"),
        ),
    };
    let manager = Manager::start(config, Mode::Bootstrap(Box::new(seed))).await.unwrap();
    let manager_routes = ManagerRoutes::rejecting("");
    manager_routes.set(manager.routes());
    let router = Router::new(Routes::default(), &[], manager_routes);
    let cancel = CancellationToken::new();
    let budgets = swarm_budget::Budgets::with_runtime(tokio::runtime::Handle::current());
    let session = tokio::sync::watch::channel(Default::default()).1;
    let port = ClusterPort::new(credentials.clone(), router, budgets, session, cancel.clone());
    tokio::spawn(port.serve(listener, tokio::sync::mpsc::channel(1).1));
    let _serving = cancel.drop_guard();
    Cluster { manager, credentials, root, addr, dir, _serving }
}

/// Loads the identity from disk.
fn saved_identity(renewer: &CertificateRenewer) -> Identity {
    match renewer.state.identity().unwrap() {
        Some(StoredIdentity::Unlocked(identity)) => *identity,
        other => panic!("{other:?}"),
    }
}

impl Cluster {
    /// Joins as a worker, then replaces the certificate with an expired one.
    async fn expired_worker(&self) -> CertificateRenewer {
        let (_, csr_der) = new_csr().unwrap();
        let view = self.manager.store().view();
        let tokens = view.cluster().unwrap().root_ca.clone().unwrap().join_tokens.unwrap();
        let token: JoinToken = tokens.worker.parse().unwrap();
        let root = swarm_ca::fetch_root(&self.addr, &token).await.unwrap();
        let channel = swarm_ca::anonymous_channel(&self.addr, &root).await.unwrap();
        let version = swarm_api::cluster::version::binary().into();
        let request = IssueCertificateRequest {
            csr_der,
            token: tokens.worker,
            version,
            ..Default::default()
        };
        let response = NodeCaClient::new(channel).issue_certificate(request).await.unwrap();
        let node_id = response.into_inner().node_id;
        self.renewer(identity(&self.root, &node_id, NodeRole::Worker, DAY * 100))
    }

    fn renewer(&self, identity: Identity) -> CertificateRenewer {
        let state = StateDir::new(&self.dir.path().join(&identity.node_id));
        CertificateRenewer::new(Credentials::new(identity), state)
    }

    fn control_socket(&self) -> ControlClient<tonic::transport::Channel> {
        ControlClient::new(self.credentials.manager_channel(&self.addr).unwrap())
    }

    async fn renew(&self, renewer: &CertificateRenewer) -> Result<(), RenewError> {
        renewer.renew(std::slice::from_ref(&self.addr)).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renews_expired_certificate_with_key() {
    let cluster = start_cluster(Duration::ZERO).await;
    let renewer = cluster.expired_worker().await;
    let before = renewer.credentials.identity();
    assert!(before.is_expired(SystemTime::now()));
    cluster.renew(&renewer).await.unwrap();
    let after = renewer.credentials.identity();
    assert_eq!((&after.node_id, after.role), (&before.node_id, NodeRole::Worker));
    assert!(!after.is_expired(SystemTime::now()) && after.key_pem != before.key_pem);
    // The new certificate is saved and accepted for a regular renewal.
    let on_disk = saved_identity(&renewer);
    assert_eq!(on_disk.certificate_pem, after.certificate_pem);
    renew_by_certificate(&renewer.credentials, &cluster.addr, &new_csr().unwrap().1).await.unwrap();
    cluster.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_or_unknown_node_cannot_recover_certificate() {
    let cluster = start_cluster(Duration::ZERO).await;
    let renewer = cluster.expired_worker().await;
    let node = renewer.credentials.identity().node_id.clone();
    let request = RemoveNodeRequest { node: node.clone(), force: true };
    cluster.control_socket().remove_node(request).await.unwrap();
    let error = cluster.renew(&renewer).await.unwrap_err().to_string();
    assert!(error.contains(&format!("node {node} was removed from the swarm")), "{error}");

    let unknown = cluster.renewer(identity(&cluster.root, "n9", NodeRole::Worker, DAY * 100));
    let error = cluster.renew(&unknown).await.unwrap_err().to_string();
    assert!(error.contains("node n9 is not part of this swarm"), "{error}");
    cluster.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_manager_renews_its_expired_certificate() {
    let cluster = start_cluster(DAY * 400).await;
    let result = cluster.control_socket().list_nodes(ListNodesRequest::default()).await;
    assert!(result.is_err(), "expired certificate should be rejected");
    let state = StateDir::new(&cluster.dir.path().join("m1"));
    let renewer = CertificateRenewer::new(cluster.credentials.clone(), state);
    cluster.renew(&renewer).await.unwrap();
    let current = cluster.credentials.identity();
    assert_eq!((current.role, current.is_expired(SystemTime::now())), (NodeRole::Manager, false));
    let nodes = cluster.control_socket().list_nodes(ListNodesRequest::default()).await.unwrap();
    assert_eq!(nodes.into_inner().nodes.len(), 1);
    cluster.manager.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn updates_roots_and_renews_on_issuer_change() {
    let cluster = start_cluster(Duration::ZERO).await;
    let current = cluster.credentials.identity();
    let new = Root::generate("c1", SystemTime::now()).unwrap();
    let bundle = format!("{}{}", current.root_pem, new.certificate_pem());
    let state = StateDir::new(&cluster.dir.path().join("m1"));
    state.save_identity(&current).unwrap();
    let renewer = CertificateRenewer::new(cluster.credentials.clone(), state);
    let message = |issuer: String| SessionMessage {
        root_ca_pem: bundle.clone(),
        issuer,
        ..SessionMessage::default()
    };
    renewer.apply_session(&message(cluster.root.digest())).await;
    assert_eq!(cluster.credentials.identity().root_pem, bundle);
    let notified =
        tokio::time::timeout(Duration::from_millis(1), renewer.urgent_renewal.notified()).await;
    assert!(notified.is_err(), "matching issuer should not trigger a renewal");
    renewer.apply_session(&message(new.digest())).await;
    tokio::time::timeout(DAY, renewer.urgent_renewal.notified()).await.unwrap();
    let on_disk = saved_identity(&renewer);
    assert_eq!(on_disk.root_pem, bundle);
    cluster.manager.shutdown().await;
}

#[test]
fn key_is_replaced_if_enabling_autolock_needs_a_retry() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::new(dir.path());
    let root = Root::generate("c1", SystemTime::now()).unwrap();
    let current = identity(&root, "m1", NodeRole::Manager, Duration::ZERO);
    state.save_identity(&current).unwrap();

    let renewer = Arc::new(CertificateRenewer::new(Credentials::new(current), state.clone()));
    let key_store = NodeKeyStore::new(state.clone(), Arc::clone(&renewer));
    let keys = ManagerKeys {
        version: 1,
        unlock_key: Some(UnlockKey::generate().unwrap()),
        recovery_key: None,
        data_key_epoch: 0,
    };

    let obstacle = state.root().join("certificates/swarm-node.pem.part");
    std::fs::create_dir(&obstacle).unwrap();
    assert!(key_store.save(&keys).is_err());
    std::fs::remove_dir(&obstacle).unwrap();
    key_store.save(&keys).unwrap();

    assert!(renewer.is_urgent());
}

#[test]
fn renewal_time_is_selected_once_per_certificate() {
    let root = Root::generate("c1", SystemTime::now()).unwrap();
    let schedule = RenewalSchedule::default();
    let offset_in_window = |_| {
        let identity = identity(&root, "w1", NodeRole::Worker, Duration::ZERO);
        let renew_at = schedule.renewal_time(&identity, SystemTime::now());
        assert_eq!(schedule.renewal_time(&identity, SystemTime::now()), renew_at);
        assert!(renew_at <= renewal_time(&identity, 1.0));
        renew_at.duration_since(renewal_time(&identity, 0.0)).unwrap()
    };
    let [first, second] = [(); 2].map(offset_in_window);
    assert_ne!(first, second);
}

#[test]
fn certificate_from_the_future_is_due_at_once() {
    let root = Root::generate("c1", SystemTime::now()).unwrap();
    let identity = identity(&root, "w1", NodeRole::Worker, Duration::ZERO);
    let corrected = SystemTime::now() - 365 * DAY;
    assert!(RenewalSchedule::default().renewal_time(&identity, corrected) <= corrected);
}

#[test]
fn certificate_that_spans_a_step_is_due_before_expiry_or_when_the_step_is_undone() {
    let before = SystemTime::now();
    let root = Root::generate("c1", before).unwrap();
    let schedule = RenewalSchedule::default();

    for (step, validity) in [(DAY * 400, DAY * 90), (DAY * 3 / 2, DAY / 24)] {
        let (key, csr) = new_csr().unwrap();
        let pem = root.issue_node_cert(&csr, "w1", NodeRole::Worker, "c1", step + validity, before);
        let identity = Identity::new(pem.unwrap(), key, root.certificate_pem().into()).unwrap();
        let after = before + step;
        let identity = identity.with_received_at(after);

        let renew_at = schedule.renewal_time(&identity, after);
        assert!((after + validity / 3..identity.not_after).contains(&renew_at), "{step:?}");
        assert!(schedule.renewal_time(&identity, before) <= before, "{step:?}");
    }
}
