//! Manager tests over real TLS connections on loopback.

use std::net::SocketAddr;
use std::time::{Instant, SystemTime};

use swarm_ca::{Connection, Identity, JoinToken, Root, anonymous_channel, fetch_root, new_csr};
use swarm_rpc::control_client::ControlClient;
use swarm_rpc::manager_discovery_server::ManagerDiscoveryServer;
use swarm_rpc::node_ca_client::NodeCaClient;
use swarm_rpc::prelude::*;
use swarm_rpc::request_id;
use tokio::net::TcpListener;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Server};

use super::*;

mod address_change;
mod identity;
mod retries;

/// Stand-in for the discovery service that the node crate normally provides.
struct DiscoveryService(Manager);

impl manager_discovery_server::ManagerDiscovery for DiscoveryService {
    async fn announce(
        &self,
        request: tonic::Request<AnnounceRequest>,
    ) -> Result<tonic::Response<AnnounceResponse>, tonic::Status> {
        let caller = request.extensions().get::<Caller>().cloned().unwrap_or(Caller::Anonymous);
        self.0.handle_announcement(&caller, &request.into_inner().addr)?;
        let inner = &self.0.0;
        let addresses = inner.announcer.address_book.addresses().into_iter();
        Ok(tonic::Response::new(AnnounceResponse {
            node_id: inner.credentials.identity().node_id.clone(),
            addr: inner.announcer.advertise_addr.clone(),
            managers: addresses.map(|(node_id, addr)| ManagerAddress { node_id, addr }).collect(),
        }))
    }

    async fn check_address(
        &self,
        _: tonic::Request<swarm_rpc::CheckAddressRequest>,
    ) -> Result<tonic::Response<swarm_rpc::CheckAddressResponse>, tonic::Status> {
        Err(tonic::Status::unimplemented("only the node crate calls this"))
    }
}

/// A manager with a listener. Stops serving when dropped.
struct TestManager {
    manager: Manager,
    credentials: Credentials,
    addr: SocketAddr,
    dir: tempfile::TempDir,
    stop_serving: CancellationToken,
}

impl Drop for TestManager {
    fn drop(&mut self) {
        self.stop_serving.cancel();
    }
}

const TIMEOUT: Duration = Duration::from_secs(30);

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    (listener, addr)
}

/// Accepts connections until canceled, like a node's listener.
fn serve(manager: &Manager, credentials: &Credentials, listener: TcpListener) -> CancellationToken {
    let stop_serving = CancellationToken::new();
    let (sender, connections) = tokio::sync::mpsc::channel(16);
    let credentials = credentials.clone();
    let accept = async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let (sender, credentials) = (sender.clone(), credentials.clone());
            tokio::spawn(async move {
                if let Ok(connection) = Connection::accept(&credentials, tcp).await {
                    let _ = sender.send(Ok::<_, std::io::Error>(connection)).await;
                }
            });
        }
    };
    tokio::spawn(stop_serving.clone().run_until_cancelled_owned(accept));
    let server = Server::builder()
        .add_routes(manager.routes())
        .add_service(ManagerDiscoveryServer::new(DiscoveryService(manager.clone())))
        .serve_with_incoming(ReceiverStream::new(connections));
    tokio::spawn(stop_serving.clone().run_until_cancelled_owned(server));
    stop_serving
}

fn config(credentials: &Credentials, dir: &tempfile::TempDir, addr: SocketAddr) -> ManagerConfig {
    ManagerConfig {
        credentials: credentials.clone(),
        state_dir: dir.path().to_owned(),
        advertise_addr: addr.to_string(),
        data_keys: [7; 32].into(),
        clock: Clock::system(),
        storage: None,
        features: Box::new(|_| Vec::new()),
        address_book: AddressBook::open(&dir.path().join("addresses")),
    }
}

async fn bootstrap() -> TestManager {
    let (cluster_id, node_id) = (id::random_id(), id::random_id());
    let (now, validity) = (SystemTime::now(), Duration::from_secs(86_400));
    let root = Root::generate(&cluster_id, now).unwrap();
    let (key, csr) = new_csr().unwrap();
    let certificate = root
        .issue_node_cert(&csr, &node_id, NodeRole::Manager, &cluster_id, validity, now)
        .unwrap();
    let identity = Identity::new(certificate, key, root.certificate_pem().into()).unwrap();
    let credentials = Credentials::new(identity);
    let seed = ClusterSeed {
        root,
        cluster_id,
        node_id,
        hostname: "m1".into(),
        availability: NodeAvailability::Active,
        default_addr_pool: Vec::new(),
        subnet_size: 0,
        data_path_port: 0,
    };
    let dir = tempfile::tempdir().unwrap();
    let (listener, addr) = listen().await;
    let mode = Mode::Bootstrap(Box::new(seed));
    let manager = Manager::start(config(&credentials, &dir, addr), mode).await.unwrap();
    let stop_serving = serve(&manager, &credentials, listener);
    TestManager { manager, credentials, addr, dir, stop_serving }
}

