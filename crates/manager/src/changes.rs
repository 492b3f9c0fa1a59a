//! Wakes background tasks when the objects that they depend on change.

use swarm_api::Service;
use swarm_api::object::Stored;
use swarm_raft_store::{Change, Store, Subscription};

/// Waits for a commit with a relevant change. Also returns if the subscription lagged and may have missed one.
pub async fn wait_for_change(commits: &mut Subscription, is_relevant: fn(&Change) -> bool) {
    while let Ok(commit) = commits.next().await {
        if commit.changes.iter().any(is_relevant) {
            return;
        }
    }
    commits.resync();
}

/// Waits until a service matches `is_wanted`. May also return if one matched only briefly.
pub async fn wait_for_service(store: &Store, is_wanted: fn(&Service) -> bool) {
    let mut commits = store.subscribe();
    let mut exists = commits.view().all::<Service>().any(is_wanted);
    while !exists {
        let next = commits.next().await;
        exists = match next {
            Ok(commit) => {
                commit.changes.iter().filter_map(Change::object::<Service>).any(is_wanted)
            }
            Err(_) => commits.resync().all::<Service>().any(is_wanted),
        };
    }
}

/// Returns whether the change affects an object of type `T`.
pub fn affects<T: Stored>(change: &Change) -> bool {
    change.object::<T>().is_some()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn waits_only_until_a_matching_service_exists() {
        let store = Store::standalone();
        let is_wanted: fn(&Service) -> bool = |service| service.id == "wanted";
        let mut waiting = Box::pin(wait_for_service(&store, is_wanted));
        for id in ["other", "unrelated", "wanted"] {
            assert!(waiting.as_mut().now_or_never().is_none());
            let service = Service { id: id.into(), ..Service::default() };
            store.transact(0, |tx| tx.create(service.clone())).await.unwrap();
        }
        waiting.await;
        assert!(wait_for_service(&store, is_wanted).now_or_never().is_some());
    }
}
