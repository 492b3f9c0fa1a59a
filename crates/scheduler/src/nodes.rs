//! The nodes of a cluster view in ID order, with constant-time access by ID and by position.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use swarm_api::Node;
use swarm_api::id::{ArcId, Id};

use crate::node::NodeInfo;

/// Nodes by ID. Clones share the nodes until they are modified.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Nodes {
    sorted: Vec<(ArcId<Node>, Arc<NodeInfo>)>,
    positions: FxHashMap<ArcId<Node>, usize>,
}

impl Nodes {
    pub(crate) fn get(&self, id: &Id<Node>) -> Option<&Arc<NodeInfo>> {
        self.at(*self.positions.get(id)?)
    }

    pub(crate) fn get_mut(&mut self, id: &Id<Node>) -> Option<&mut Arc<NodeInfo>> {
        self.at_mut(*self.positions.get(id)?)
    }

    /// Returns the node at `index` in ID order.
    pub(crate) fn at(&self, index: usize) -> Option<&Arc<NodeInfo>> {
        self.sorted.get(index).map(|(_, info)| info)
    }

    pub(crate) fn at_mut(&mut self, index: usize) -> Option<&mut Arc<NodeInfo>> {
        self.sorted.get_mut(index).map(|(_, info)| info)
    }

    /// Returns the node, after adding an empty one if it is missing.
    pub(crate) fn get_or_insert(&mut self, id: &Id<Node>) -> &mut Arc<NodeInfo> {
        let index = self.sorted.partition_point(|(other, _)| **other < *id);
        if !self.positions.contains_key(id) {
            // Nodes usually arrive in ID order, so that no position has to shift.
            if index < self.sorted.len() {
                for position in self.positions.values_mut() {
                    if *position >= index {
                        *position += 1;
                    }
                }
            }

            let id: ArcId<Node> = id.into();
            self.positions.insert(id.clone(), index);
            self.sorted.insert(index, (id, Arc::default()));
        }
        &mut self.sorted[index].1
    }

    pub(crate) fn remove(&mut self, id: &Id<Node>) {
        let Some(index) = self.positions.remove(id) else { return };
        self.sorted.remove(index);
        for position in self.positions.values_mut() {
            if *position > index {
                *position -= 1;
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ArcId<Node>, &Arc<NodeInfo>)> {
        self.sorted.iter().map(|(id, info)| (id, info))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&ArcId<Node>, &mut Arc<NodeInfo>)> {
        self.sorted.iter_mut().map(|(id, info)| (&*id, info))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &ArcId<Node>> {
        self.sorted.iter().map(|(id, _)| id)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Arc<NodeInfo>> {
        self.sorted.iter().map(|(_, info)| info)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_follow_insertions_and_removals() {
        let mut nodes = Nodes::default();
        for id in ["c", "a", "d", "b", "a"] {
            nodes.get_or_insert(Id::new(id));
        }
        nodes.remove(Id::new("b"));
        assert_eq!(nodes.keys().map(|id| id.as_str()).collect::<Vec<_>>(), ["a", "c", "d"]);
        assert!(nodes.iter().all(|(id, info)| Arc::ptr_eq(nodes.get(id).unwrap(), info)));
        assert!(nodes.get(Id::new("b")).is_none());
    }
}
