//! Job progress. Tasks must complete, and the manager reports when a run has finished.

use swarm_api::{JobStatus, RestartCondition, RestartPolicy, RunState};

use super::{Observation, Progress, ProgressState, Status, group_by_slot, slot_status};

impl ProgressState {
    /// Returns the progress of the most recent run.
    pub(super) fn job_progress(
        &mut self,
        observation: &Observation<'_>,
        job_status: &JobStatus,
    ) -> Progress {
        let slots = group_by_slot(observation.tasks);
        let run = job_status.runs.last().cloned().unwrap_or_default();
        let status = match run.state() {
            // The job never ran and its schedule was removed.
            _ if job_status.runs.is_empty() => Status::Done,
            RunState::Complete => Status::Done,
            RunState::Failed => Status::Failed(format!("job failed: {}", run.message)),
            RunState::Replaced => Status::Failed(format!("job terminated early: {}", run.message)),
            RunState::Active => {
                // Ignore the attempt limit, because the manager reports when the attempts are exhausted.
                let unlimited = RestartPolicy {
                    condition: RestartCondition::OnFailure.into(),
                    ..Default::default()
                };
                self.check_slots(&slots, &unlimited).unwrap_or_default()
            }
        };
        Progress {
            done_and_desired: (observation.counts.completed, observation.counts.total_completions),
            rolling_back: false,
            is_job: true,
            slots: slots.iter().map(|((n, node), tasks)| slot_status(*n, node, tasks)).collect(),
            messages: self.new_failures(observation.tasks),
            status,
        }
    }
}
