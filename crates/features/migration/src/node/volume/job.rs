//! The background task of a copy. It runs a sending and a receiving `swarmd-volume` process, which
//! keep transferring changes, so that the final round is short.
//!
//! Docker's volumes cannot be fenced. The job therefore watches the containers of both engines, and
//! checks them again before it accepts the final round.

use std::sync::Arc;
use std::time::Duration;

use swarm_agent::volumes::min_free_bytes;
use swarm_rpc::CopyVolumeResponse;
use swarm_rpc::copy_volume_response::State;
use swarm_volume::job::{self, Command, ErrorKind, Event, JobError};
use swarm_volume::worker::Worker;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::UnixStream;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::CopySpec;
use super::directories::{Directories, Users};
use super::ledger::{Ledger, Stage};
use crate::node::Host;
use crate::node::error::NodeError;

/// Time without a poll after which a job stops.
pub(super) const ABANDON_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between the checks for containers. It adds to the downtime of a writer.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Size of the buffers between the two processes, in bytes.
const BUFFER_SIZE: usize = 256 << 10;

/// The reason why a job has ended without finishing its copy.
#[derive(Debug, Clone)]
pub(super) enum Failure {
    /// Work was lost. The number of retries is limited.
    Interrupted(String),
    Other(NodeError),
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Self {
        Self::Other(error)
    }
}

/// One attempt to make a copy.
pub(super) struct Job {
    pub host: Arc<Host>,
    pub ledger: Arc<Ledger>,
    pub spec: CopySpec,
    /// Notified by every poll, and closed when another job replaces this one.
    pub finalize: watch::Receiver<bool>,
    pub status: watch::Sender<Result<CopyVolumeResponse, Failure>>,
}

impl Job {
    /// Makes the copy, and publishes the result. No process writes to the destination afterwards.
    pub(super) async fn run(self) {
        match self.copy().await {
            Ok(()) => self.report(|status| {
                status.set_state(State::Finished);
                status.blocking_container.clear();
            }),
            Err(failure) => drop(self.status.send_replace(Err(failure))),
        }
    }

    async fn copy(&self) -> Result<(), Failure> {
        if self.ledger.advance(&self.spec, Stage::Begun).await? == Stage::Finished {
            return Ok(());
        }

        let directories = self.until_stopped(self.prepare()).await?;
        self.transfer(&directories).await?;
        self.until_stopped(self.verify(&directories)).await?;

        self.ledger.advance(&self.spec, Stage::Finished).await?;
        let destination = self.spec.destination.as_str_name();
        tracing::info!(volume = self.spec.name(), destination, "copied volume");
        Ok(())
    }

    /// Runs `work` until the job is replaced or abandoned, or the daemon stops.
    async fn until_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut polls = self.finalize.clone();
        let unwanted =
            async { while let Ok(Ok(())) = timeout(ABANDON_TIMEOUT, polls.changed()).await {} };

