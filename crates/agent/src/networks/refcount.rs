//! Tracks which networks are up on this node and which tasks reference them. Both are updated
//! atomically: a network is removed only while unreferenced, and a task that references a network
//! during its removal waits until it is recreated.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Network, Task};
use tokio::sync::watch;

use super::{ApplyError, NetworksError};

/// Timeout for a task's networks to come up, after which the task is rejected.
pub(super) const NETWORK_TIMEOUT: Duration = Duration::from_secs(30);

/// Result of the last attempt to apply a network: its subnets (none if it is configured per node)
/// or the error, which every task that waits for the network reports.
pub type ApplyResult = Result<Vec<Ipv4Net>, Arc<ApplyError>>;

/// Status of each network and the tasks that reference it.
#[derive(Debug, Default)]
pub struct NetworkRefs {
    outcomes: watch::Sender<BTreeMap<IdBuf<Network>, ApplyResult>>,
    /// Referenced networks by task ID. A referenced network is never removed.
    task_refs: Mutex<HashMap<IdBuf<Task>, BTreeSet<IdBuf<Network>>>>,
}

impl NetworkRefs {
    /// Records the result of the latest attempt to apply a network.
    pub fn set_result(&self, id: &Id<Network>, outcome: ApplyResult) {
        // Wake the waiting tasks only if the network came up, went down or changed its subnets. A
        // different error does not end their wait, and they read the latest one when they time out.
        let subnets = outcome.as_ref().ok().cloned();
        self.outcomes.send_if_modified(|outcomes| {
            let previous = outcomes.insert(id.to_owned(), outcome);
            previous.and_then(Result::ok) != subnets
        });
    }

    /// Returns the status of every network that is or should be up.
    pub fn outcomes(&self) -> BTreeMap<IdBuf<Network>, ApplyResult> {
        self.outcomes.borrow().clone()
    }

    /// Adds references from a task to the networks, keeping its existing references.
    pub fn acquire(&self, task: &Id<Task>, ids: &BTreeSet<IdBuf<Network>>) {
        self.task_refs.lock().entry(task.to_owned()).or_default().extend(ids.iter().cloned());
    }

    /// Replaces a task's references. Returns whether they changed.
    pub fn replace(&self, task: &Id<Task>, ids: BTreeSet<IdBuf<Network>>) -> bool {
        let previous = self.task_refs.lock().insert(task.to_owned(), ids.clone());
        previous != Some(ids)
    }

    /// Removes all references held by a task.
    pub fn release(&self, task: &Id<Task>) {
        self.task_refs.lock().remove(task);
    }

    /// Marks a network as down if no task references it. Returns whether the network may be
    /// removed.
    pub fn try_mark_removed(&self, id: &Id<Network>) -> bool {
        // Hold the lock until the network is marked as down. Otherwise a task could add a reference
        // in between, and still find the network up.
        let task_refs = self.task_refs.lock();
        let is_unused = !task_refs.values().any(|ids| ids.contains(id));
        if is_unused {
            self.outcomes.send_if_modified(|outcomes| outcomes.remove(id).is_some());
        }
        is_unused
    }

    /// Waits until every network is up and contains the attachment's address, which may require a
    /// subnet expansion.
    pub async fn wait_ready(
        &self,
        attachments: &[(IdBuf<Network>, Ipv4Addr)],
    ) -> Result<(), NetworksError> {
        let mut outcomes = self.outcomes.subscribe();
        let all_up = outcomes
            .wait_for(|outcomes| attachments.iter().all(|attachment| is_up(outcomes, attachment)));
        if tokio::time::timeout(NETWORK_TIMEOUT, all_up).await.is_ok() {
            return Ok(());
        }

        let outcomes = self.outcomes.borrow();
        let down = attachments.iter().find(|attachment| !is_up(&outcomes, attachment));
        // The last network may have come up just after the timeout.
        let Some((network, address)) = down.cloned() else { return Ok(()) };
        Err(match outcomes.get(&network) {
            Some(Err(error)) => NetworksError::Apply { network, error: error.clone() },
            Some(Ok(_)) => NetworksError::AddressOutsideSubnets { network, address },
            None => NetworksError::NotAssigned { network },
        })
    }
}

/// Returns whether the network is up and contains the address. A network that is configured per
/// node has no known subnets, and accepts any address.
fn is_up(
    outcomes: &BTreeMap<IdBuf<Network>, ApplyResult>,
    (network, address): &(IdBuf<Network>, Ipv4Addr),
) -> bool {
    let Some(Ok(subnets)) = outcomes.get(network) else { return false };
    subnets.is_empty() || subnets.iter().any(|subnet| subnet.contains(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    type Attachment = (IdBuf<Network>, Ipv4Addr);

    fn fixture() -> (BTreeSet<IdBuf<Network>>, [Attachment; 1]) {
        (BTreeSet::from([IdBuf::new("n1")]), [(IdBuf::new("n1"), Ipv4Addr::new(10, 0, 1, 5))])
    }

    fn up() -> ApplyResult {
        Ok(vec!["10.0.1.0/24".parse().unwrap()])
    }

    #[test]
    fn referenced_network_is_not_removed() {
        let (refs, (ids, _)) = (NetworkRefs::default(), fixture());
        refs.set_result(Id::new("n1"), up());
        refs.acquire(Id::new("t1"), &ids);
        assert!(!refs.try_mark_removed(Id::new("n1")));
        assert_eq!(refs.outcomes().remove(Id::new("n1")).unwrap().unwrap(), up().unwrap());
        refs.release(Id::new("t1"));
        assert!(refs.try_mark_removed(Id::new("n1")));
    }

    #[tokio::test(start_paused = true)]
    async fn task_waits_for_removed_network_to_be_recreated() {
        let (refs, (ids, attachments)) = (NetworkRefs::default(), fixture());
        refs.set_result(Id::new("n1"), up());
        // A new task references the network while it is being removed.
        assert!(refs.try_mark_removed(Id::new("n1")));
        refs.acquire(Id::new("t2"), &ids);
        let early = tokio::time::timeout(Duration::from_secs(1), refs.wait_ready(&attachments));
        assert!(early.await.is_err());
        refs.set_result(Id::new("n1"), up());
        refs.wait_ready(&attachments).await.unwrap();
    }
}
