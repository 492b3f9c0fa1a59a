//! Which networks are up on this node, and which tasks use them. Both change at once: a network goes only while no task has asked
//! for it, and a task that asks for one that goes waits until it is there again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::time::Duration;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::NetworksError;

/// A task whose networks do not come up within this time is rejected.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(30);

/// The subnets with which a network was applied last, or why it could not be. Macvlan networks have none.
pub type Outcome = Result<Vec<Ipv4Net>, String>;

/// Networks are named by their ids.
#[derive(Debug, Default)]
pub struct NetworkRefs {
    outcomes: watch::Sender<BTreeMap<String, Outcome>>,
    /// Networks by the task that uses them: a network stays while a task uses it.
    in_use: Mutex<HashMap<String, BTreeSet<String>>>,
}

impl NetworkRefs {
    /// Notes how the last try to bring up a network ended.
    pub fn publish(&self, id: &str, outcome: Outcome) {
        self.outcomes.send_if_modified(|outcomes| {
            outcomes.insert(id.to_owned(), outcome.clone()).as_ref() != Some(&outcome)
        });
    }

    /// All networks that are up or should be.
    pub fn outcomes(&self) -> BTreeMap<String, Outcome> {
        self.outcomes.borrow().clone()
    }

    /// A task asks for these networks too. It keeps those that it has.
    pub fn acquire(&self, task: &str, ids: &BTreeSet<String>) {
        self.in_use.lock().entry(task.to_owned()).or_default().extend(ids.iter().cloned());
    }

    /// A task is in these networks alone now. Returns whether it has left any.
    pub fn replace(&self, task: &str, ids: BTreeSet<String>) -> bool {
        self.in_use.lock().insert(task.to_owned(), ids.clone()) != Some(ids)
    }

    /// A task needs no network any more.
    pub fn release(&self, task: &str) {
        self.in_use.lock().remove(task);
    }

    /// Whether a network may go, because no task uses it. From then on it counts as down.
    pub fn try_remove(&self, id: &str) -> bool {
        let in_use = self.in_use.lock();
        let is_unused = !in_use.values().any(|ids| ids.contains(id));
        if is_unused {
            self.outcomes.send_if_modified(|outcomes| outcomes.remove(id).is_some());
        }
        is_unused
    }

    /// Waits until every network is up and has the address: a network may first have to grow for it.
    pub async fn wait_ready(
        &self,
        attachments: &[(String, Ipv4Addr)],
    ) -> Result<(), NetworksError> {
        let mut outcomes = self.outcomes.subscribe();
        let all_up = |o: &BTreeMap<String, Outcome>| {
            attachments.iter().all(|attachment| is_up(o, attachment))
        };
        if tokio::time::timeout(NETWORK_TIMEOUT, outcomes.wait_for(all_up)).await.is_ok() {
            return Ok(());
        }
        let outcomes = self.outcomes.borrow();
        let down = attachments.iter().find(|attachment| !is_up(&outcomes, attachment));
        let (network, address) = down.cloned().unwrap_or((String::new(), Ipv4Addr::UNSPECIFIED));
        let reason = match outcomes.get(&network) {
            Some(Err(reason)) => reason.clone(),
            Some(Ok(_)) => format!("address {address} is in none of its subnets on this node"),
            _ => format!("not assigned to this node within {NETWORK_TIMEOUT:?}"),
        };
        Err(NetworksError::NotReady { network, reason })
    }
}

fn is_up(outcomes: &BTreeMap<String, Outcome>, (network, address): &(String, Ipv4Addr)) -> bool {
    let Some(Ok(subnets)) = outcomes.get(network) else { return false };
    subnets.is_empty() || subnets.iter().any(|subnet| subnet.contains(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fixture() -> (BTreeSet<String>, [(String, Ipv4Addr); 1]) {
        (BTreeSet::from(["n1".to_owned()]), [("n1".to_owned(), Ipv4Addr::new(10, 0, 1, 5))])
    }

    fn up() -> Outcome {
        Ok(vec!["10.0.1.0/24".parse().unwrap()])
    }

    #[test]
    fn referenced_network_is_not_removed() {
        let (refs, (ids, _)) = (NetworkRefs::default(), fixture());
        refs.publish("n1", up());
        refs.acquire("t1", &ids);
        assert!(!refs.try_remove("n1"));
        assert_eq!(refs.outcomes().get("n1"), Some(&up()));
        refs.release("t1");
        assert!(refs.try_remove("n1"));
    }

    #[tokio::test(start_paused = true)]
    async fn task_waits_for_removed_network_to_be_recreated() {
        let (refs, (ids, attachments)) = (NetworkRefs::default(), fixture());
        refs.publish("n1", up());
        // The last task has left, and the network is being taken away when the next task asks for it.
        assert!(refs.try_remove("n1"));
        refs.acquire("t2", &ids);
        let early = tokio::time::timeout(Duration::from_secs(1), refs.wait_ready(&attachments));
        assert!(early.await.is_err());
        refs.publish("n1", up());
        refs.wait_ready(&attachments).await.unwrap();
    }
}
