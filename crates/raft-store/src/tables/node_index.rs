//! Task IDs by node.
//!
//! A commit that assigns tasks adds one or two tasks to each of thousands of nodes. Inserting into
//! a persistent tree copies several of its pages, so new tasks are instead prepended to a short
//! list, and moved to the node's tree in batches.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::key::Key;

/// Maximum number of additions in front of a node's tree.
const MAX_ADDITIONS: usize = 32;

/// The tasks of one node: a linked list of recent additions that ends in a tree.
#[derive(Clone)]
enum Tasks {
    Tree(OrdSet<Key>),
    /// `additions` is the length of the list from here, including `id`.
    Added {
        id: Key,
        additions: usize,
        rest: Arc<Tasks>,
    },
}

impl Tasks {
    /// Returns the additions in ascending order, and the tree.
    fn split(&self) -> (Vec<&Key>, &OrdSet<Key>) {
        let mut added = Vec::new();
        let mut tasks = self;
        loop {
            match tasks {
                Self::Added { id, rest, .. } => {
                    added.push(id);
                    tasks = &**rest;
                }
                Self::Tree(tree) => {
                    added.sort_unstable();
                    return (added, tree);
                }
            }
        }
    }

    fn additions(&self) -> usize {
        match self {
            Self::Tree(_) => 0,
            Self::Added { additions, .. } => *additions,
        }
    }

    /// Moves the additions to the tree and applies `edit` to it.
    fn edit_tree<R>(tasks: &mut Arc<Self>, edit: impl FnOnce(&mut OrdSet<Key>) -> R) -> R {
        // Edit in place if there are no additions and no clone of the index shares the tree.
        if let Some(Self::Tree(tree)) = Arc::get_mut(tasks) {
            return edit(tree);
        }

        let (added, tree) = tasks.split();
        let mut tree = tree.clone();
        tree.extend(added.into_iter().copied());
        let result = edit(&mut tree);
        *tasks = Arc::new(Self::Tree(tree));
        result
    }
}

/// Index from node IDs to task IDs. Clones share unmodified data.
#[derive(Clone, Default)]
pub(crate) struct NodeIndex(OrdMap<Key, Arc<Tasks>>);

impl NodeIndex {
    /// Moves a task from the `old` node to the `new` node.
    pub(crate) fn update(&mut self, task: Key, old: Option<Key>, new: Option<Key>) {
        if old == new {
            return;
        }
        if let Some(node) = old {
            self.remove(node, task);
        }
        if let Some(node) = new {
            self.insert(node, task);
        }
    }

    fn insert(&mut self, node: Key, id: Key) {
        let Some(tasks) = self.0.get_mut(&node) else {
            self.0.insert(node, Arc::new(Tasks::Tree(OrdSet::unit(id))));
            return;
        };

        let additions = tasks.additions() + 1;
        if additions > MAX_ADDITIONS {
            Tasks::edit_tree(tasks, |tree| tree.insert(id));
        } else {
            *tasks = Arc::new(Tasks::Added { id, additions, rest: Arc::clone(tasks) });
        }
    }

    fn remove(&mut self, node: Key, id: Key) {
        let Some(tasks) = self.0.get_mut(&node) else { return };
        let is_empty = Tasks::edit_tree(tasks, |tree| {
            tree.remove(&id);
            tree.is_empty()
        });
        if is_empty {
            self.0.remove(&node);
        }
    }

    /// Returns the IDs of the node's tasks in order.
    pub(crate) fn get(&self, node: Key) -> impl Iterator<Item = &Key> {
        let (added, tree) = match self.0.get(&node) {
            Some(tasks) => {
                let (added, tree) = tasks.split();
                (added, Some(tree))
            }
            None => (Vec::new(), None),
        };
        let mut added = added.into_iter().peekable();
        let mut tree = tree.into_iter().flatten().peekable();

        // Merge the two sorted sequences.
        std::iter::from_fn(move || match tree.peek() {
            Some(next) => added.next_if(|id| id < next).or_else(|| tree.next()),
            None => added.next(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_version_lists_its_tasks_in_order() {
        let (node, mut index, mut model) = (Key::from("n"), NodeIndex::default(), BTreeSet::new());
        let mut versions = Vec::new();
        // Adds 101 tasks in a scattered order, and then removes them.
        for step in 0..202 {
            let task = Key::from(&*format!("t{}", step * 37 % 101));
            if model.insert(task) {
                index.update(task, None, Some(node));
            } else {
                model.remove(&task);
                index.update(task, Some(node), None);
            }
            versions.extend((step % 3 == 0).then(|| (index.clone(), model.clone())));
        }
        assert!(versions.iter().all(|(index, model)| index.get(node).eq(model)));
        assert!(index.0.is_empty());
    }
}
