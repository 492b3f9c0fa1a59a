//! What a daemon has of its host, whether its node is in a cluster or not: flags, folders and disks, the container engine,
//! and the routes of the manager.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use swarm_agent::Duties;
use swarm_agent::guests::Guests;
use swarm_agent::session_state::SessionState;
use swarm_api::{DiskRoom, GenericResource, resource};
use swarm_budget::Budgets;
use swarm_ca::ApiTls;
use swarm_engine::{Engine, EngineConfig};
use swarm_overlay_net::NodeNet;
use tokio::sync::{OnceCell, watch};
use tokio_util::sync::CancellationToken;

use crate::args::Args;
use crate::audit::NodeAudit;
use crate::disk;
use crate::engine_service::AnswersCell;
use crate::recover::lock_state_folder;
use crate::registry;
use crate::server::router::ManagerRoutes;
use crate::server::tally::Tally;
use crate::state::StateDir;
use crate::traces::Traces;

/// The shim's name beside the daemon's own binary.
const SHIM: &str = "swarmd-shim";
/// Folders of the run folder, one for each resolver: that of tasks ends with the node's membership.
pub const NAMES_OF_TASKS: &str = "names";
pub const NAMES_OF_USERS: &str = "names-of-users";
/// Folders of the run folder: of containers, of Docker's API for tasks, of names, and of networks.
const PRIVATE: [&str; 5] = ["containers", "docker", NAMES_OF_TASKS, NAMES_OF_USERS, "net"];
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
    pub duties: watch::Sender<Option<Duties>>,
    /// Becomes `Some` with the reason when the daemon must end.
    pub fatal: watch::Sender<Option<String>>,
    /// Containers of this host's users in networks of the cluster.
    pub guests: Guests,
    /// The data plane, once somebody has needed it (see the module `network`).
    pub net: OnceCell<NodeNet>,
    /// What Docker's clients are answered, once it is known.
    pub docker: AnswersCell,
    /// What the node's disks have left.
    pub disk: watch::Receiver<DiskRoom>,
    /// The TLS of ports for clients from other machines; nothing while the node is in no cluster.
    pub api_tls: watch::Sender<Option<ApiTls>>,
    /// Where traces go.
    pub traces: Traces,
    /// The calls that this node was asked.
    pub tally: Tally,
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
        let generic_resources =
            resource::advertised(&args.node_generic_resource).context("--node-generic-resource")?;
        let session = watch::Sender::default();
        let mut registries = args.registry_access();
        registries.known = registry::known(session.subscribe());
        let config = EngineConfig {
            root: args.state_dir.clone(),
            run: args.run_dir.join("containers"),
            shim: args.program(args.shim.as_ref(), SHIM, "--shim")?,
            cgroup_parent: args.cgroup_parent.clone(),
            registries,
        };
        let private = PRIVATE.map(|name| args.run_dir.join(name));
        for dir in std::iter::once(&args.state_dir).chain(&private) {
            make_private(dir).with_context(|| format!("prepare {}", dir.display()))?;
        }
        // Users of the group docker get to the socket in it.
        fs::set_permissions(&args.run_dir, Permissions::from_mode(0o711))
            .with_context(|| format!("open {}", args.run_dir.display()))?;
        let folder = args.state_dir.clone();
        let lock = tokio::task::spawn_blocking(move || lock_state_folder(&folder)).await??;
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
            duties: watch::Sender::default(),
            fatal: watch::Sender::new(None),
            guests: Guests::default(),
            net: OnceCell::new(),
            docker: AnswersCell::default(),
            api_tls: watch::Sender::new(None),
            traces: Traces::open(&args)?,
            tally: Tally::default(),
            budgets,
            cancel,
            _lock: lock,
            args,
        })
    }

    /// Ends the daemon when a part of it fails for good; whoever supervises the daemon starts it anew.
    pub fn end_with(&self, mut failed: watch::Receiver<Option<String>>) {
        let fatal = self.fatal.clone();
        tokio::spawn(async move {
            if let Ok(reason) = failed.wait_for(Option::is_some).await {
                fatal.send_replace(reason.clone());
            }
        });
    }
}

/// Only root may look in: below are programs of other users and the environments of tasks.
fn make_private(dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o700))
}
