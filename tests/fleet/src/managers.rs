//! The managers, each in a child process. They replicate, authorize and forward over mutual TLS on
//! loopback as in the daemon, but have neither its features nor its budgets, and run no agent.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use swarm_access::managers::address_book::AddressBook;
use swarm_access::managers::peers::CONNECTION_WINDOW;
use swarm_api::time::UnixTime;
use swarm_api::{Annotations, Node, NodeAvailability, NodeRole, NodeSpec, NodeStatus};
use swarm_ca::{Caller, Connection, Credentials, Identity, Root, configure_socket, new_csr};
use swarm_client::Client;
use swarm_controller::clock::Clock;
use swarm_manager::{ClusterSeed, Manager, ManagerConfig, Mode};
use swarm_raft_store::StoreError;
use tokio::net::{TcpListener, TcpSocket, UnixListener};
use tokio::sync::mpsc;
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::service::InterceptorLayer;
use tonic::transport::Server;
use tonic::{Request, Status};

use crate::WAIT_TIMEOUT;

/// Number of managers.
pub const COUNT: usize = 3;

const CLUSTER_ID: &str = "fleet";
const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(86_400);
const ROOT_CERTIFICATE_FILE: &str = "root.crt";
const ROOT_KEY_FILE: &str = "root.key";
/// Number of nodes created per transaction.
const NODE_BATCH_SIZE: usize = 500;
/// Length of the queue of connections that have not been accepted yet.
const LISTEN_BACKLOG: u32 = 1024;

/// A manager process, killed and reaped on drop. It also exits if this process is killed.
pub struct ManagerProcess {
    child: Child,
    /// Address of the cluster port.
    pub addr: String,
    /// Client of the manager's Unix socket, with the rights of an admin.
    pub client: Client,
}

impl ManagerProcess {
    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for ManagerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Creates the root CA of the cluster, and saves it in `dir` for the managers.
pub fn create_root(dir: &Path) -> Root {
    let root = Root::generate(CLUSTER_ID, SystemTime::now()).unwrap();
    std::fs::write(dir.join(ROOT_CERTIFICATE_FILE), root.certificate_pem()).unwrap();
    std::fs::write(dir.join(ROOT_KEY_FILE), root.key_pem().unwrap()).unwrap();
    root
}

fn load_root(dir: &Path) -> Root {
    let certificate = std::fs::read_to_string(dir.join(ROOT_CERTIFICATE_FILE)).unwrap();
    let key = std::fs::read_to_string(dir.join(ROOT_KEY_FILE)).unwrap();
    Root::from_pem(&certificate, Some(&key)).unwrap()
}

/// Issues a node's certificate directly, because the managers admit only five joins per second.
pub fn issue_credentials(root: &Root, node_id: &str, role: NodeRole) -> Credentials {
    let (key, csr) = new_csr().unwrap();
    let now = SystemTime::now();
    let certificate =
        root.issue_node_cert(&csr, node_id, role, CLUSTER_ID, CERTIFICATE_VALIDITY, now).unwrap();
    Credentials::new(Identity::new(certificate, key, root.certificate_pem().into()).unwrap())
}

pub fn worker_id(number: usize) -> String {
    format!("node{number:021}")
}

fn manager_id(number: usize) -> String {
    format!("manager{number:018}")
}

fn socket_path(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("m{number}.sock"))
}

