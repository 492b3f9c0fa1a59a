//! Wakes background tasks when the objects that they depend on change.

use swarm_api::object::Stored;
use swarm_raft_store::{Change, Subscription};

/// Waits for a commit with a relevant change. Also returns if the subscription lagged and may have missed one.
pub async fn wait_for_change(commits: &mut Subscription, is_relevant: fn(&Change) -> bool) {
    while let Ok(commit) = commits.next().await {
        if commit.changes.iter().any(is_relevant) {
            return;
        }
    }
    commits.resync();
}

/// Returns whether the change affects an object of type `T`.
pub fn affects<T: Stored>(change: &Change) -> bool {
    change.object::<T>().is_some()
}
