//! Syncs each followed stack that is not suspended: when its [`Trigger`] changes, and after its poll
//! interval.

use std::sync::Arc;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::{Secret, Stack, SyncState};
use swarm_controller::changes::{Signal, affects, wait_for_change};
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, View};
use tokio::sync::watch;

use crate::sync::{Outcome, Syncer};
use crate::target::{Target, Trigger};
use crate::{plan, schedule};

/// The leader's controller for followed stacks, with one job per stack.
pub struct SyncController {
    pub store: Store,
    /// `None` until the node serves its API. A restarted manager can become the leader earlier.
    pub syncer: watch::Receiver<Option<Arc<Syncer>>>,
}

impl Controller for SyncController {
    type Input = Trigger;
    const NAME: &'static str = "gitops";
    // The syncer has lower limits for fetches and builds. Stacks that wait for a build must not
    // keep the others from polling.
    const CONCURRENCY: usize = 1024;
    const TIMEOUT: Duration = Duration::from_secs(12 * 3600);
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);

    fn is_relevant(change: &Change) -> bool {
        affects::<Stack>(change) || affects::<Secret>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<Trigger> {
        if self.syncer.borrow().is_none() {
            return Jobs::none();
        }

        view.all::<Stack>()
            .filter_map(|stack| Some((stack.id.clone(), Trigger::read(view, stack)?)))
            .collect()
    }

    fn signal(&self) -> Signal {
        Signal::new(self.syncer.clone())
    }

    /// A sync that a previous leader did not finish continues immediately.
    fn first_delay(&self, stack_id: &str) -> Duration {
        let Some(target) = Target::read(&self.store.view(), Id::new(stack_id)) else {
            return Duration::ZERO;
        };

        let is_settled = matches!(target.status.state(), SyncState::Synced | SyncState::Failed);
        if !is_settled || target.rebuild.is_some() || plan::has_open_request(&target.follow) {
            return Duration::ZERO;
        }
        schedule::first_delay(target.spec.poll_interval(), rand::random())
    }

    async fn run(&self, stack_id: &str, _: Trigger) -> Result<Next, JobError> {
        let syncer = self.syncer.borrow().clone();
        let target = Target::read(&self.store.view(), Id::new(stack_id));
        let (Some(syncer), Some(target)) = (syncer, target) else {
            return Ok(Next::after(Self::MIN_RETRY_DELAY));
        };

        let result = tokio::select! {
            result = syncer.sync(&target) => result,
            () = self.wait_until_superseded(&target) => Ok(Outcome::Completed),
        };

        let interval = target.spec.poll_interval();
        match result {
            Ok(Outcome::Completed) => {
                Ok(Next::after(schedule::next_delay(interval, rand::random())))
            }
            Ok(Outcome::Interrupted) => Ok(Next::retry_within(schedule::retry_limit(interval))),
            Err(error) => Err(JobError::failed(error)),
        }
    }
}

impl SyncController {
    async fn wait_until_superseded(&self, target: &Target) {
        let mut commits = self.store.subscribe();
        while !target.is_superseded(&self.store.view()) {
            wait_for_change(&mut commits, affects::<Stack>).await;
        }
    }
}
