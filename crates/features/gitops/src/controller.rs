//! Runs one worker for each followed stack that is not suspended.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::{Kind, Stack};
use swarm_client::Client;
use swarm_raft_store::{Selector, Store};
use swarm_stack_source::StackHelper;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::ClientFactory;
use crate::sync::Syncer;
use crate::target::active_follow;
use crate::worker::Worker;

/// Delay before a worker that panicked is replaced. One stack must not stop the manager or the other stacks.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// The leader's controller for followed stacks. Clones share the concurrency limits.
#[derive(Clone)]
pub struct Controller(Arc<Syncer>);

impl Controller {
    /// Creates a controller. `admin` is used only to build and push images, under the restrictions of each stack.
    pub fn new(helper: StackHelper, clients: ClientFactory, admin: Client) -> Self {
        Self(Arc::new(Syncer::new(helper, clients, admin)))
    }

    /// Syncs the stacks in `store`, once the node has published its controller. A restarted manager can become the leader before
    /// that. Dropping the future cancels all syncs.
    pub async fn run_when_ready(
        mut published: watch::Receiver<Option<Self>>,
        store: Store,
    ) -> Infallible {
        let controller = published.wait_for(Option::is_some).await.ok().and_then(|c| c.clone());
        match controller {
            Some(controller) => controller.run(store).await,
            None => std::future::pending().await,
        }
    }

    async fn run(self, store: Store) -> Infallible {
        let selector = |kind| Selector { kind: Some(kind), ..Selector::default() };
        let selectors = vec![selector(Kind::Stack), selector(Kind::Secret)];
        let mut commits = store.subscribe().with_selectors(selectors);
        let changes = watch::Sender::new(());
        let (mut tasks, mut workers) = (JoinSet::new(), BTreeMap::<String, AbortHandle>::new());
        loop {
            let followed = followed_ids(&store);
            for (_, worker) in workers.extract_if(.., |id, _| !followed.contains(id)) {
                worker.abort();
            }
            for stack_id in followed {
                workers.entry(stack_id).or_insert_with_key(|stack_id| {
                    let (syncer, store) = (self.0.clone(), store.clone());
                    let worker = Worker { syncer, store, stack_id: stack_id.clone() };
                    tasks.spawn(worker.run(changes.subscribe()))
                });
            }
            changes.send_replace(());
            tokio::select! {
                commit = commits.next() => {
                    if commit.is_err() {
                        commits.resync();
                    }
                }
                Some(result) = tasks.join_next() => {
                    if let Err(error) = result && error.is_panic() {
                        tracing::error!(%error, "stack sync panicked");
                        sleep(RESTART_DELAY).await;
                    }
                    workers.retain(|_, worker| !worker.is_finished());
                }
            }
        }
    }
}

fn followed_ids(store: &Store) -> BTreeSet<String> {
    let view = store.view();
    let followed = view.all::<Stack>().filter(|stack| active_follow(stack).is_some());
    followed.map(|stack| stack.id.clone()).collect()
}