/// Starts the managers of a cluster with `agents` workers. Blocks until all are voters.
pub fn start(dir: &Path, agents: usize) -> Vec<ManagerProcess> {
    let mut managers: Vec<ManagerProcess> = Vec::new();
    for number in 0..COUNT {
        let first_addr = managers.first().map_or("", |first| first.addr.as_str());
        let mut child = Command::new(std::env::current_exe().unwrap())
            .arg("manager")
            .arg(dir)
            .args([number.to_string(), agents.to_string(), first_addr.to_owned()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let mut addr = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut addr).unwrap();
        let addr = addr.trim_end().to_owned();
        let client = Client::new(socket_path(dir, number))
            .with_attempt_timeout(WAIT_TIMEOUT)
            .with_retry_timeout(Duration::from_secs(60));

        // The guard comes first, so that a failed assertion reaps the child.
        managers.push(ManagerProcess { child, addr, client });
        assert!(!managers[number].addr.is_empty(), "manager {number} failed to start");
    }
    managers
}

/// Runs a manager until the parent process exits. Prints its address once it is ready. The first
/// manager creates the cluster, and the others join at `first_addr`.
pub async fn run(dir: &Path, number: usize, agents: usize, first_addr: &str) {
    let root = load_root(dir);
    let node_id = manager_id(number);
    let credentials = issue_credentials(&root, &node_id, NodeRole::Manager);

    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(LISTEN_BACKLOG).unwrap();
    let addr = listener.local_addr().unwrap().to_string();

    let state_dir = dir.join(&node_id);
    std::fs::create_dir(&state_dir).unwrap();
    let config = ManagerConfig {
        credentials: credentials.clone(),
        address_book: AddressBook::open(&state_dir.join("addresses")),
        state_dir,
        advertise_addr: addr.clone(),
        data_keys: [7; 32].into(),
        clock: Clock::system(),
        storage: None,
        features: Box::new(|_| Vec::new()),
    };
    let mode = match number {
        0 => Mode::Bootstrap(Box::new(seed(root, node_id))),
        _ => Mode::Join { manager_addrs: vec![first_addr.to_owned()] },
    };

    let manager = Manager::start(config, mode).await.unwrap();
    serve_cluster_port(&manager, credentials, listener);
    serve_socket(&manager, &socket_path(dir, number));
    manager.wait_until_ready(WAIT_TIMEOUT).await.unwrap();
    if number == 0 {
        create_nodes(&manager, agents).await;
    }
    println!("{addr}");

    // The parent never writes to stdin, so this blocks until the pipe closes.
    let closed = tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()));
    closed.await.unwrap().unwrap();
}

fn seed(root: Root, node_id: String) -> ClusterSeed {
    ClusterSeed {
        root,
        cluster_id: CLUSTER_ID.to_owned(),
        hostname: node_id.clone(),
        node_id,
        availability: NodeAvailability::Drain,
        default_addr_pool: Vec::new(),
        // This fits the tasks and nodes of a stack. The shared network is expanded automatically.
        subnet_size: 22,
        data_path_port: 0,
    }
}

fn serve_cluster_port(manager: &Manager, credentials: Credentials, listener: TcpListener) {
    let (sender, connections) = mpsc::channel(16);
    tokio::spawn(async move {
        loop {
            let (tcp, _) = listener.accept().await.unwrap();
            let (sender, credentials) = (sender.clone(), credentials.clone());
            // A node that gives up closes the connection, and tries again.
            tokio::spawn(async move {
                let _ = configure_socket(&tcp);
                if let Ok(connection) = Connection::accept(&credentials, tcp).await {
                    let _ = sender.send(Ok::<_, std::io::Error>(connection)).await;
                }
            });
        }
    });

    // These are the daemon's settings for a connection from another manager.
    let server = Server::builder()
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_max_pending_accept_reset_streams(Some(usize::MAX))
        .add_routes(manager.routes());
    tokio::spawn(server.serve_with_incoming(ReceiverStream::new(connections)));
}

fn serve_socket(manager: &Manager, path: &Path) {
    let connections = UnixListenerStream::new(UnixListener::bind(path).unwrap());
    let mut server = Server::builder().layer(InterceptorLayer::new(add_local_caller));
    tokio::spawn(server.add_routes(manager.routes()).serve_with_incoming(connections));
}

fn add_local_caller(mut request: Request<()>) -> Result<Request<()>, Status> {
    request.extensions_mut().insert(Caller::Local);
    Ok(request)
}

/// Creates the other managers and the workers as if they had joined the cluster.
async fn create_nodes(manager: &Manager, agents: usize) {
    let mut nodes = Vec::new();
    for number in 1..COUNT {
        nodes.push(node(manager_id(number), NodeRole::Manager, NodeAvailability::Drain));
    }
    for number in 0..agents {
        nodes.push(node(worker_id(number), NodeRole::Worker, NodeAvailability::Active));
    }

    let store = manager.store();
    for batch in nodes.chunks(NODE_BATCH_SIZE) {
        let now = UnixTime::from(SystemTime::now());
        let created = store.transact(now, |tx| batch.iter().try_for_each(|n| tx.create(n.clone())));
        let result: Result<(), StoreError> = created.await;
        result.unwrap();
    }
}

fn node(id: String, role: NodeRole, availability: NodeAvailability) -> Node {
    let spec = NodeSpec {
        annotations: Some(Annotations::default()),
        desired_role: role.into(),
        availability: availability.into(),
    };
    let status = Some(NodeStatus::default());
    Node { id, spec: Some(spec), role: role.into(), status, ..Node::default() }
}
