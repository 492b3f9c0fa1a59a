//! The services to wait for, and their progress.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_api::{CanaryStatus, Service, TaskState, VolumeOperation};

/// A service to wait for.
#[derive(Clone, Debug, PartialEq)]
pub struct WaitTarget {
    pub service_id: String,
    /// Service name, for use in messages.
    pub name: String,
    /// The stack whose deployment has changed the service, for use in messages.
    pub deployed_stack: Option<String>,
    /// Whether the user requested a rollback.
    pub(super) rolling_back: bool,
    /// Whether the monitor period starts with the wait, and not with the start of the tasks.
    pub(super) verify_stability: bool,
    /// Whether the wait judges a deployment, whose tasks must answer and must not be superseded.
    pub(super) is_deployment: bool,
    /// The service's revision that the caller has written. The default is the first one observed.
    pub(super) revision: Option<u64>,
    /// Whether the latest run of a scheduled job is part of the change.
    pub(super) awaits_scheduled_run: bool,
}

impl WaitTarget {
    /// Creates a target that must converge, answer and remain stable.
    pub fn converge(service_id: &str, name: &str) -> Self {
        WaitTarget {
            service_id: service_id.to_owned(),
            name: name.to_owned(),
            deployed_stack: None,
            rolling_back: false,
            verify_stability: true,
            is_deployment: true,
            revision: None,
            awaits_scheduled_run: false,
        }
    }

    /// Like [`Self::converge`], for the service in the response to the caller's change. For a
    /// scheduled job, that change must have started a run.
    pub fn written(service: &Service) -> Self {
        WaitTarget {
            revision: Some(service.revision_number()),
            awaits_scheduled_run: true,
            ..Self::converge(&service.id, service.spec_name())
        }
    }

    /// Creates a target for a service that a deployment leaves unchanged. The time that its tasks
    /// have already run counts toward the monitor period.
    pub fn already_running(service_id: &str, name: &str) -> Self {
        WaitTarget { verify_stability: false, ..Self::converge(service_id, name) }
    }

    /// Creates a target whose tasks only need to run again, as after the move of a volume.
    pub fn restarted(service_id: &str, name: &str) -> Self {
        WaitTarget { is_deployment: false, ..Self::already_running(service_id, name) }
    }

    /// Makes this the target of a user-requested rollback.
    #[must_use]
    pub fn rolling_back(self) -> Self {
        WaitTarget { rolling_back: true, ..self }
    }
}

/// Convergence status of a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Status {
    /// Some tasks are not running yet.
    #[default]
    InProgress,
    /// All tasks are running and are being monitored for stability.
    Stabilizing {
        /// Remaining monitor time.
        remaining: Duration,
        /// Total monitor time.
        total: Duration,
    },
    /// The service has converged.
    Done,
    /// The service will not converge without intervention.
    Failed(String),
}

impl Status {
    /// Returns whether the wait is complete.
    pub fn is_final(&self) -> bool {
        matches!(self, Status::Done | Status::Failed(_))
    }
}

/// A task slot: numbered for a replicated service, per node for a global service.
#[derive(Clone, Debug, PartialEq)]
pub struct Slot {
    /// Slot number or node ID.
    pub label: String,
    /// State of the current task.
    pub state: TaskState,
    /// Reason why the task is not running.
    pub reason: String,
    /// Whether `reason` is the failure of a task, which [`Progress::messages`] reports too.
    pub is_failure: bool,
}

/// Progress of a service at one point in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Progress {
    /// Number of converged tasks and number of desired tasks.
    pub done_and_desired: (u64, u64),
    /// Whether an update or rollback is in progress, so that tasks that are not counted as
    /// converged may be serving with the previous spec.
    pub updating: bool,
    /// Whether the service is being rolled back.
    pub rolling_back: bool,
    /// Whether the service is a job, which requires its tasks to complete.
    pub is_job: bool,
    /// Whether the job only waits for its schedule, so that the wait says nothing about a run.
    pub is_scheduled: bool,
    /// Whether the wait has failed only because another change has replaced the caller's.
    pub is_superseded: bool,
    /// Status of each slot.
    pub slots: Vec<Slot>,
    /// Operations in progress that delay the service's tasks, with the names of their volumes.
    pub volume_operations: Vec<(String, VolumeOperation)>,
    /// Latest comparison of the versions, during a canary release.
    pub canary: Option<CanaryStatus>,
    /// Messages about events since the previous observation.
    pub messages: Vec<String>,
    /// Convergence status.
    pub status: Status,
}

impl Progress {
    /// Formats the distinct reasons of non-running slots as a single-line suffix.
    pub fn reasons_suffix(&self) -> String {
        Self::format_reasons(self.slots.iter())
    }

    /// Like [`Self::reasons_suffix`], without the failures that the messages have reported.
    pub fn waiting_reasons_suffix(&self) -> String {
        Self::format_reasons(self.slots.iter().filter(|slot| !slot.is_failure))
    }

    fn format_reasons<'a>(slots: impl Iterator<Item = &'a Slot>) -> String {
        let reasons: BTreeSet<&str> =
            slots.map(|slot| slot.reason.as_str()).filter(|reason| !reason.is_empty()).collect();

        if reasons.is_empty() {
            String::new()
        } else {
            format!(": {}", reasons.into_iter().collect::<Vec<_>>().join("; "))
        }
    }
}
