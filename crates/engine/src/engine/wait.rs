//! Waits for the end of containers that may be started again.

use tokio::sync::watch;

use super::Engine;
use crate::{EngineError, ExitStatus, Phase};

/// What to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The container does not run. It may never have been started.
    NotRunning,
    /// Its next end from now on.
    NextExit,
    /// It was removed.
    Removed,
}

impl Engine {
    /// Waits from now on, also if the result is awaited later. Gives the last exit status.
    pub fn wait_for(
        &self,
        id: &str,
        condition: Condition,
    ) -> Result<impl Future<Output = ExitStatus> + Send + use<>, EngineError> {
        let entry = self.entry(id)?;
        let (mut phase, mut last_exit) = (entry.phase.subscribe(), entry.last_exit.subscribe());
        let mut removed = entry.removed.subscribe();
        Ok(async move {
            // Without a sender, the container is removed too.
            let removal = async { drop(removed.wait_for(|removed| *removed).await) };
            match condition {
                Condition::NotRunning => {
                    // The phase tells of an end before `last_end` does.
                    if let Ok(phase) = phase.wait_for(|phase| *phase != Phase::Running).await
                        && let Phase::Exited(status) = &*phase
                    {
                        return status.clone();
                    }
                }
                Condition::NextExit => tokio::select! {
                    _ = last_exit.changed() => {}
                    () = removal => {}
                },
                Condition::Removed => removal.await,
            }
            last_status(&entry.last_exit)
        })
    }
}

fn last_status(last_exit: &watch::Sender<Option<ExitStatus>>) -> ExitStatus {
    last_exit.borrow().clone().unwrap_or_default()
}
