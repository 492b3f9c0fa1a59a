//! Finds the problems of this node.
//!
//! A *check* only inspects the node's state. Checks run periodically, and heartbeats carry their
//! results to the leader. A *probe* sends packets, so probes run only for `swarmctl doctor`. The
//! node that serves that command collects the results of the other nodes in the `peers` module.

mod containers;
mod disk;
mod http_proxy;
mod managers;
mod networks;
pub mod path_monitor;
mod paths;
mod peers;
mod plugins;
mod policy;
mod ports;
mod routes;
mod summary;
mod tunnels;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use swarm_api::id::IdBuf;
use swarm_api::time::timestamp;
use swarm_api::{DiskPressure, Node, ProblemReport};
use swarm_ca::Credentials;
use swarm_problem::list::withhold_admin_details;
use swarm_problem::node::outgoing;
use swarm_problem::{Checks, Depth, PROBE_TIMEOUT, Report};
use swarm_rpc::NodeDiagnosis;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

pub use self::peers::PEER_KINDS;
use crate::assignment::Assignments;
use crate::describe::NodeInfo;
use crate::disk_survey::Consumer;
use crate::doctor::path_monitor::PathMonitor;
use crate::http_proxy::HttpProxy;
use crate::networks::Networks;
use crate::session_state::SessionState;
use crate::tasks::status_queue::StatusQueue;

/// Delay before checks that found a problem are repeated. Long enough for a change to reach every
/// node.
const RECHECK_DELAY: Duration = Duration::from_millis(700);

/// Returns the checks and probes of the agent.
pub fn checks() -> Checks<Doctor> {
    let mut checks = Checks::default();
    checks.add(disk::DiskSpace);
    checks.add(http_proxy::ProxyErrors);
    checks.add(managers::ManagerSession);
    checks.add(tunnels::Tunnels);
    checks.add_probe(networks::Connectivity);
    checks.add_probe(plugins::VolumePlugins);
    checks.add_probe(ports::PublishedPorts);
    checks.add_probe(routes::RoutePorts);
    checks
}

/// Runs the checks of the node's other components.
pub type HostChecks = Arc<dyn Fn(Depth) -> BoxFuture<'static, Report> + Send + Sync>;

/// Runs diagnostics on this node and its peers. Clones share the same state.
#[derive(Clone)]
pub struct Doctor {
    pub(crate) node_id: IdBuf<Node>,
    pub(crate) credentials: Credentials,
    pub(crate) networks: Networks,
    pub(crate) http_proxy: HttpProxy,
    pub(crate) path_monitor: PathMonitor,
    pub(crate) node_info: Arc<NodeInfo>,
    pub(crate) assignments: watch::Receiver<Option<Arc<Assignments>>>,
    pub(crate) session: watch::Receiver<SessionState>,
    pub(crate) state_dir: Arc<Path>,
    pub(crate) disk_pressure: watch::Receiver<DiskPressure>,
    pub(crate) largest_consumer: watch::Receiver<Option<Consumer>>,
    pub(crate) status_queue: StatusQueue,
    pub(crate) checks: Checks<Self>,
    pub(crate) host_checks: HostChecks,
}

impl Doctor {
    /// Runs the checks and probes of this node, for at most [`PROBE_TIMEOUT`].
    pub async fn diagnose(&self) -> NodeDiagnosis {
        let deadline = Instant::now() + PROBE_TIMEOUT;
        let mut report = self.run(Depth::ChecksAndProbes).await;

        // Many problems are transient while tasks start and stop, so only those of a second run are
        // reported. Without the time to finish it, those of the first run stand.
        if !report.problems.is_empty() {
            let recheck = async {
                sleep(RECHECK_DELAY).await;
                self.run(Depth::ChecksAndProbes).await
            };
            report = timeout_at(deadline, recheck).await.unwrap_or(report);
        }

        // Clients with the `viewer` role and other nodes can read a diagnosis.
        withhold_admin_details(&mut report.problems);
        NodeDiagnosis {
            node_id: self.node_id.to_string(),
            hostname: self.node_info.hostname(),
            clock: Some(timestamp(SystemTime::now())),
            problems: outgoing(report.problems),
            checks: report.counts,
            repairs: self.networks.sandboxes().repair_counts().into_iter().collect(),
            network_digests: peers::network_digests(&self.current_assignments()),
        }
    }

    /// Runs the checks of this node, without sending packets.
    pub(crate) async fn report(&self) -> ProblemReport {
        ProblemReport { problems: outgoing(self.run(Depth::Checks).await.problems) }
    }

    async fn run(&self, depth: Depth) -> Report {
        let of_agent = self.checks.run(self, SystemTime::now().into(), depth);
        let (mut report, of_host) = tokio::join!(of_agent, (self.host_checks)(depth));
        report.merge(of_host);
        report
    }

    fn current_assignments(&self) -> Arc<Assignments> {
        let latest = self.assignments.borrow().clone().unwrap_or_default();
        crate::networks::down_nodes::without_last_resort(latest)
    }
}
