//! Decision tree for spread preferences. Branches correspond to label values, and leaves contain
//! ranked nodes. Each task is assigned to the branch with the fewest tasks, skipping full branches.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, btree_set};
use std::iter::Peekable;

use crate::ranking_cache::{BaseRank, Leaf, Ranking};

/// Rank of a node; lower is better. `node_index` is the node's position in ID order and breaks ties
/// deterministically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) failures: usize,
    /// Negated utilization under the binpack strategy, so fuller nodes sort first; otherwise 0.
    pub(crate) binpack_score: i64,
    pub(crate) service_tasks: usize,
    pub(crate) total_tasks: usize,
    pub(crate) node_index: usize,
}

/// Access to the nodes at the leaves of the tree.
pub(crate) trait NodeAccess {
    /// Returns the node's rank for one more task, or `None` if the task does not fit.
    fn rank(&self, index: usize) -> Option<Rank>;

    /// Assigns the task to a node. Returns the node's new rank if another task fits.
    fn assign(&mut self, index: usize) -> Option<Rank>;
}

/// A subtree of the decision tree. A leaf if no preferences remain.
#[derive(Default)]
pub(crate) struct Branch<'r> {
    task_count: usize,
    is_full: bool,
    children: BTreeMap<&'r str, Branch<'r>>,
    queue: Option<NodeQueue<'r>>,
}

impl<'r> Branch<'r> {
    /// Builds the tree. `tasks` contains the service's task count in each leaf, including tasks on
    /// ineligible nodes.
    pub(crate) fn new(ranking: &'r Ranking, tasks: &[usize]) -> Branch<'r> {
        let mut tree = Branch::default();
        for (leaf, tasks) in ranking.leaves.iter().zip(tasks) {
            tree.add(&leaf.path, *tasks, leaf);
        }
        tree
    }

    fn add(&mut self, path: &'r [String], tasks: usize, leaf: &'r Leaf) {
        self.task_count += tasks;
        match path.split_first() {
            Some((value, remaining)) => {
                self.children.entry(value).or_default().add(remaining, tasks, leaf)
            }
            None => self.queue = Some(NodeQueue::new(leaf)),
        }
    }

    /// Assigns one task and returns the index of the selected node.
    pub(crate) fn assign(&mut self, nodes: &mut impl NodeAccess) -> Option<usize> {
        let chosen = match &mut self.queue {
            Some(queue) => queue.assign(nodes),
            None => self.assign_to_child(nodes),
        };
        match chosen {
            Some(_) => self.task_count += 1,
            None => self.is_full = true,
        }
        chosen
    }

    fn assign_to_child(&mut self, nodes: &mut impl NodeAccess) -> Option<usize> {
        loop {
            let available = self.children.values_mut().filter(|child| !child.is_full);
            let child = available.min_by_key(|child| child.task_count)?;
            if let Some(index) = child.assign(nodes) {
                return Some(index);
            }
        }
    }
}

/// Priority queue of the nodes in a leaf. Per-service state can only worsen a node's base rank, so
/// full ranks are computed lazily, starting from the front.
struct NodeQueue<'r> {
    unranked: Peekable<btree_set::Iter<'r, BaseRank>>,
    ranked: BinaryHeap<Reverse<Rank>>,
}

impl<'r> NodeQueue<'r> {
    fn new(leaf: &'r Leaf) -> NodeQueue<'r> {
        NodeQueue { unranked: leaf.eligible_nodes.iter().peekable(), ranked: BinaryHeap::new() }
    }

    fn assign(&mut self, nodes: &mut impl NodeAccess) -> Option<usize> {
        // Rank further nodes until none of the remaining ones can beat the best so far.
        while let Some(next) = self.unranked.peek() {
            if self.ranked.peek().is_some_and(|Reverse(best)| *best < Rank::lower_bound(next)) {
                break;
            }
            self.ranked.extend(nodes.rank(next.node_index).map(Reverse));
            self.unranked.next();
        }

        // The node returns to the queue with its new rank, unless it is now full.
        let Reverse(best) = self.ranked.pop()?;
        self.ranked.extend(nodes.assign(best.node_index).map(Reverse));
        Some(best.node_index)
    }
}

impl Rank {
    /// Returns the rank of a node with no tasks or failures of the service.
    fn lower_bound(base: &BaseRank) -> Rank {
        let BaseRank { binpack_score, total_tasks, node_index } = *base;
        Rank { failures: 0, binpack_score, service_tasks: 0, total_tasks, node_index }
    }
}
