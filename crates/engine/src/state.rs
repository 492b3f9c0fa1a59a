//! The state of a container: its stored record, its phase and its exit status.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::cdi::Edits;
use crate::plan::{Plan, PlanMount};
use crate::spec::{ContainerSpec, Healthcheck, Owner, StartOptions};

/// A container's identity, as `create` returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// The id, which has 64 hexadecimal digits.
    pub id: String,
    pub name: String,
}

/// The phase of a container's life.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// The container is set up but not started.
    Created,
    /// Its main process runs.
    Running,
    /// Its main process ended.
    Exited(ExitStatus),
}

impl Phase {
    /// Docker's word for the phase.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Exited(_) => "exited",
        }
    }
}

/// How a container's main process ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitStatus {
    /// The exit code, or 128 plus the number of the signal that killed the process.
    pub code: i32,
    /// The signal that killed it.
    pub signal: Option<i32>,
    /// Whether the kernel killed a process of the container because memory ran out.
    pub oom_killed: bool,
    /// Nanoseconds since 1970.
    pub finished_at: u64,
    /// Why the engine ended the container or could not observe its end, such as after a reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether the node was restarted before the engine learnt of the end. Then its shutdown may have ended the container.
    #[serde(skip)]
    pub node_restarted: bool,
}

/// The result of the health checks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HealthState {
    /// The container has no health check.
    #[default]
    None,
    /// No check has succeeded yet, but the container still has time.
    Starting,
    Healthy,
    Unhealthy,
}

/// What the last health checks of a container have found.
#[derive(Debug, Clone, Default)]
pub struct HealthLog {
    /// Checks that have failed one after the other.
    pub failures: u32,
    /// The newest last.
    pub checks: VecDeque<CheckResult>,
}

/// One health check.
#[derive(Debug, Clone)]
pub struct CheckResult {
    /// Nanoseconds since 1970.
    pub started_at: u64,
    /// Nanoseconds since 1970.
    pub finished_at: u64,
    /// That of its command; -1 if it was ended or could not run.
    pub code: i32,
    /// The beginning of what it wrote, or why it could not run.
    pub output: String,
}

/// A snapshot of one container.
#[derive(Debug, Clone)]
pub struct ContainerState {
    pub id: String,
    pub name: String,
    /// The id of its image.
    pub image_id: String,
    pub phase: Phase,
    /// Whether its processes are suspended.
    pub is_paused: bool,
    /// The main process's id on the host, until the container has ended.
    pub pid: Option<i32>,
    /// Nanoseconds since 1970.
    pub created_at: u64,
    /// Nanoseconds since 1970. Missing before the start.
    pub started_at: Option<u64>,
    pub health: HealthState,
    /// Why the last health check failed, on one line. Empty if it did not.
    pub health_failure: String,
    pub health_log: Arc<HealthLog>,
    pub(crate) record: Arc<Record>,
}

impl ContainerState {
    /// The labels of a container that belongs to a task. What users write on theirs says nothing of tasks.
    pub fn task_labels(&self) -> Option<&BTreeMap<String, String>> {
        (self.owner() == Owner::Task).then(|| self.labels())
    }

    /// Returns whether the container runs a build step. Only those are created without an image.
    pub fn is_build(&self) -> bool {
        self.spec().image.is_empty()
    }

    /// The labels, which a user may have chosen.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        &self.record.spec.labels
    }

    pub fn owner(&self) -> Owner {
        self.record.spec.owner
    }

    /// What the container's owner keeps with it (`Engine::keep`).
    pub fn metadata(&self) -> &serde_json::Value {
        &self.record.metadata
    }

    /// The specification without its `files`.
    pub fn spec(&self) -> &ContainerSpec {
        &self.record.spec
    }

    /// What the container runs, with all defaults filled in.
    pub fn plan(&self) -> &Plan {
        &self.record.plan
    }

    /// The health check of the specification, or else of the image.
    pub fn healthcheck(&self) -> Option<&Healthcheck> {
        self.record.healthcheck.as_ref()
    }

    /// The number of the signal that stops it.
    pub fn stop_signal(&self) -> i32 {
        self.record.stop_signal
    }
}

/// Nanoseconds since 1970.
pub(crate) fn now() -> u64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}

/// The stored record of a container (`record.json`), from which a new daemon takes the container over.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub id: String,
    pub name: String,
    pub created_at: u64,
    pub image_id: String,
    pub spec: ContainerSpec,
    /// Without what its devices bring with them.
    pub plan: Plan,
    /// What the devices of vendors have brought with them at the last start.
    #[serde(default)]
    pub edits: Edits,
    /// Whether the container has secrets or configs. They are lost when its shim ends.
    pub has_files: bool,
    /// The names of volumes that were created for this container alone.
    pub anonymous_volumes: Vec<String>,
    /// The health check of the specification, or else of the image.
    pub healthcheck: Option<Healthcheck>,
    /// The number of the signal that stops the container.
    pub stop_signal: i32,
    /// What the container's owner keeps with it. The engine does not look at it.
    #[serde(default)]
    pub metadata: serde_json::Value,
    /// Whether a container of a user was set up for a run at some time. Before that, it has no shim and has not ended.
    #[serde(default)]
    pub was_set_up: bool,
}

impl Record {
    /// What the shim sets up.
    pub fn edited_plan(&self) -> Plan {
        let mut plan = self.plan.clone();
        self.edits.apply(&mut plan);
        plan
    }

    /// The names of all volumes of the container.
    pub fn volumes(&self) -> impl Iterator<Item = &String> {
        self.plan.mounts.iter().filter_map(PlanMount::volume)
    }

    /// Gives the container what it has for one run.
    pub fn apply_start_options(&mut self, options: StartOptions) {
        let StartOptions {
            network,
            hostname,
            address,
            hosts,
            resolv_conf,
            env,
            pid,
            ipc,
            files: _,
            secret_env: _,
            metadata,
        } = options;
        self.metadata = metadata.unwrap_or_else(|| std::mem::take(&mut self.metadata));
        let (spec, plan) = (&mut self.spec, &mut self.plan);
        if let Some(hostname) = hostname {
            let is_hostname_var =
                |entry: &&mut String| **entry == format!("HOSTNAME={}", plan.hostname);
            if let Some(entry) = plan.env.iter_mut().find(is_hostname_var) {
                *entry = format!("HOSTNAME={hostname}");
            }
            plan.hostname = hostname;
        }
        plan.network.clone_from(&network);
        plan.pid.clone_from(&pid);
        plan.ipc.clone_from(&ipc);
        plan.run_env = env;
        (spec.network, spec.pid, spec.ipc) = (network, pid, ipc);
        (spec.address, spec.hosts, spec.resolv_conf) = (address, hosts, resolv_conf);
    }
}
