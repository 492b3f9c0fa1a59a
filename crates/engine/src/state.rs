//! The state of a container: its stored record, its phase and its exit status.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swarm_shim::exit::ExitStatus;

use crate::cdi::Edits;
use crate::plan::{Plan, PlanMount};
use crate::plugin::LOCAL_DRIVER;
use crate::spec::{ContainerSpec, Healthcheck, Owner, StartOptions};

/// Container ID and name, as returned by `Engine::create`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// Container ID (64 hex digits).
    pub id: String,
    pub name: String,
    /// Violations of trust policy rules in warn mode.
    pub warnings: Vec<String>,
}

/// Lifecycle phase of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// The container is set up but not started.
    Created,
    /// The main process is running.
    Running,
    /// The main process has exited.
    Exited(ExitStatus),
}

impl Phase {
    /// Returns Docker's name for the phase.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Exited(_) => "exited",
        }
    }
}

/// The result of the health checks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HealthState {
    /// The container has no health check.
    #[default]
    None,
    /// No check has succeeded yet, but the container is not yet considered unhealthy.
    Starting,
    Healthy,
    Unhealthy,
}

/// Results of a container's recent health checks.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct HealthLog {
    /// Number of consecutive failed checks.
    pub failing_streak: u32,
    /// Recent checks, oldest first.
    pub checks: VecDeque<CheckResult>,
}

/// Result of a single health check.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckResult {
    /// Start time in nanoseconds since the Unix epoch.
    pub started_at: u64,
    /// End time in nanoseconds since the Unix epoch.
    pub finished_at: u64,
    /// Exit code of the command, or -1 if it was killed or failed to start.
    pub code: i32,
    /// Truncated output of the command, or the error if it failed to start.
    pub output: String,
    /// Whether the command is missing or is not executable.
    #[serde(default)]
    pub is_not_executable: bool,
}

/// A snapshot of one container.
#[derive(Debug, Clone)]
pub struct ContainerState {
    pub id: String,
    pub name: String,
    /// Image ID.
    pub image_id: String,
    pub phase: Phase,
    /// Whether the container is paused.
    pub is_paused: bool,
    /// Host PID of the main process, or `None` after it exits.
    pub pid: Option<i32>,
    /// Creation time in nanoseconds since the Unix epoch.
    pub created_at: u64,
    /// Start time in nanoseconds since the Unix epoch, or `None` if not started.
    pub started_at: Option<u64>,
    pub health: HealthState,
    /// Why the last health check failed, without its output. Empty if the check passed.
    pub health_failure: String,
    pub health_log: Arc<HealthLog>,
    pub(crate) record: Arc<Record>,
}

impl ContainerState {
    /// Returns the labels if this is a task container. Labels of standalone containers are
    /// user-controlled and must not be used to identify tasks.
    pub fn task_labels(&self) -> Option<&BTreeMap<String, String>> {
        (self.owner() == Owner::Task).then(|| self.labels())
    }

    /// Returns whether the container runs a build step. Only build containers have no image.
    pub fn is_build(&self) -> bool {
        self.spec().image.is_empty()
    }

    /// Returns the labels, which may be user-controlled.
    pub fn labels(&self) -> &BTreeMap<String, String> {
        &self.record.spec.labels
    }

    pub fn owner(&self) -> Owner {
        self.record.spec.owner
    }

    /// Returns the metadata that the owner stored with the container.
    pub fn metadata(&self) -> &serde_json::Value {
        &self.record.metadata
    }

    /// Returns the specification, without `files`.
    pub fn spec(&self) -> &ContainerSpec {
        &self.record.spec
    }

    /// Returns the plan, with all defaults applied.
    pub fn plan(&self) -> &Plan {
        &self.record.plan
    }

    /// Returns the health check from the specification, falling back to the image's.
    pub fn healthcheck(&self) -> Option<&Healthcheck> {
        self.record.healthcheck.as_ref()
    }

    /// Returns the health state that Docker reports, which is unhealthy once a container with a
    /// health check has exited.
    pub fn reported_health(&self) -> HealthState {
        let has_exited = matches!(self.phase, Phase::Exited(_));
        if has_exited && self.healthcheck().is_some() {
            HealthState::Unhealthy
        } else {
            self.health
        }
    }

    /// Returns the driver of one of the container's volumes.
    pub fn volume_driver(&self, volume: &str) -> &str {
        self.record.plugin_volumes.get(volume).map_or(LOCAL_DRIVER, String::as_str)
    }

    /// Returns the stop signal number.
    pub fn stop_signal(&self) -> i32 {
        self.record.stop_signal
    }
}

/// Persistent container record (`record.json`), used to restore the container after a daemon
/// restart.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub id: String,
    pub name: String,
    pub created_at: u64,
    pub image_id: String,
    pub spec: ContainerSpec,
    /// The plan before CDI edits are applied.
    pub plan: Plan,
    /// CDI edits from the last start.
    pub edits: Edits,
    /// Whether the container has secrets or configs, which are lost when the shim exits.
    pub has_files: bool,
    /// Names of the container's anonymous volumes.
    pub anonymous_volumes: Vec<String>,
    /// Drivers of the volumes that plugins provide, keyed by volume name.
    #[serde(default)]
    pub plugin_volumes: BTreeMap<String, String>,
    /// Health check from the specification, falling back to the image's.
    pub healthcheck: Option<Healthcheck>,
    /// Stop signal number.
    pub stop_signal: i32,
    /// Opaque metadata stored by the container's owner.
    pub metadata: serde_json::Value,
    /// Whether a standalone container has ever been set up. Until then, it has no shim and no exit
    /// status.
    pub was_set_up: bool,
}

impl Record {
    /// Returns the plan with the CDI edits applied, as passed to the shim.
    pub fn plan_with_cdi_edits(&self) -> Plan {
        let mut plan = self.plan.clone();
        self.edits.apply(&mut plan);
        plan
    }

    /// Returns the names of the container's volumes.
    pub fn volumes(&self) -> impl Iterator<Item = &String> {
        self.plan.mounts.iter().filter_map(PlanMount::volume)
    }

    /// Applies the options for the next run.
    pub fn apply_start_options(&mut self, options: StartOptions) {
        if let Some(metadata) = options.metadata {
            self.metadata = metadata;
        }
        let Self { spec, plan, .. } = self;

        if let Some(hostname) = options.hostname {
            let old_variable = format!("HOSTNAME={}", plan.hostname);
            if let Some(entry) = plan.env.iter_mut().find(|entry| **entry == old_variable) {
                *entry = format!("HOSTNAME={hostname}");
            }
            plan.hostname = hostname;
        }
        if options.users.is_some() {
            plan.id_map.clone_from(&options.users);
            spec.users = options.users;
        }

        plan.network.clone_from(&options.network);
        plan.pid.clone_from(&options.pid);
        plan.ipc.clone_from(&options.ipc);
        plan.run_env = options.env;

        spec.network = options.network;
        spec.pid = options.pid;
        spec.ipc = options.ipc;
        spec.address = options.address;
        spec.hosts = options.hosts;
        spec.resolv_conf = options.resolv_conf;
    }
}
