//! Finalization of an upgrade, which is the only change of the cluster version.
//!
//! A higher cluster version opens feature gates and locks out older daemons, so it cannot be undone.
//! It is raised only while every node is connected and runs the new version. The last report of a
//! node that is down proves nothing, because the node may have been rolled back since.

use swarm_access::error::ApiError;
use swarm_api::Node;
use swarm_api::cluster::version::MinorVersion;
use swarm_raft_store::{Transaction, View};

use crate::context::stored_cluster;

/// Maximum number of nodes that an error lists.
const MAX_LISTED_NODES: usize = 5;

/// A change of the cluster version. The versions are equal if there is nothing to finalize.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Finalization {
    /// The cluster version before the change.
    pub from: MinorVersion,
    /// The cluster version after the change.
    pub to: MinorVersion,
}

/// Returns the change that [`finalize`] would make. Fails if `target` does not follow the cluster
/// version, or if a node is not ready or runs another version.
pub fn check_finalize(view: &View, target: MinorVersion) -> Result<Finalization, ApiError> {
    let from = stored_cluster(view)?.active_version();
    target.check_runs_in(from).map_err(|error| ApiError::Conflict(error.to_string()))?;

    // An old leader has nothing to raise, but must not report success while others are newer.
    let is_blocking = |node: &&Node| {
        if target == from {
            node.minor_version().is_some_and(|version| version > from)
        } else {
            !node.is_ready() || node.minor_version() != Some(target)
        }
    };
    let blocking: Vec<&Node> = view.all::<Node>().filter(is_blocking).collect();
    if blocking.is_empty() {
        return Ok(Finalization { from, to: target });
    }

    let nodes = list_nodes(&blocking);
    Err(ApiError::Conflict(if target == from {
        format!("cannot finalize the upgrade: the leader runs swarmd {target}, but {nodes}")
    } else {
        format!(
            "cannot finalize the upgrade to {target}: {nodes}: upgrade and start every node, or \
             remove it with 'swarmctl node rm'"
        )
    }))
}

/// Raises the cluster version to `target`, which is the version of the leader. Fails like
/// [`check_finalize`].
pub fn finalize(tx: &mut Transaction, target: MinorVersion) -> Result<Finalization, ApiError> {
    let finalization = check_finalize(tx.view(), target)?;
    if finalization.from != finalization.to {
        let mut cluster = stored_cluster(tx.view())?.clone();
        cluster.cluster_version = target.to_string();
        cluster.spec.get_or_insert_default().inline_encryption.get_or_insert(true);
        tx.update(cluster)?;
        crate::sign_in::migrate(tx)?;
    }
    Ok(finalization)
}

fn list_nodes(nodes: &[&Node]) -> String {
    let mut reasons = Vec::new();
    for node in nodes.iter().take(MAX_LISTED_NODES) {
        reasons.push(if node.is_ready() {
            format!("node {}", node.describe_version())
        } else {
            format!("node {} ({}) is not ready", node.hostname(), node.id)
        });
    }
    if nodes.len() > MAX_LISTED_NODES {
        reasons.push(format!("and {} more", nodes.len() - MAX_LISTED_NODES));
    }
    reasons.join(", ")
}

#[cfg(test)]
mod tests {
    use swarm_api::time::UnixTime;
    use swarm_api::{EngineDescription, NodeDescription, NodeState, NodeStatus};
    use swarm_raft_store::Store;

    use super::*;
    use crate::testing::test_context;

    const OLD: MinorVersion = MinorVersion::FIRST;
    const NEW: MinorVersion = OLD.next();

    /// Returns a cluster of the version `OLD` with an upgraded manager and the given worker.
    async fn cluster_with_worker(version: &str, state: NodeState) -> Store {
        let store = test_context().await.store.clone();
        let mut cluster = stored_cluster(&store.view()).unwrap().clone();
        cluster.cluster_version = OLD.to_string();
        store.transact(UnixTime::EPOCH, |tx| tx.update(cluster.clone())).await.unwrap();

        for (name, version, state) in
            [("m1", "0.2.0", NodeState::NodeReady), ("w1", version, state)]
        {
            let engine = Some(EngineDescription { version: version.into(), ..Default::default() });
            let description =
                NodeDescription { hostname: name.into(), engine, ..Default::default() };
            let node = Node {
                id: format!("id-{name}"),
                description: Some(description),
                status: Some(NodeStatus { state: state.into(), ..NodeStatus::default() }),
                ..Node::default()
            };
            store.transact(UnixTime::EPOCH, |tx| tx.create(node.clone())).await.unwrap();
        }
        store
    }

    async fn run(store: &Store, target: MinorVersion) -> Result<Finalization, ApiError> {
        store.transact(UnixTime::EPOCH, |tx| finalize(tx, target)).await
    }

    #[tokio::test]
    async fn raises_the_version_once_all_nodes_are_upgraded() {
        let store = cluster_with_worker("0.2.7", NodeState::NodeReady).await;
        assert_eq!(store.view().cluster().unwrap().active_version(), OLD);

        assert_eq!(run(&store, NEW).await.unwrap(), Finalization { from: OLD, to: NEW });
        assert_eq!(store.view().cluster().unwrap().active_version(), NEW);
        assert_eq!(run(&store, NEW).await.unwrap(), Finalization { from: NEW, to: NEW });
        assert!(run(&store, OLD).await.is_err(), "the version must never be lowered");
    }

    #[tokio::test]
    async fn turns_on_inline_encryption_unless_an_admin_has_turned_it_off() {
        for (setting, expected) in [(None, true), (Some(false), false), (Some(true), true)] {
            let store = cluster_with_worker("0.2.0", NodeState::NodeReady).await;
            let mut cluster = store.view().cluster().unwrap().clone();
            cluster.spec.get_or_insert_default().inline_encryption = setting;
            store.transact(UnixTime::EPOCH, |tx| tx.update(cluster.clone())).await.unwrap();

            run(&store, NEW).await.unwrap();
            let spec = store.view().cluster().unwrap().spec.clone().unwrap();
            assert_eq!(spec.inline_encryption(), expected, "{setting:?}");
        }
    }

    #[tokio::test]
    async fn changes_nothing_unless_every_node_is_known_to_be_upgraded() {
        for (version, state, target, expected) in [
            ("0.1.9", NodeState::NodeReady, NEW, "node w1 (id-w1) runs swarmd 0.1.9"),
            ("", NodeState::NodeReady, NEW, "has not reported its version"),
            ("0.2.0", NodeState::NodeDown, NEW, "node w1 (id-w1) is not ready"),
            ("0.1.0", NodeState::NodeReady, OLD, "the leader runs swarmd 0.1, but node m1"),
            ("0.3.0", NodeState::NodeReady, NEW.next(), "too new for cluster version 0.1"),
        ] {
            let store = cluster_with_worker(version, state).await;
            let error = run(&store, target).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(store.view().cluster().unwrap().active_version(), OLD);
        }
    }
}