/// Joins as a manager through `remote` using a join token.
async fn join(remote: &TestManager, token: &str) -> TestManager {
    let token: JoinToken = token.parse().unwrap();
    let root = fetch_root(&remote.addr.to_string(), &token).await.unwrap();
    let channel = anonymous_channel(&remote.addr.to_string(), &root).await.unwrap();
    let (key, csr_der) = new_csr().unwrap();
    let request = IssueCertificateRequest {
        csr_der,
        token: token.to_string(),
        hostname: "joiner".into(),
        version: swarm_api::cluster::version::binary().into(),
        ..IssueCertificateRequest::default()
    };
    let response =
        NodeCaClient::new(channel).issue_certificate(request).await.unwrap().into_inner();
    let identity = Identity::new(response.certificate_pem, key, response.root_ca_pem).unwrap();
    let credentials = Credentials::new(identity);
    let dir = tempfile::tempdir().unwrap();
    let (listener, addr) = listen().await;
    let mode = Mode::Join { manager_addrs: vec![remote.addr.to_string()] };
    let manager = Manager::start(config(&credentials, &dir, addr), mode).await.unwrap();
    let stop_serving = serve(&manager, &credentials, listener);
    manager.wait_until_ready(TIMEOUT).await.unwrap();
    TestManager { manager, credentials, addr, dir, stop_serving }
}

impl TestManager {
    fn control_client(&self) -> ControlClient<Channel> {
        let channel = self.credentials.manager_channel(&self.addr.to_string()).unwrap();
        ControlClient::new(channel)
    }

    async fn manager_token(&self) -> String {
        let get_cluster = async || self.control_client().get_cluster(GetClusterRequest {}).await;
        let cluster = retry(get_cluster).await;
        let root_ca = cluster.into_inner().cluster.unwrap().root_ca.unwrap();
        assert!(root_ca.key_pem.is_empty());
        root_ca.join_tokens.unwrap().manager
    }

    async fn list_nodes(&self) -> Result<Vec<Node>, tonic::Status> {
        let response = self.control_client().list_nodes(ListNodesRequest::default()).await?;
        Ok(response.into_inner().nodes)
    }

    async fn add_secret(&self, name: &str) -> Result<(), tonic::Status> {
        let annotations = Some(Annotations { name: name.into(), ..Annotations::default() });
        let spec = Some(SecretSpec { annotations, data: b"hidden".to_vec(), ..Default::default() });
        let mut request = tonic::Request::new(CreateSecretRequest { spec });
        request.metadata_mut().insert(request_id::HEADER, name.parse().unwrap());
        self.control_client().create_secret(request).await.map(|_| ())
    }

    fn node_id(&self) -> String {
        self.credentials.identity().node_id.clone()
    }

    /// Restarts the manager on a different port.
    async fn restart_on_new_port(&mut self) {
        let (listener, addr) = listen().await;
        let manager_addrs = Vec::new();
        let config = config(&self.credentials, &self.dir, addr);
        self.manager = Manager::start(config, Mode::Restart { manager_addrs }).await.unwrap();
        self.addr = addr;
        self.stop_serving = serve(&self.manager, &self.credentials, listener);
    }

    async fn stop(&self) {
        // Close the listener last, so that the manager is notified of its successor before it
        // exits.
        self.manager.shutdown().await;
        self.stop_serving.cancel();
    }
}

/// Retries `attempt` until it succeeds. Panics after `TIMEOUT`.
async fn retry<T, E: std::fmt::Display>(attempt: impl AsyncFn() -> Result<T, E>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) if Instant::now() > deadline => panic!("{error}"),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

async fn demote(host: &TestManager, node_id: &str) -> Result<(), tonic::Status> {
    let request = GetNodeRequest { node: node_id.to_owned() };
    let node = host.control_client().get_node(request).await?.into_inner().node.unwrap();
    let mut spec = node.spec.unwrap();
    spec.set_desired_role(NodeRole::Worker);
    let version = node.meta.unwrap().version;
    let demotion = UpdateNodeRequest { node_id: node.id, version, spec: Some(spec) };
    host.control_client().update_node(demotion).await.map(|_| ())
}