        tokio::select! {
            biased;
            () = self.host.cancel.cancelled() => Err(NodeError::stopping().into()),
            () = unwanted => Err(NodeError::transient("the copy was abandoned").into()),
            result = work => result,
        }
    }

    /// Returns the directories once no container uses the destination.
    async fn prepare(&self) -> Result<Directories, Failure> {
        loop {
            let directories = Directories::prepare(&self.host, &self.spec).await?;
            let user = Users::find(&self.host, &self.spec).await?.destination;
            let is_unused = user.is_none();
            self.report_blocker(user);
            if is_unused {
                return Ok(directories);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Runs the processes until the final round is on the disk.
    async fn transfer(&self, directories: &Directories) -> Result<(), Failure> {
        let program = &self.host.volume_program;
        let failure = |error| self.process_failure(error);

        let send = job::Job::Send { source: directories.source.path.clone(), bandwidth_limit: 0 };
        let destination = directories.destination.path.clone();
        let min_free_bytes = min_free_bytes(&destination).await.map_err(failure)?;
        let receive = job::Job::Receive { destination, min_free_bytes };

        let (mut sender, output) = Worker::start_transfer(program, &send).await.map_err(failure)?;
        let (mut receiver, input) =
            Worker::start_transfer(program, &receive).await.map_err(failure)?;
        let _relay = AbortOnDropHandle::new(tokio::spawn(relay(output, input)));

        let source_idle = Notify::new();
        let supervision = async {
            tokio::select! {
                result = self.watch_containers(&source_idle) => result,
                result = self.supervise(&mut sender, &mut receiver, &source_idle) => {
                    result.map_err(failure)
                }
            }
        };
        let result = self.until_stopped(supervision).await;

        receiver.kill().await;
        sender.kill().await;
        result
    }

    /// Reports the progress of the processes, and starts the final round at `source_idle`.
    async fn supervise(
        &self,
        sender: &mut Worker,
        receiver: &mut Worker,
        source_idle: &Notify,
    ) -> Result<(), JobError> {
        let mut is_sending = true;
        loop {
            tokio::select! {
                biased;
                () = source_idle.notified() => sender.send(Command::Finalize).await,
                event = sender.next_event(), if is_sending => match event {
                    Event::Failed(error) if error.kind != ErrorKind::Interrupted => {
                        return Err(error);
                    }
                    // If the sender has lost its connection, the receiver knows the cause.
                    Event::Failed(_) | Event::Finished(_) => is_sending = false,
                    _ => {}
                },
                event = receiver.next_event() => match event {
                    Event::Progress { done_bytes, .. } => self.report_bytes(done_bytes),
                    Event::Converged => self.report(|status| status.set_state(State::Converged)),
                    Event::Finished(_) => return Ok(()),
                    Event::Failed(error) => return Err(error),
                    Event::Captured | Event::Warning(_) => {}
                },
            }
        }
    }

    /// Notifies `source_idle` once the final round is requested and possible. Returns only if the
    /// transfer must end.
    async fn watch_containers(&self, source_idle: &Notify) -> Result<(), Failure> {
        let mut is_final = false;
        loop {
            // Read first, so that the containers are listed after the writers were asked to stop.
            let is_requested = *self.finalize.borrow();
            let users = Users::find(&self.host, &self.spec).await?;
            self.check_unused(users.destination.as_deref())?;
            if is_final {
                self.check_unused(users.source.as_deref())?;
            }

            if is_requested && !is_final {
                is_final = users.source.is_none();
                self.report_blocker(users.source);
                if is_final {
                    source_idle.notify_one();
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Fails if a volume was used or replaced during the final round.
    async fn verify(&self, directories: &Directories) -> Result<(), Failure> {
        let users = Users::find(&self.host, &self.spec).await?;
        self.check_unused(users.destination.or(users.source).as_deref())?;

        if Directories::prepare(&self.host, &self.spec).await? != *directories {
            let name = self.spec.name();
            return Err(Failure::Interrupted(format!(
                "volume {name} was replaced during the copy"
            )));
        }
        Ok(())
    }

    /// Fails if there is a `container` that uses the volume.
    fn check_unused(&self, container: Option<&str>) -> Result<(), Failure> {
        let Some(container) = container else { return Ok(()) };

        let name = self.spec.name();
        Err(Failure::Interrupted(format!(
            "container {container} has started to use volume {name} during the copy"
        )))
    }

    fn process_failure(&self, error: JobError) -> Failure {
        let message = format!("failed to copy volume {}: {error}", self.spec.name());
        match error.kind {
            ErrorKind::Interrupted => Failure::Interrupted(message),
            ErrorKind::InsufficientSpace => {
                NodeError::Permanent(format!("{message}: free disk space on this host")).into()
            }
            _ => NodeError::Permanent(message).into(),
        }
    }

    /// Reports the largest round, because each one counts from zero.
    fn report_bytes(&self, round_bytes: u64) {
        self.report(|status| status.copied_bytes = status.copied_bytes.max(round_bytes));
    }

    fn report_blocker(&self, container: Option<String>) {
        self.report(|status| status.blocking_container = container.unwrap_or_default());
    }

    fn report(&self, change: impl FnOnce(&mut CopyVolumeResponse)) {
        self.status.send_modify(|status| {
            if let Ok(status) = status {
                change(status);
            }
        });
    }
}

/// Connects the two processes. After an error it closes both sockets, and the processes report that.
async fn relay(mut sender: UnixStream, mut receiver: UnixStream) {
    let _ =
        copy_bidirectional_with_sizes(&mut sender, &mut receiver, BUFFER_SIZE, BUFFER_SIZE).await;
}
