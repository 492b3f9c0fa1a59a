//! Reports the nodes that are down, or that advertise the address of another.

use std::collections::BTreeMap;

use swarm_api::Node;
use swarm_api::time::UnixTime;
use swarm_orchestrator::EVICTION_PAUSE;
use swarm_orchestrator::volume::returned_node::rejoined_as;
use swarm_problem::node::NODE_DOWN;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

const EVICTION_PAUSED: Kind = Kind::new(
    "eviction-paused",
    Severity::Warning,
    "Most nodes failed together, so their tasks are not replaced yet.",
);

/// Reports each node that is down, with the message of its status.
pub struct DownNodes;

impl Check<View> for DownNodes {
    fn kinds(&self) -> &'static [Kind] {
        &[NODE_DOWN, EVICTION_PAUSED]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for node in view.all::<Node>().filter(|node| node.is_down()) {
            let Some(status) = &node.status else { continue };
            let object = Object { name: node.trusted_name().into(), ..Object::of(node) };
            if let Some(new) = rejoined_as(view, node) {
                let cause = format!("its host {} has left and joined again", new.hostname());
                let remedy = format!(
                    "add any labels that the host needs to its new entry, and remove the old entry \
                     with 'swarmctl node rm {}'",
                    node.id
                );
                report.add(&NODE_DOWN, object, cause, remedy).since(status.since);
                continue;
            }

            let cause = format!("the node is down: {}", status.message);
            let remedy = "check that swarmd is running on that node and can reach the managers";
            report.add(&NODE_DOWN, object, cause, remedy).since(status.since);
        }

        let paused = view.all::<Node>().filter(|node| node.is_eviction_paused()).count();
        if paused > 0 {
            let cause = format!(
                "most nodes failed together, so the fault may be on the leader: the tasks of \
                 {paused} of them are not replaced for up to {} s",
                EVICTION_PAUSE.as_secs()
            );
            let remedy = "check the network and firewall of the leader; to replace the tasks of \
                          a node now, drain it";
            report.add(&EVICTION_PAUSED, Object::only("eviction"), cause, remedy);
        }
    }
}

const ADDRESS_WRONG: Kind = Kind::new(
    "node-address-wrong",
    Severity::Warning,
    "A node advertises the address of another node as its public one.",
);

/// Reports a public address that belongs to another node. Registration cannot reject it, because it
/// compares only the nodes of one site, and the public address is what names the site.
pub struct WrongAddresses;

impl Check<View> for WrongAddresses {
    fn kinds(&self) -> &'static [Kind] {
        &[ADDRESS_WRONG]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        let mut owners = BTreeMap::new();
        let mut doubtful = Vec::new();
        for node in view.all::<Node>().filter(|node| node.is_ready()) {
            let Some(description) = &node.description else { continue };
            if description.public_addr.is_empty() && node.is_translated() {
                // Its private address may also be in use in another site.
                continue;
            }

            // A node has proven a public address if it connects from there.
            if description.public_addr == node.observed_addr() {
                owners.insert(description.listen_addr.as_str(), node);
            } else {
                doubtful.push((description.listen_addr.as_str(), node));
            }
        }

        for (addr, node) in doubtful {
            let Some(owner) = owners.get(addr) else { continue };
            let object = Object { name: node.trusted_name().into(), ..Object::of(node) };
            let cause = format!("it advertises {addr}, which belongs to {}", owner.trusted_name());
            let remedy = "restart swarmd on that node with its own address or interface in \
                          --advertise-addr";
            report.add(&ADDRESS_WRONG, object, cause, remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{NodeDescription, NodeState, NodeStatus};
    use swarm_raft_store::{Store, StoreError};

    use super::*;

    /// Returns a ready node that advertises 203.0.113.1.
    fn node(id: &str, public: &str, observed: &str) -> Node {
        let description = NodeDescription {
            listen_addr: "203.0.113.1:2377".into(),
            public_addr: public.into(),
            ..NodeDescription::default()
        };
        let status = NodeStatus {
            state: NodeState::NodeReady.into(),
            observed_addr: observed.into(),
            ..NodeStatus::default()
        };
        Node {
            id: id.into(),
            description: Some(description),
            status: Some(status),
            ..Node::default()
        }
    }

    #[tokio::test]
    async fn reports_only_the_node_that_connects_from_another_address() {
        let nodes = [
            node("owner", "", ""),
            node("behind-the-owner", "203.0.113.1", "203.0.113.1"),
            node("remote", "203.0.113.1", "203.0.113.9"),
        ];
        let store = Store::standalone();
        let result: Result<(), StoreError> = store
            .transact(UnixTime::EPOCH, |tx| {
                nodes.iter().try_for_each(|node| tx.create(node.clone()))
            })
            .await;
        result.unwrap();

        let problems = WrongAddresses.problems(&store.view(), UnixTime::EPOCH);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(format!("{problems:?}").contains("remote"), "{problems:?}");
    }
}
