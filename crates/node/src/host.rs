//! Host resources that are independent of cluster membership: flags, directories, disks, the
//! container engine and the manager's routes.

use std::fs::{self, File, Permissions};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use swarm_agent::LocalState;
use swarm_agent::attachments::Attachments;
use swarm_agent::disk_pressure;
use swarm_agent::session_state::SessionState;
use swarm_api::cluster::version::MinorVersion;
use swarm_api::{DiskPressure, GenericResource};
use swarm_budget::{Budgets, Pool};
use swarm_ca::ApiTls;
use swarm_docker_api::ClusterReferences;
use swarm_engine::{Engine, EngineConfig};
use swarm_log_forwarder::{DefaultDriver, ForwarderConfig, LogForwarder};
use swarm_problem::Checks;
use swarm_spec::resource;
use swarm_stack_source::{CheckoutCache, StackHelper};
use swarm_standalone::Containers;
use swarm_traces::Traces;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::args::Args;
use crate::audit::NodeAudit;
use crate::config::running::RunningConfig;
use crate::engine_service::HandlerCell;
use crate::network::NodeNetwork;
use crate::recover::lock_state_dir;
use crate::registry;
use crate::remote_access::UnboundPorts;
use crate::server::router::ManagerRoutes;
use crate::server::rpc_metrics::RpcMetrics;
use crate::state::StateDir;

/// Name of the shim binary, located next to the daemon binary.
const SHIM_BINARY: &str = "swarmd-shim";
/// The log forwarder's subdirectory of the state directory.
const LOG_FORWARDER_DIR: &str = "log-forwarder";
/// The runtime subdirectory for the checkouts of followed stacks.
const CHECKOUTS_DIR: &str = "checkouts";
/// Private runtime subdirectories for containers, task Docker API sockets, DNS and networks.
const PRIVATE_DIRS: [&str; 6] = [CHECKOUTS_DIR, "containers", "docker", "dns", "net", "proxy"];
/// Error for manager requests while the node is not in a cluster.
pub const NO_CLUSTER: &str = "This node is not a swarm manager. Use \"swarmctl init\" or \
     \"swarmctl join\" to connect this node to swarm and try again.";
/// Error for manager requests while the daemon is stopping.
pub const STOPPING: &str = "swarmd is stopping on this node";

/// Daemon components that outlive cluster memberships.
pub struct Host {
    /// Configuration at startup. `config` has the current values of the reloadable keys.
    pub args: Args,
    pub config: RunningConfig,
    /// Generic resources advertised by the node.
    pub generic_resources: Vec<GenericResource>,
    pub engine: Engine,
    /// Log drivers and the export of container logs.
    pub logs: Arc<LogForwarder>,
    /// Path to the `swarmd-volume` binary.
    pub volume_program: PathBuf,
    /// Reads stacks from Git repositories and the web UI.
    pub stack_helper: StackHelper,
    pub state_dir: StateDir,
    pub manager_routes: ManagerRoutes,
    /// Session with the managers. Empty while the node is not in a cluster.
    pub session: watch::Sender<SessionState>,
    /// Tasks and networks assigned to this node while it is in a cluster.
    pub local_state: watch::Sender<Option<LocalState>>,
    /// The node's address of the other IP version. It can change without a relocation.
    pub secondary_addr: watch::Sender<Option<IpAddr>>,
    /// Notified when the manager has learned another address, so that the node is relocated.
    pub address_learned: Notify,
    /// Set to the reason when a fatal error requires the daemon to exit.
    pub fatal_error: watch::Sender<Option<String>>,
    /// Attachments of standalone containers to cluster networks.
    pub attachments: Attachments,
    /// Data plane and sandboxes, shared by tasks and standalone containers.
    pub network: NodeNetwork,
    /// Standalone containers, set during startup.
    pub containers: OnceLock<Containers>,
    /// Docker API handler, set once the server has started.
    pub docker_handler: HandlerCell,
    /// Disk pressure of the node.
    pub disk_pressure: watch::Receiver<DiskPressure>,
    /// TLS configuration of the remote client ports, or `None` while the node is not in a cluster.
    pub api_tls: watch::Sender<Option<ApiTls>>,
    /// Ports of the remote access setting that this node cannot bind.
    pub unbound_ports: UnboundPorts,
    /// Controller for followed stacks, set once the APIs that it uses are served.
    pub gitops: watch::Sender<Option<Arc<swarm_gitops::Syncer>>>,
    /// Controllers of the local manager. Empty unless one is running.
    pub controllers: watch::Sender<swarm_controller::Statuses>,
    /// Checks of the components above.
    pub checks: Checks<Arc<Host>>,
    /// Trace exporter.
    pub traces: Traces,
    /// Metrics of the calls served by this node.
    pub rpc_metrics: RpcMetrics,
    /// Per-caller resource budgets and the runtimes that serve requests.
    pub budgets: Budgets,
    /// Audit events for RPCs that this node serves locally.
    pub audit: NodeAudit,
    /// Stops the daemon when canceled.
    pub cancel: CancellationToken,
    /// Lock that prevents other daemons from using the state directory.
    _lock: File,
}

