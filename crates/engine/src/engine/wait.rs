//! Waits for the exit or removal of containers that may be restarted.

use tokio::sync::watch;

use super::Engine;
use crate::{EngineError, ExitStatus, Phase};

/// Condition to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCondition {
    /// The container is not running, including if it was never started.
    NotRunning,
    /// The container's next exit.
    NextExit,
    /// The container was removed.
    Removed,
}

impl Engine {
    /// Returns a future that resolves to the last exit status once `condition` is met. The wait
    /// starts with this call, even if the future is polled later.
    pub fn wait_for(
        &self,
        id: &str,
        condition: WaitCondition,
    ) -> Result<impl Future<Output = ExitStatus> + Send + use<>, EngineError> {
        let entry = self.find_entry(id)?;
        let mut phase = entry.phase.subscribe();
        let mut last_exit = entry.last_exit.subscribe();
        let mut removed = entry.removed.subscribe();

        Ok(async move {
            // A dropped sender also indicates that the container was removed.
            let removal = async { drop(removed.wait_for(|removed| *removed).await) };
            match condition {
                WaitCondition::NotRunning => {
                    // Take the status from `phase`, because `last_exit` is updated later and may
                    // still be stale.
                    if let Ok(phase) = phase.wait_for(|phase| *phase != Phase::Running).await
                        && let Phase::Exited(status) = &*phase
                    {
                        return status.clone();
                    }
                }
                WaitCondition::NextExit => tokio::select! {
                    _ = last_exit.changed() => {}
                    () = removal => {}
                },
                WaitCondition::Removed => removal.await,
            }
            last_status(&entry.last_exit)
        })
    }
}

fn last_status(last_exit: &watch::Sender<Option<ExitStatus>>) -> ExitStatus {
    last_exit.borrow().clone().unwrap_or_default()
}
