//! Remembers on the disk which nodes joined last, and adds them to the inventory.
//!
//! Suppose that a node joins and receives a volume, and the cluster is then recovered from an older
//! state. The managers wait for the inventory of every node, but only the other nodes can tell them
//! that this one exists.

use std::io::{self, ErrorKind};
use std::path::Path;

use prost::Message;
use swarm_api::id::Id;
use swarm_api::{Node, PeerAssignment, RecentNode, RecentNodes};
use swarm_disk::checksum;
use tokio::task::spawn_blocking;

use super::context::Context;
use crate::assignment::Assignments;

const FILE_NAME: &str = "recent-nodes";

/// Publishes the nodes that an earlier daemon has stored, and returns them. It must complete before
/// the first inventory is sent, because the managers ignore the nodes of later ones.
pub async fn load(context: &Context) -> RecentNodes {
    let recent = read(&context.state_dir).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to read the list of recent nodes");
        RecentNodes::default()
    });
    context.reports.set_recent_nodes(recent.nodes.clone());
    recent
}

/// Adds the nodes that join to `recent`. Returns when the session has ended permanently.
pub async fn run(context: &Context, mut recent: RecentNodes) {
    let mut assignments = context.assignments.clone();
    // Only the peers are kept, so that the secrets of earlier assignments are freed.
    let mut seen = Assignments::default();
    let mut is_stored = true;

    loop {
        if let Some(live) = context.live_assignments() {
            // Most changes concern only tasks, and a large cluster has thousands of peers.
            if live.peers != seen.peers {
                if update(&mut recent, &seen, &live) {
                    context.reports.set_recent_nodes(recent.nodes.clone());
                    is_stored = false;
                }
                seen.peers.clone_from(&live.peers);
            }
            seen.session_id.clone_from(&live.session_id);
        }

        // A write that has failed is repeated with the next assignments.
        if !is_stored {
            match write(&context.state_dir, &recent).await {
                Ok(()) => is_stored = true,
                Err(error) => tracing::warn!(%error, "failed to store the list of recent nodes"),
            }
        }

        if assignments.changed().await.is_err() {
            return;
        }
    }
}

/// Applies the change from `old` to `new`, and returns whether it has affected `recent`.
fn update(recent: &mut RecentNodes, old: &Assignments, new: &Assignments) -> bool {
    // A recovery starts a new session, so a node that disappears within one was removed. It may be
    // compromised, and a later recovery must not suggest its admission.
    let count = recent.nodes.len();
    if old.session_id == new.session_id {
        recent.nodes.retain(|node| {
            let id = Id::<Node>::new(&node.id);
            new.peers.contains_key(id) || !old.peers.contains_key(id)
        });
    }
    let has_removals = recent.nodes.len() < count;

    let has_additions =
        recent.record(new.peers.values().map(|peer| to_recent_node(peer)).collect());
    has_removals || has_additions
}

fn to_recent_node(peer: &PeerAssignment) -> RecentNode {
    RecentNode {
        id: peer.id.clone(),
        hostname: peer.hostname.clone(),
        created_index: peer.created_index,
    }
}

async fn read(dir: &Path) -> io::Result<RecentNodes> {
    let path = dir.join(FILE_NAME);
    match spawn_blocking(move || std::fs::read(path)).await? {
        Ok(bytes) => {
            let message = checksum::strip_field(&bytes).ok_or(ErrorKind::InvalidData)?;
            Ok(RecentNodes::decode(message)?)
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(RecentNodes::default()),
        Err(error) => Err(error),
    }
}

async fn write(dir: &Path, recent: &RecentNodes) -> io::Result<()> {
    let path = dir.join(FILE_NAME);
    let bytes = checksum::prepend_field(&recent.encode_to_vec());
    spawn_blocking(move || swarm_disk::write_atomic(&path, 0o600, &bytes).map(drop)).await?
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_api::id::IdBuf;

    use super::*;

    #[test]
    fn node_is_forgotten_only_if_it_disappears_within_a_session() {
        for (next_session, remembered) in [("first", 0), ("after recovery", 1)] {
            let mut old = Assignments { session_id: Some("first".into()), ..Default::default() };
            let peer = PeerAssignment { id: "n".into(), ..Default::default() };
            old.peers.insert(IdBuf::new("n"), Arc::new(peer));
            let new = Assignments { session_id: Some(next_session.into()), ..Default::default() };

            let mut recent = RecentNodes::default();
            assert!(update(&mut recent, &Assignments::default(), &old));
            update(&mut recent, &old, &new);
            assert_eq!(recent.nodes.len(), remembered);
        }
    }
}