impl Host {
    /// Opens the state directory and restores its containers. Fails if another daemon is using the
    /// directory, or if this version cannot use it.
    pub async fn open(
        args: Args,
        config: RunningConfig,
        budgets: Budgets,
        cancel: CancellationToken,
    ) -> Result<Self> {
        let generic_resources = resource::parse_advertised(&args.node_generic_resource)
            .context("invalid --node-generic-resource")?;

        let session = watch::Sender::default();
        let mut registries = args.registry_access();
        registries.trusted = registry::lookup(session.subscribe());
        let engine_config = EngineConfig {
            root: args.state_dir.clone(),
            run_dir: args.run_dir.join("containers"),
            shim_path: args.helper_path(args.shim_path.as_ref(), SHIM_BINARY, "--shim-path")?,
            cgroup_parent: args.cgroup_parent.clone(),
            runtime: args.runtime.to_config(),
            registries,
            plugin_dirs: args.plugin_dir.clone(),
        };

        let volume_program = args.volume_program()?;
        let stack_program = args.stack_program()?;

        let private = PRIVATE_DIRS.map(|name| args.run_dir.join(name));
        for dir in std::iter::once(&args.state_dir).chain(&private) {
            create_private_dir(dir)
                .with_context(|| format!("failed to prepare {}", dir.display()))?;
        }
        // Members of the `docker` group must be able to reach the socket in this directory.
        fs::set_permissions(&args.run_dir, Permissions::from_mode(0o711))
            .with_context(|| format!("failed to set permissions of {}", args.run_dir.display()))?;

        let dir = args.state_dir.clone();
        let lock = tokio::task::spawn_blocking(move || claim_state_dir(&dir)).await??;
        let engine =
            Engine::open(engine_config).await.context("failed to open the container engine")?;

        let state_dir = StateDir::new(&args.state_dir);
        let runtime = budgets.runtime(Pool::Cluster).clone();
        let network = NodeNetwork::open(&args, &state_dir, &engine, runtime).await?;

        // The Raft store may be on a separate disk.
        let disks = vec![args.state_dir.clone(), state_dir.raft_dir()];
        Ok(Self {
            disk_pressure: disk_pressure::monitor(disks, cancel.clone()),
            logs: open_log_forwarder(&args, &engine, cancel.clone()).await?,
            state_dir,
            generic_resources,
            engine,
            volume_program,
            stack_helper: open_stack_helper(&args, stack_program, &cancel).await?,
            gitops: watch::Sender::new(None),
            manager_routes: ManagerRoutes::rejecting(NO_CLUSTER),
            audit: NodeAudit::new(session.subscribe()),
            session,
            local_state: watch::Sender::default(),
            secondary_addr: watch::Sender::new(None),
            address_learned: Notify::new(),
            fatal_error: watch::Sender::new(None),
            attachments: Attachments::default(),
            network,
            docker_handler: HandlerCell::default(),
            containers: OnceLock::new(),
            controllers: watch::Sender::default(),
            checks: crate::problems::host_checks(),
            api_tls: watch::Sender::new(None),
            unbound_ports: UnboundPorts::default(),
            traces: Traces::open(args.otlp.as_deref(), args.node_name())
                .context("invalid --otlp")?,
            rpc_metrics: RpcMetrics::default(),
            budgets,
            cancel,
            _lock: lock,
            args,
            config,
        })
    }

    /// Returns a client that asks the managers, with the node's own credentials, what the cluster's
    /// services refer to.
    pub fn cluster_references(&self) -> ClusterReferences {
        let session = self.session.subscribe();
        let state_dir = self.state_dir.clone();

        ClusterReferences::new(move || {
            let session = session.borrow();
            match &session.connection {
                Some(connection) => Ok(Some(connection.channel.clone())),
                // The membership on disk also covers a node that is locked or still starting.
                None if state_dir.has_membership() && session.removal_reason.is_none() => {
                    Err(Status::unavailable("no manager is reachable from this node"))
                }
                None => Ok(None),
            }
        })
    }

    /// Stops the daemon when a component fails permanently, so that the service manager can restart
    /// it.
    pub fn exit_on_failure(&self, mut failure: watch::Receiver<Option<String>>) {
        let fatal = self.fatal_error.clone();
        tokio::spawn(async move {
            if let Ok(reason) = failure.wait_for(Option::is_some).await {
                fatal.send_replace(reason.clone());
            }
        });
    }
}

/// Locks the state directory, and checks that this version can use it. Blocking.
fn claim_state_dir(dir: &Path) -> Result<File> {
    let lock = lock_state_dir(dir)?;
    crate::state::version::claim(dir, MinorVersion::of_binary())?;
    Ok(lock)
}

/// Creates the helper, and expires its cached checkouts until `cancel` is triggered. The caller must
/// hold the lock of the state directory, because this deletes the checkouts that appear to be in use.
async fn open_stack_helper(
    args: &Args,
    program: PathBuf,
    cancel: &CancellationToken,
) -> Result<StackHelper> {
    let dir = args.run_dir.join(CHECKOUTS_DIR);
    let cache = tokio::task::spawn_blocking(move || CheckoutCache::open(dir)).await?;
    let cache = cache.context("failed to open the checkouts of followed stacks")?;

    tokio::spawn(cancel.clone().run_until_cancelled_owned(cache.clone().run_expiry()));
    Ok(StackHelper::new(program).with_cache(cache))
}

/// Opens the log forwarder. It must be installed in the engine before any container is created or
/// removed.
async fn open_log_forwarder(
    args: &Args,
    engine: &Engine,
    cancel: CancellationToken,
) -> Result<Arc<LogForwarder>> {
    let options = args.log_opt.iter().cloned().collect();
    let default_driver = DefaultDriver::new(&args.log_driver, options)
        .context("invalid --log-driver or --log-opt")?;

    let dir = args.state_dir.join(LOG_FORWARDER_DIR);
    let config = ForwarderConfig { dir, hostname: args.node_name(), default_driver };
    LogForwarder::open(config, engine, cancel).await.context("failed to open the log forwarder")
}

/// Creates a directory that only root can access, because it contains other users' executables and
/// task environments.
fn create_private_dir(dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o700))
}
