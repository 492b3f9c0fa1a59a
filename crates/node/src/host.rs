//! What a daemon has of its host, whether its node is in a cluster or not: flags, folders and disks, the container engine,
//! and the routes of the manager.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use swarm_agent::LocalState;
use swarm_agent::attachments::Attachments;
use swarm_agent::session_state::SessionState;
use swarm_api::{DiskPressure, GenericResource, resource};
use swarm_budget::Budgets;
use swarm_ca::ApiTls;
use swarm_engine::{Engine, EngineConfig};
use swarm_overlay_net::NodeNet;
use tokio::sync::{OnceCell, watch};
use tokio_util::sync::CancellationToken;

use crate::args::Args;
use crate::audit::NodeAudit;
use crate::disk;
use crate::engine_service::HandlerCell;
use crate::recover::lock_state_dir;
use crate::registry;
use crate::server::router::ManagerRoutes;
use crate::server::rpc_metrics::RpcMetrics;
use crate::state::StateDir;
use crate::traces::Traces;

/// The shim's name beside the daemon's own binary.
const SHIM_BINARY: &str = "swarmd-shim";
/// Folders of the run folder, one for each resolver: that of tasks ends with the node's membership.
pub const TASK_DNS_DIR: &str = "names";
pub const STANDALONE_DNS_DIR: &str = "names-of-users";
/// Folders of the run folder: of containers, of Docker's API for tasks, of names, and of networks.
const PRIVATE_DIRS: [&str; 5] = ["containers", "docker", TASK_DNS_DIR, STANDALONE_DNS_DIR, "net"];
/// Error of calls for a manager while the node is in no cluster.
pub const NO_CLUSTER: &str = "This node is not a swarm manager. Use \"swarmctl init\" or \
     \"swarmctl join\" to connect this node to swarm and try again.";
/// Error of calls for a manager while the daemon stops.
pub const STOPPING: &str = "swarmd is stopping on this node";

/// The parts of a daemon that outlive memberships.
pub struct Host {
    pub args: Args,
    /// Resources that the node offers by count.
    pub generic_resources: Vec<GenericResource>,
    pub engine: Engine,
    pub state: StateDir,
    pub manager_routes: ManagerRoutes,
    /// What the managers tell this node; nothing while it is in no cluster.
    pub session: watch::Sender<SessionState>,
    /// What this node has to do while it is in a cluster.
    pub local_state: watch::Sender<Option<LocalState>>,
    /// Becomes `Some` with the reason when the daemon must end.
    pub fatal: watch::Sender<Option<String>>,
    /// Containers of this host's users in networks of the cluster.
    pub attachments: Attachments,
    /// The data plane, once somebody has needed it (see the module `network`).
    pub net: OnceCell<NodeNet>,
    /// What Docker's clients are answered, once it is known.
    pub docker: HandlerCell,
    /// What the node's disks have left.
    pub disk: watch::Receiver<DiskPressure>,
    /// The TLS of ports for clients from other machines; nothing while the node is in no cluster.
    pub api_tls: watch::Sender<Option<ApiTls>>,
    /// Where traces go.
    pub traces: Traces,
    /// The calls that this node was asked.
    pub rpc_metrics: RpcMetrics,
    /// The budgets of all callers, and the threads that serve them.
    pub budgets: Budgets,
    /// Audit events of the calls that this node serves itself.
    pub audit: NodeAudit,
    /// Ends the daemon.
    pub cancel: CancellationToken,
    /// Keeps other daemons from the state folder as long as it is open.
    _lock: File,
}

impl Host {
    /// Takes over the state folder and the containers in it. Fails if another daemon uses the folder.
    pub async fn open(args: Args, budgets: Budgets, cancel: CancellationToken) -> Result<Self> {
        let generic_resources = resource::parse_advertised(&args.node_generic_resource)
            .context("--node-generic-resource")?;
        let session = watch::Sender::default();
        let mut registries = args.registry_access();
        registries.trusted = registry::lookup(session.subscribe());
        let config = EngineConfig {
            root: args.state_dir.clone(),
            run_dir: args.run_dir.join("containers"),
            shim: args.helper_path(args.shim_path.as_ref(), SHIM_BINARY, "--shim-path")?,
            cgroup_parent: args.cgroup_parent.clone(),
            registries,
        };
        let private = PRIVATE_DIRS.map(|name| args.run_dir.join(name));
        for dir in std::iter::once(&args.state_dir).chain(&private) {
            create_private_dir(dir).with_context(|| format!("prepare {}", dir.display()))?;
        }
        // Users of the group docker get to the socket in it.
        fs::set_permissions(&args.run_dir, Permissions::from_mode(0o711))
            .with_context(|| format!("open {}", args.run_dir.display()))?;
        let dir = args.state_dir.clone();
        let lock = tokio::task::spawn_blocking(move || lock_state_dir(&dir)).await??;
        let engine = Engine::open(config).await.context("open the container engine")?;
        let state = StateDir::new(&args.state_dir);
        // The replicated store may be on a disk of its own.
        let disks = vec![args.state_dir.clone(), state.raft()];
        Ok(Self {
            disk: disk::watch(disks, cancel.clone()),
            state,
            generic_resources,
            engine,
            manager_routes: ManagerRoutes::absent(NO_CLUSTER),
            audit: NodeAudit::new(session.subscribe()),
            session,
            local_state: watch::Sender::default(),
            fatal: watch::Sender::new(None),
            attachments: Attachments::default(),
            net: OnceCell::new(),
            docker: HandlerCell::default(),
            api_tls: watch::Sender::new(None),
            traces: Traces::open(&args)?,
            rpc_metrics: RpcMetrics::default(),
            budgets,
            cancel,
            _lock: lock,
            args,
        })
    }

    /// Ends the daemon when a part of it fails for good; whoever supervises the daemon starts it anew.
    pub fn exit_on_failure(&self, mut failed: watch::Receiver<Option<String>>) {
        let fatal = self.fatal.clone();
        tokio::spawn(async move {
            if let Ok(reason) = failed.wait_for(Option::is_some).await {
                fatal.send_replace(reason.clone());
            }
        });
    }
}

/// Only root may look in: below are programs of other users and the environments of tasks.
fn create_private_dir(dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o700))
}
