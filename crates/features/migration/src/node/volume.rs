//! Copies of volumes between the two engines of a host. The leader polls each copy, which a
//! background *job* makes. A volume has at most one job at a time.
//!
//! - `ledger` remembers the moves on the disk, so that a delayed request cannot overwrite data.
//! - `directories` finds or creates both volumes, and `rules` decides whether ours may be used.
//! - `job` supervises the two `swarmd-volume` processes, and watches the containers of both engines.

mod directories;
mod job;
mod ledger;
mod rules;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::{MigratedVolume, MigrationSide};
use swarm_rpc::copy_volume_response::State;
use swarm_rpc::{CopyVolumeRequest, CopyVolumeResponse};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub(crate) use self::directories::check_copyable;
use self::job::{ABANDON_TIMEOUT, Failure, Job};
use self::ledger::Ledger;
use super::Host;
use super::error::NodeError;

/// Maximum number of times that a copy is restarted because its processes were interrupted.
const MAX_RESTARTS: u32 = 5;
/// Maximum length of a migration's or a move's ID.
const MAX_ID_LEN: usize = 128;

/// The copy of one volume in one move.
#[derive(Debug, Clone, PartialEq)]
struct CopySpec {
    migration_id: String,
    /// Later moves of a migration have greater IDs.
    move_id: String,
    volume: MigratedVolume,
    destination: MigrationSide,
}

impl CopySpec {
    fn from_request(request: CopyVolumeRequest) -> Result<Self, NodeError> {
        let destination = MigrationSide::try_from(request.destination).ok();
        let CopyVolumeRequest { migration_id, move_id, volume, .. } = request;
        let is_valid = |id: &String| (1..=MAX_ID_LEN).contains(&id.len());

        match (volume, destination) {
            (Some(volume), Some(destination)) if is_valid(&migration_id) && is_valid(&move_id) => {
                Ok(Self { migration_id, move_id, volume, destination })
            }
            _ => Err(NodeError::permanent("the request to copy a volume is incomplete")),
        }
    }

    fn name(&self) -> &str {
        &self.volume.name
    }

    fn is_same_copy(&self, other: &Self) -> bool {
        self.migration_id == other.migration_id
            && self.move_id == other.move_id
            && self.destination == other.destination
    }

    fn superseded_error(&self) -> NodeError {
        NodeError::Permanent(format!("a later move has begun to copy volume {}", self.name()))
    }
}

/// The latest job of a volume. Dropping it stops the job.
struct JobHandle {
    spec: CopySpec,
    /// Whether to make the copy exact. Every poll notifies the job.
    finalize: watch::Sender<bool>,
    status: watch::Receiver<Result<CopyVolumeResponse, Failure>>,
    task: JoinHandle<()>,
    polled_at: Instant,
    restarts: u32,
    /// Whether a poll has returned the job's failure, so that the next one starts another job.
    is_reported: bool,
}

impl JobHandle {
    fn status(&self) -> Result<CopyVolumeResponse, Failure> {
        // Checked first, because the job sends its result just before it ends.
        let has_ended = self.status.has_changed().is_err();
        match self.status.borrow().clone() {
            Ok(status) if has_ended && status.state() != State::Finished => {
                Err(Failure::Interrupted("the copy has ended unexpectedly".to_owned()))
            }
            status => status,
        }
    }
}

/// The copies of a node.
pub(super) struct VolumeCopies {
    host: Arc<Host>,
    ledger: Arc<Ledger>,
    /// Keyed by the volume's name.
    jobs: Mutex<HashMap<String, JobHandle>>,
}

impl VolumeCopies {
    pub(super) fn new(host: Arc<Host>) -> Self {
        let ledger = Arc::new(Ledger::new(&host.state_dir));
        Self { host, ledger, jobs: Mutex::default() }
    }

    /// Starts or advances a copy, and returns its state.
    pub(super) fn poll(&self, request: CopyVolumeRequest) -> Result<CopyVolumeResponse, NodeError> {
        let finalize = request.finalize;
        let spec = CopySpec::from_request(request)?;

        let mut jobs = self.jobs.lock();
        jobs.retain(|_, job| !job.task.is_finished() || job.polled_at.elapsed() < ABANDON_TIMEOUT);
        if let Some(latest) = jobs.get(spec.name())
            && latest.spec.migration_id == spec.migration_id
            && latest.spec.move_id > spec.move_id
        {
            return Err(spec.superseded_error());
        }

        let name = spec.name().to_owned();
        let mut job = match jobs.remove(&name) {
            Some(job) if job.spec.is_same_copy(&spec) && !job.is_reported => job,
            previous => self.start(spec, previous),
        };

        // A delayed request from before the writers stopped must not withdraw the finalization.
        job.finalize.send_modify(|is_requested| *is_requested |= finalize);
        job.polled_at = Instant::now();

        let result = job.status().map_err(|failure| {
            job.is_reported = true;
            failure_to_report(failure, &mut job.restarts)
        });
        jobs.insert(name, job);
        result
    }

    /// Stops the previous job of the volume, and starts one that waits for its processes to exit.
    fn start(&self, spec: CopySpec, previous: Option<JobHandle>) -> JobHandle {
        let repeated = previous.as_ref().filter(|previous| previous.spec.is_same_copy(&spec));
        let restarts = repeated.map_or(0, |previous| previous.restarts);
        let previous_task = previous.map(|previous| previous.task);

        let (finalize, finalize_receiver) = watch::channel(false);
        let (status_sender, status) = watch::channel(Ok(CopyVolumeResponse::default()));
        let job = Job {
            host: self.host.clone(),
            ledger: self.ledger.clone(),
            spec: spec.clone(),
            finalize: finalize_receiver,
            status: status_sender,
        };

        let task = self.host.spawn_transfer(async move {
            if let Some(previous_task) = previous_task {
                // Its failure concerns only the earlier copy.
                let _ = previous_task.await;
            }
            job.run().await;
        });
        let polled_at = Instant::now();
        JobHandle { spec, finalize, status, task, polled_at, restarts, is_reported: false }
    }
}

/// Returns the error for the leader, and counts an interruption in `restarts`.
fn failure_to_report(failure: Failure, restarts: &mut u32) -> NodeError {
    match failure {
        Failure::Other(error) => error,
        Failure::Interrupted(message) if *restarts < MAX_RESTARTS => {
            *restarts += 1;
            NodeError::Transient(message)
        }
        Failure::Interrupted(message) => {
            NodeError::Permanent(format!("{message} (after {MAX_RESTARTS} retries)"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_interruptions_exhaust_the_restarts() {
        let mut restarts = 0;
        let unreachable = NodeError::transient("Docker is restarting");

        for _ in 0..MAX_RESTARTS {
            let error = failure_to_report(Failure::Other(unreachable.clone()), &mut restarts);
            assert_eq!(error, unreachable);

            let error = failure_to_report(Failure::Interrupted("killed".into()), &mut restarts);
            assert_eq!(error, NodeError::transient("killed"));
        }

        let error = failure_to_report(Failure::Interrupted("killed".into()), &mut restarts);
        assert!(matches!(error, NodeError::Permanent(_)));
    }
}
