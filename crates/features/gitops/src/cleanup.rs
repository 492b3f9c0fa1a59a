//! Deletes the checkout of a stack that is no longer followed, which frees its memory and removes the
//! files of a private repository. Every manager that has been the leader can have one.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_api::Stack;
use swarm_api::object::Stored;
use swarm_controller::changes::{Signal, affects};
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, View};
use tokio::sync::watch;

use crate::sync::Syncer;

/// A controller of every manager, with one job.
pub struct CheckoutCleanup {
    /// `None` until the node serves its API.
    pub syncer: watch::Receiver<Option<Arc<Syncer>>>,
}

impl Controller for CheckoutCleanup {
    /// The names of the followed stacks, including suspended ones.
    type Input = BTreeSet<String>;
    const NAME: &'static str = "gitops-cleanup";

    fn is_relevant(change: &Change) -> bool {
        affects::<Stack>(change)
    }

    fn signal(&self) -> Signal {
        Signal::new(self.syncer.clone())
    }

    fn inputs(&self, view: &View) -> Jobs<Self::Input> {
        if self.syncer.borrow().is_none() {
            return Jobs::none();
        }

        let followed = view.all::<Stack>().filter(|stack| stack.follow.is_some());
        let names = followed.map(|stack| stack.name().to_owned()).collect();
        Jobs::with_input(Some(names))
    }

    async fn run(&self, _: &str, stacks: Self::Input) -> Result<Next, JobError> {
        let syncer = self.syncer.borrow().clone();
        if let Some(syncer) = syncer {
            syncer.source.retain(stacks).await;
        }
        Ok(Next::on_change())
    }
}
