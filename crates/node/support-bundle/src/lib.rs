//! Collects this node's part of a support bundle. It uses only local state, so it does not require
//! a quorum.
//!
//! - `state`, `spec`: cluster objects and containers, reduced to an allow-list of fields.
//! - `logs`, `system`: logs and kernel settings, read with the limits of `source`.
//! - `scrub`, `secrets`: removal of secrets from free text. `files`: the size-limited result.
#![forbid(unsafe_code)]

mod files;
mod logs;
mod scrub;
mod secrets;
mod source;
mod spec;
mod state;
mod system;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use swarm_agent::LocalState;
use swarm_agent::assignment::Assignments;
use swarm_api::Node;
use swarm_docker_types::support::{Member, Report};
use swarm_engine::Engine;
use swarm_raft_store::View;
use swarm_sandbox::Sandboxes;

use self::files::Files;
use self::scrub::Scrubber;
use self::secrets::SecretValues;
use self::source::Output;

/// The output of the host's diagnostic commands.
pub struct CommandOutputs {
    logs: Vec<Output>,
    system: Vec<Output>,
}

impl CommandOutputs {
    /// Runs the commands. Those that fail are listed in the report as omitted.
    pub async fn collect(state_dir: &Path, run_dir: &Path) -> Self {
        let (logs, system) =
            tokio::join!(logs::from_commands(), system::from_commands(state_dir, run_dir));
        Self { logs, system }
    }
}

/// The state that a report is collected from. Any of it may contain secrets. All methods block.
pub struct Sources {
    pub engine: Engine,
    pub sandboxes: Sandboxes,
    /// The daemon's settings, by key of the configuration file.
    pub settings: BTreeMap<String, Vec<String>>,
    /// The names and values of the daemon's default log options.
    pub log_options: Vec<(String, String)>,
    /// The daemon's most recent log lines.
    pub recent_log: String,
    /// The agent's tasks and networks. `None` outside a cluster.
    pub local_state: Option<LocalState>,
    /// `None` until a manager has sent assignments.
    pub assignments: Option<Arc<Assignments>>,
    /// A description of the HTTP proxy. `None` outside a cluster.
    pub http_proxy: Option<String>,
    /// The cluster state. `None` unless this node is a manager.
    pub view: Option<View>,
    /// A description of the Raft group. `None` unless this node is a manager.
    pub raft_status: Option<String>,
}

impl Sources {
    /// Returns the cluster's objects, or an empty report on a worker.
    pub fn cluster_report(&self) -> io::Result<Report> {
        let Some(view) = &self.view else { return Ok(Report::default()) };

        let mut files = Files::default();
        state::add_cluster(&mut files, view, &self.scrubber()?);

        let nodes = view
            .all::<Node>()
            .map(|node| Member { id: node.id.clone(), hostname: node.hostname().to_owned() })
            .collect();
        Ok(Report { files: files.finish(), nodes })
    }

    /// Returns the logs and the state of this node. `metrics` is OpenMetrics text.
    pub fn node_report(
        &self,
        commands: CommandOutputs,
        metrics: io::Result<String>,
    ) -> io::Result<Report> {
        let scrubber = self.scrubber()?;
        let mut files = Files::default();

        for (name, text) in logs::from_files(self).into_iter().chain(commands.logs) {
            files.add(name, text.map(|text| scrubber.scrub(&text)));
        }

        // These contain no input from containers. Matching values would only hide addresses that
        // are also in a variable.
        let system = system::from_files().into_iter().chain(commands.system);
        for (name, text) in system.chain([("metrics.txt", metrics)]) {
            files.add(name, text.map(|text| scrubber.scrub_patterns(&text)));
        }

        state::add_node(&mut files, self, &scrubber);
        if let Some(description) = &self.http_proxy {
            files.add("http-proxy.txt", Ok(scrubber.scrub(description)));
        }
        if let Some(status) = &self.raft_status {
            files.add("raft.txt", Ok(status.clone()));
        }
        Ok(Report { files: files.finish(), nodes: Vec::new() })
    }

    /// Returns a scrubber for all secret values that this node has.
    fn scrubber(&self) -> io::Result<Scrubber> {
        let mut values = SecretValues::default();
        values.add_host(self);
        if let Some(assignments) = &self.assignments {
            values.add_assignments(assignments);
        }
        if let Some(view) = &self.view {
            values.add_cluster(view);
        }
        Scrubber::new(values.into_sorted())
    }
}
