//! Measures the memory overhead of the Docker API in an idle daemon. Prints a tab-separated line
//! (name, unit, value) for `cargo xtask bench api`. Requires root to open the engine.
#![allow(clippy::expect_used, reason = "benchmarks abort on failure")]

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use swarm_api::NodeDescription;
use swarm_client::Client;
use swarm_docker_api::{Access, Api, ApiServer, NodeAssignments, SystemInfo, UnixSocketListener};
use swarm_engine::{Engine, EngineConfig};
use swarm_image::RegistryAccess;
use swarm_plugin::Plugins;
use swarm_sandbox::{DnsProcessConfig, Sandboxes, SandboxesConfig};
use swarm_standalone::cluster::NoCluster;
use swarm_standalone::{Containers, ContainersConfig};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

/// Number of API sockets on a host: one for the host and two for tasks.
const SOCKET_COUNT: usize = 3;
const KIB_PER_MB: f64 = 1000.0 * 1000.0 / 1024.0;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let engine = open_engine(dir.path()).await;
    let before = pss_kib();
    let cancel = CancellationToken::new();
    let no_cluster = tower::service_fn(|_: Request<Body>| async {
        Ok::<_, Infallible>(
            Status::failed_precondition("node is not part of a cluster").into_http(),
        )
    });
    let containers = open_containers(dir.path(), &engine, &cancel).await;
    let system_info = system_info(dir.path());
    let client = Client::in_process(no_cluster);
    let plugins = Plugins::open(engine.clone(), dir.path(), dir.path(), cancel.clone()).await;
    let plugins = plugins.expect("failed to open plugins");
    let git = swarm_git::GitClient::new(swarm_git::PROGRAM.into());
    let api =
        Api::new(client.clone(), engine, containers, plugins, git, system_info, cancel.clone());
    let server = ApiServer::new(api, Arc::new(move |_| client.clone()));
    let paths = (0..SOCKET_COUNT).map(|number| dir.path().join(number.to_string()));
    for path in paths {
        let listener = UnixListener::bind(&path).expect("failed to bind socket");
        let socket = UnixSocketListener { listener, access: Access::Full };
        tokio::spawn(server.clone().serve(socket, cancel.clone()));
        // Connect once to ensure that the server has started.
        drop(UnixStream::connect(&path).await.expect("failed to connect to API socket"));
        tokio::task::yield_now().await;
    }
    let added = pss_kib().saturating_sub(before);
    println!("Docker API memory in an idle daemon\tMB\t{:.2}", f64::from(added) / KIB_PER_MB);
}

async fn open_containers(dir: &Path, engine: &Engine, cancel: &CancellationToken) -> Containers {
    let config = SandboxesConfig {
        open_net: Box::new(|| {
            Box::pin(async { Err("networking is not available in this benchmark".into()) })
        }),
        dns: DnsProcessConfig { command: Vec::new(), dir: dir.to_owned() },
        was_net_opened: false,
        network_defaults: Default::default(),
        networks_dir: dir.join("networks"),
        resolv_conf: dir.join("resolv.conf"),
        dns_defaults: Default::default(),
    };
    Containers::new(ContainersConfig {
        engine: engine.clone(),
        sandboxes: Sandboxes::open(config).await.expect("failed to open sandboxes"),
        cluster: Box::new(NoCluster),
        cancel: cancel.clone(),
    })
}

async fn open_engine(dir: &Path) -> Engine {
    let config = EngineConfig {
        root: dir.join("engine"),
        run_dir: dir.join("run"),
        shim_path: "/no-container-is-started".into(),
        runtime: Default::default(),
        cgroup_parent: "swarmd-measure".into(),
        registries: RegistryAccess::default(),
        plugin_dirs: Vec::new(),
    };
    Engine::open(config).await.expect("failed to open engine")
}

fn system_info(dir: &Path) -> SystemInfo {
    SystemInfo {
        log_driver: "json-file".into(),
        id: "measure".into(),
        version: "0".into(),
        is_experimental: false,
        kernel: "0".into(),
        distribution: ["", ""].map(String::from),
        state_dir: dir.into(),
        docker_socket: dir.join("docker.sock"),
        read_only_sockets: Vec::new(),
        filesystem: "extfs".into(),
        describe_node: Box::new(NodeDescription::default),
        assignments: Box::new(NodeAssignments::default),
        references: swarm_docker_api::ClusterReferences::new(|| Ok(None)),
        collect_support: Box::new(|_| Box::pin(async { Ok(Default::default()) })),
        record_audit: Box::new(drop),
    }
}

/// Returns the proportional set size of this process in KiB.
fn pss_kib() -> u32 {
    let text =
        std::fs::read_to_string("/proc/self/smaps_rollup").expect("failed to read smaps_rollup");
    let line = text.lines().find_map(|line| line.strip_prefix("Pss:")).expect("missing Pss field");
    line.trim().trim_end_matches(" kB").parse().expect("invalid Pss value")
}
