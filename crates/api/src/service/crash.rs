//! The crashes of a slot. Each task inherits the last ones, because the task history may be too short
//! to show that crashes recur.

use std::time::Duration;

use crate::time::{UnixTime, to_proto};
use crate::{Crash, Task, TaskState, TerminationReason};

/// Number of crashes that a task remembers, which is as many as make a problem.
const MAX_CRASHES: usize = 3;

impl Task {
    /// Returns the last crashes in the task's slot, oldest first, including that of the task itself.
    pub fn crashes(&self) -> Vec<Crash> {
        let mut crashes = self.earlier_crashes.clone();
        crashes.extend(self.own_crash());
        let excess = crashes.len().saturating_sub(MAX_CRASHES);
        crashes.split_off(excess)
    }

    /// An eviction, or the restart of the node, is no crash.
    fn own_crash(&self) -> Option<Crash> {
        let status = self.status.as_ref()?;
        let has_crashed = matches!(self.state(), TaskState::Failed | TaskState::Rejected)
            && status.termination_reason() == TerminationReason::Unspecified;
        let ended_at = status.timestamp.filter(|_| has_crashed)?;

        let run_time = self.running_since.map_or(Duration::ZERO, |started_at| {
            UnixTime::from(ended_at).saturating_duration_since(started_at.into())
        });
        Some(Crash {
            task_id: self.id.clone(),
            ended_at: Some(ended_at),
            run_time: Some(to_proto(run_time)),
        })
    }
}
