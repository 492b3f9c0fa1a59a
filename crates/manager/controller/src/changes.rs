//! Wakes background tasks when the objects that they depend on change.

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use swarm_api::object::Stored;
use swarm_raft_store::{Change, Subscription};
use tokio::sync::watch;

/// Changes to state outside the store, such as the Raft membership.
pub struct Signal(BoxStream<'static, ()>);

impl Signal {
    /// Returns a signal that fires whenever the channel's value changes.
    pub fn new<T: Send + Sync + 'static>(receiver: watch::Receiver<T>) -> Self {
        let changes = stream::unfold(receiver, |mut receiver| async move {
            receiver.changed().await.ok()?;
            Some(((), receiver))
        });
        Self(changes.chain(stream::pending()).boxed())
    }

    /// Returns a signal that never fires.
    pub fn never() -> Self {
        Self(stream::pending().boxed())
    }

    /// Waits for the next change. Cancel safe.
    pub(crate) async fn fired(&mut self) {
        self.0.next().await;
    }
}

/// Waits for a relevant change to an object other than a task. Also returns if the subscription
/// lagged and may have missed one.
pub async fn wait_for_change(commits: &mut Subscription, is_relevant: fn(&Change) -> bool) {
    wait_for_commit(commits, Tasks::Ignored, is_relevant).await;
}

/// Whether changes to tasks can be relevant. During a large deployment, they make a subscription
/// lag.
#[derive(Clone, Copy)]
pub enum Tasks {
    Ignored,
    Watched,
}

/// Like [`wait_for_change`], but can also watch tasks.
pub async fn wait_for_commit(
    commits: &mut Subscription,
    tasks: Tasks,
    is_relevant: fn(&Change) -> bool,
) {
    loop {
        let next = match tasks {
            Tasks::Ignored => commits.next_without_tasks().await,
            Tasks::Watched => commits.next().await,
        };
        let Ok(commit) = next else {
            // The skipped commits may have been relevant.
            commits.resync();
            return;
        };
        if commit.changes.iter().any(is_relevant) {
            return;
        }
    }
}

/// Returns whether the change affects an object of type `T`.
pub fn affects<T: Stored>(change: &Change) -> bool {
    change.object::<T>().is_some()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use swarm_api::time::UnixTime;
    use swarm_api::{Service, Task};
    use swarm_raft_store::Store;

    use super::*;

    #[tokio::test]
    async fn large_deployment_wakes_only_the_watchers_of_tasks() {
        let store = Store::standalone();
        let (mut ignoring, mut watching) = (store.subscribe(), store.subscribe());
        for batch in 0..3 {
            let task = |slot| Task { id: format!("t{batch}x{slot}"), ..Task::default() };
            store
                .transact(UnixTime::EPOCH, |tx| (0..5000).try_for_each(|n| tx.create(task(n))))
                .await
                .unwrap();
        }
        assert!(wait_for_commit(&mut watching, Tasks::Watched, |_| true).now_or_never().is_some());
        assert!(wait_for_change(&mut ignoring, |_| true).now_or_never().is_none());
        let service = Service { id: "s".into(), ..Service::default() };
        store.transact(UnixTime::EPOCH, |tx| tx.create(service.clone())).await.unwrap();
        assert!(wait_for_change(&mut ignoring, affects::<Service>).now_or_never().is_some());
    }
}
