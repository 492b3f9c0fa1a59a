//! Determines when one stack is synced: on request, when its credentials change, and after a delay.

use std::sync::Arc;
use std::time::Duration;

use swarm_api::SyncState;
use swarm_raft_store::{Store, View};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::sync::Syncer;
use crate::target::Target;
use crate::{plan, schedule};

/// The sync loop of one stack.
pub struct Worker {
    pub syncer: Arc<Syncer>,
    pub store: Store,
    pub stack_id: String,
}

impl Worker {
    /// Runs until the stack is no longer followed. `changes` signals that a stack or secret has changed.
    pub async fn run(self, mut changes: watch::Receiver<()>) {
        let Some(mut target) = self.read() else { return };
        let (mut delay, mut failures) = (first_delay(&target), 0u32);
        loop {
            let new_input = self.wait_until(&mut changes, |view| target.has_new_input(view));
            let _ = timeout(delay, new_input).await;
            let Some(current) = self.read() else { return };
            target = current;
            let result = tokio::select! {
                result = self.syncer.sync(&target) => result,
                () = self.wait_until(&mut changes, |view| target.is_superseded(view)) => Ok(()),
            };
            if let (Err(error), 0) = (&result, failures) {
                tracing::warn!(stack = target.name, error, "failed to sync stack; retrying");
            }
            failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
            delay = schedule::next_delay(target.spec.poll_interval(), failures, rand::random());
        }
    }

    fn read(&self) -> Option<Target> {
        Target::read(&self.store.view(), &self.stack_id)
    }

    async fn wait_until(&self, changes: &mut watch::Receiver<()>, is_met: impl Fn(&View) -> bool) {
        // The channel closes only when the controller is dropped, which also aborts this task.
        let _ = changes.wait_for(|()| is_met(&self.store.view())).await;
    }
}

/// Continues a sync that a previous leader did not finish immediately.
fn first_delay(target: &Target) -> Duration {
    let is_settled = matches!(target.status.state(), SyncState::Synced | SyncState::Failed);
    if is_settled && !plan::has_open_request(&target.follow) {
        schedule::first_delay(target.spec.poll_interval(), rand::random())
    } else {
        Duration::ZERO
    }
}
