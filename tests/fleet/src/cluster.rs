//! The managers and agents of a run, and the measurement of what a phase costs them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_api::NodeRole;
use swarm_client::{Client, call};
use swarm_rpc::ListNodesRequest;

use crate::agent::Agent;
use crate::managers::{self, ManagerProcess};
use crate::workload::Workload;
use crate::{WAIT_TIMEOUT, process};

/// Interval at which conditions on the agents are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Cluster {
    pub workload: Workload,
    pub managers: Vec<ManagerProcess>,
    /// They do not run until they are spawned.
    pub agents: Vec<Arc<Agent>>,
}

/// The counters of the cluster at one time.
pub struct Counters {
    pub time: Instant,
    /// CPU time in seconds, in the order of [`Cluster::managers`].
    cpu_seconds: Vec<f64>,
    /// CPU time of this process, which runs the nodes and clients, in seconds.
    own_cpu_seconds: f64,
    received_bytes: usize,
    sessions: usize,
}

impl Cluster {
    /// Starts the managers and creates the agents.
    pub fn start(dir: &Path, workload: Workload) -> Self {
        let root = managers::create_root(dir);

        // The certificates come first, because nodes that stay away for long are marked down.
        let mut agents = Vec::new();
        for number in 0..workload.agents {
            let node_id = managers::worker_id(number);
            let credentials = managers::issue_credentials(&root, &node_id, NodeRole::Worker);
            agents.push(Arc::new(Agent::new(number, credentials)));
        }
        Self { workload, managers: managers::start(dir, workload.agents), agents }
    }

    pub fn client(&self) -> &Client {
        &self.managers[0].client
    }

    /// Returns the position of the leader in [`Self::managers`].
    pub async fn leader(&self) -> usize {
        let request =
            ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };
        let nodes = call!(self.client(), list_nodes, request).unwrap().nodes;

        let mut statuses = nodes.into_iter().filter_map(|node| node.manager_status);
        let leader = statuses.find(|status| status.leader).unwrap();
        self.managers.iter().position(|manager| manager.addr == leader.addr).unwrap()
    }

    pub fn counters(&self) -> Counters {
        Counters {
            time: Instant::now(),
            cpu_seconds: self.managers.iter().map(|m| process::cpu_seconds(m.pid())).collect(),
            own_cpu_seconds: process::cpu_seconds(std::process::id()),
            received_bytes: self.agents.iter().map(|agent| agent.state().received_bytes).sum(),
            sessions: self.agents.iter().map(|agent| agent.state().sessions).sum(),
        }
    }

    /// Prints the cost of `phase`, which began at `before` and has repeated its work `count` times.
    pub async fn print_cost(&self, phase: &str, before: &Counters, count: usize) {
        let after = self.counters();
        let print = |name: &str, unit: &str, total: f64| {
            self.workload.print_metric(&format!("{phase}: {name}"), unit, total / count as f64);
        };

        let leader = self.leader().await;
        let follower = (leader + 1) % self.managers.len();
        for (name, index) in [("leader", leader), ("follower", follower)] {
            let seconds = after.cpu_seconds[index] - before.cpu_seconds[index];
            print(&format!("CPU time of the {name}"), "ms", seconds * 1000.0);
        }

        let seconds = after.own_cpu_seconds - before.own_cpu_seconds;
        print("CPU time of all nodes and clients", "ms", seconds * 1000.0);

        let bytes = (after.received_bytes - before.received_bytes) as f64;
        print("assignments sent per node", "KiB", bytes / 1024.0 / self.agents.len() as f64);
        print("sessions opened", "count", (after.sessions - before.sessions) as f64);
        self.print_failures(phase);
    }

    /// Prints why sessions have failed since the last call. These lines are not metrics.
    fn print_failures(&self, phase: &str) {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for agent in &self.agents {
            for reason in agent.state().failures.drain(..) {
                *counts.entry(reason).or_default() += 1;
            }
        }
        for (reason, count) in counts {
            eprintln!("{phase}: {count} sessions or attempts failed: {reason}");
        }
    }
}

/// Waits until `check` returns a value. `goal` describes it in the error after a timeout.
pub async fn wait_for<T>(goal: &str, mut check: impl FnMut() -> Option<T>) -> Result<T, String> {
    let started_at = Instant::now();
    while started_at.elapsed() < WAIT_TIMEOUT {
        if let Some(value) = check() {
            return Ok(value);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(format!("timed out waiting until {goal}"))
}
