//! The decision tree of the spread preferences: branches by label value, at its leaves the nodes, best first.
//! Tasks are handed out one at a time to the branch that has the fewest; a full branch is passed over.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, btree_set};
use std::iter::Peekable;

use crate::ranking::{BaseRank, Leaf, Ranking};

/// How good a node is; the smallest is best. `index` is the node's place in the order of ids, so ties are settled alike
/// every time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) failures: usize,
    /// The smaller, the fuller; 0 for all where tasks are spread.
    pub(crate) binpack_score: i64,
    pub(crate) service_tasks: usize,
    pub(crate) total: usize,
    pub(crate) index: usize,
}

/// The nodes at the leaves of the tree.
pub(crate) trait Nodes {
    /// How good a node is for one more task; `None` if it takes none.
    fn rank(&self, index: usize) -> Option<Rank>;

    /// The node gets the task. Returns its new rank, if it can take another.
    fn assign(&mut self, index: usize) -> Option<Rank>;
}

/// A branch, or a leaf where there are no more preferences.
#[derive(Default)]
pub(crate) struct Branch<'r> {
    tasks: usize,
    full: bool,
    children: BTreeMap<&'r str, Branch<'r>>,
    queue: Option<Queue<'r>>,
}

impl<'r> Branch<'r> {
    /// The tree over all nodes. `tasks` says how many tasks the service has in each leaf, also on nodes that take no more.
    pub(crate) fn new(ranking: &'r Ranking, tasks: &[usize]) -> Branch<'r> {
        let mut tree = Branch::default();
        for (leaf, tasks) in ranking.leaves.iter().zip(tasks) {
            tree.add(&leaf.path, *tasks, leaf);
        }
        tree
    }

    fn add(&mut self, path: &'r [String], tasks: usize, leaf: &'r Leaf) {
        self.tasks += tasks;
        match path.split_first() {
            Some((value, rest)) => self.children.entry(value).or_default().add(rest, tasks, leaf),
            None => self.queue = Some(Queue::new(leaf)),
        }
    }

    /// Hands out one task. Returns the index of the node that took it.
    pub(crate) fn assign(&mut self, nodes: &mut impl Nodes) -> Option<usize> {
        let chosen = match &mut self.queue {
            Some(queue) => queue.assign(nodes),
            None => self.assign_below(nodes),
        };
        match chosen {
            Some(_) => self.tasks += 1,
            None => self.full = true,
        }
        chosen
    }

    fn assign_below(&mut self, nodes: &mut impl Nodes) -> Option<usize> {
        loop {
            let available = self.children.values_mut().filter(|child| !child.full);
            let child = available.min_by_key(|child| child.tasks)?;
            if let Some(index) = child.assign(nodes) {
                return Some(index);
            }
        }
    }
}

/// The nodes of a leaf. What the service has to do with a node can only make it worse than its base rank, so
/// only those in front are asked.
struct Queue<'r> {
    unranked: Peekable<btree_set::Iter<'r, BaseRank>>,
    ranked: BinaryHeap<Reverse<Rank>>,
}

impl<'r> Queue<'r> {
    fn new(leaf: &'r Leaf) -> Queue<'r> {
        Queue { unranked: leaf.order.iter().peekable(), ranked: BinaryHeap::new() }
    }

    fn assign(&mut self, nodes: &mut impl Nodes) -> Option<usize> {
        while let Some(next) = self.unranked.peek() {
            if self.ranked.peek().is_some_and(|Reverse(best)| *best < Rank::lower_bound(next)) {
                break;
            }
            self.ranked.extend(nodes.rank(next.index).map(Reverse));
            self.unranked.next();
        }
        let Reverse(best) = self.ranked.pop()?;
        self.ranked.extend(nodes.assign(best.index).map(Reverse));
        Some(best.index)
    }
}

impl Rank {
    /// The rank of a node where the service has nothing and never failed.
    fn lower_bound(base: &BaseRank) -> Rank {
        let BaseRank { binpack_score, total, index } = *base;
        Rank { failures: 0, binpack_score, service_tasks: 0, total, index }
    }
}