async fn check_role(host: &TestManager, node_id: &str, role: NodeRole) -> Result<(), String> {
    let nodes = host.list_nodes().await.map_err(|s| s.to_string())?;
    let node = nodes.iter().find(|n| n.id == node_id).ok_or("no such node")?;
    (node.role() == role).then_some(()).ok_or_else(|| format!("role is {:?}", node.role()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_forwards_requests_and_takes_over_leadership() {
    let first = bootstrap().await;
    let token = first.manager_token().await;
    let second = join(&first, &token).await;
    let third = join(&second, &token).await;
    // The follower forwards the write to the leader.
    retry(|| third.add_secret("one")).await;
    let nodes = retry(|| second.list_nodes()).await;
    let leaders = nodes.iter().filter(|n| n.manager_status.as_ref().is_some_and(|s| s.leader));
    assert_eq!((nodes.len(), leaders.count()), (3, 1));
    first.stop().await;
    retry(|| second.add_secret("two")).await;
    let list = async || third.control_client().list_secrets(ListSecretsRequest::default()).await;
    assert_eq!(retry(list).await.into_inner().secrets.len(), 2);
    second.stop().await;
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_a_quorum_serves_no_reads_from_memory() {
    let leader = bootstrap().await;
    let follower = join(&leader, &leader.manager_token().await).await;
    let channel = leader.credentials.manager_channel(&leader.addr.to_string()).unwrap();
    let client = usage_client::UsageClient::new(channel);
    let get_usage = async || client.clone().get_usage(GetUsageRequest::default()).await;
    retry(get_usage).await;

    // The leader's lease outlasts the follower.
    follower.stop().await;
    assert_eq!(get_usage().await.unwrap_err().code(), tonic::Code::Unavailable);
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_manager_connects_no_other_manager_to_containers() {
    let leader = bootstrap().await;
    let follower = join(&leader, &leader.manager_token().await).await;
    let channel = follower.credentials.manager_channel(&leader.addr.to_string()).unwrap();
    let client = engine_proxy_client::EngineProxyClient::new(channel);
    let connect = async || {
        let chunk = EngineChunk { node: "missing".into(), ..EngineChunk::default() };
        let error = client.clone().connect_engine(tokio_stream::once(chunk)).await.err().unwrap();
        // Only an accepted caller learns that the node does not exist.
        if error.code() == tonic::Code::NotFound { Ok(()) } else { Err(error) }
    };
    retry(connect).await;

    follower.stop().await;
    assert_eq!(connect().await.unwrap_err().code(), tonic::Code::PermissionDenied);
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_manager_restores_cluster_state() {
    let mut host = bootstrap().await;
    host.add_secret("one").await.unwrap();
    host.stop().await;
    let (listener, addr) = listen().await;
    let config = config(&host.credentials, &host.dir, addr);
    let mode = Mode::Restart { manager_addrs: vec![addr.to_string()] };
    host.manager = Manager::start(config, mode).await.unwrap();
    host.addr = addr;
    host.stop_serving = serve(&host.manager, &host.credentials, listener);
    host.manager.wait_until_ready(TIMEOUT).await.unwrap();
    retry(|| host.add_secret("two")).await;
    let secrets = host.control_client().list_secrets(ListSecretsRequest::default()).await.unwrap();
    assert_eq!(secrets.into_inner().secrets.len(), 2);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demoted_manager_leaves_raft_and_loses_access() {
    let first = bootstrap().await;
    let token = first.manager_token().await;
    let second = join(&first, &token).await;
    let third = join(&first, &token).await;
    let demoted_id = third.credentials.identity().node_id.clone();
    retry(|| demote(&first, &demoted_id)).await;
    retry(|| check_role(&first, &demoted_id, NodeRole::Worker)).await;
    assert_eq!(first.manager.managers().len(), 2);
    // The certificate still has the manager role, but the store takes precedence.
    let mut control =
        ControlClient::new(third.credentials.manager_channel(&first.addr.to_string()).unwrap());
    let status = control.list_nodes(ListNodesRequest::default()).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::PermissionDenied);
    third.stop().await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_contains_all_manager_addresses() {
    let first = bootstrap().await;
    let second = join(&first, &first.manager_token().await).await;
    let addresses = || {
        let view = first.manager.store().view();
        let addr = |n: &Node| n.manager_status.as_ref().map(|s| s.addr.clone());
        view.all::<Node>().filter_map(addr).collect::<std::collections::BTreeSet<_>>()
    };
    let expected = [first.addr.to_string(), second.addr.to_string()].into();
    let check = async || {
        (addresses() == expected).then_some(()).ok_or_else(|| format!("{:?}", addresses()))
    };
    retry(check).await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_stream_fails_when_leader_stops() {
    let first = bootstrap().await;
    let second = join(&first, &first.manager_token().await).await;
    let third = join(&first, &first.manager_token().await).await;
    let channel = second.credentials.manager_channel(&second.addr.to_string()).unwrap();
    let mut client = swarm_rpc::watch_client::WatchClient::new(channel);
    let selector = WatchSelector { kind: Kind::Secret.into(), ..WatchSelector::default() };
    let request = WatchRequest { selectors: vec![selector], ..WatchRequest::default() };
    let mut changes = client.watch(request).await.unwrap().into_inner();
    assert!(changes.message().await.unwrap().unwrap().events.is_empty());
    retry(|| third.add_secret("one")).await;
    assert_eq!(changes.message().await.unwrap().unwrap().events.len(), 1);
    first.stop().await;
    let status = changes.message().await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
    third.stop().await;
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_leader_crash() {
    // Use a separate runtime. Dropping it, along with the host's Raft threads, simulates a crash.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let first = runtime.spawn(bootstrap()).await.unwrap();
    let second = join(&first, &first.manager_token().await).await;
    let third = join(&first, &first.manager_token().await).await;
    for name in ["one", "two", "three"] {
        retry(|| third.add_secret(name)).await;
    }
    runtime.shutdown_background();
    drop(first);
    retry(|| second.add_secret("four")).await;
    let list = async || third.control_client().list_secrets(ListSecretsRequest::default()).await;
    assert_eq!(retry(list).await.into_inner().secrets.len(), 4);
    third.stop().await;
    second.stop().await;
}
