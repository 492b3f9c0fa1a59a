//! Topological sort of the services of a stack, which are identified by their indices.

use std::collections::{BTreeMap, BTreeSet};

use crate::stack::StackService;

/// A service and one of its dependencies.
type Edge = (usize, usize);

/// A topological sort that pauses at each cycle.
pub struct StartOrder {
    /// For each service, its unsorted dependencies and whether they only order startup.
    dependencies: Vec<BTreeMap<usize, bool>>,
    dependents: Vec<Vec<usize>>,
    /// Unsorted services without unsorted dependencies.
    ready: BTreeSet<usize>,
    sorted: Vec<usize>,
}

impl StartOrder {
    pub fn new(services: &[StackService]) -> Self {
        let indices: BTreeMap<&str, usize> =
            services.iter().map(|s| s.spec.name()).zip(0..).collect();
        let mut dependencies = vec![BTreeMap::new(); services.len()];
        let mut dependents = vec![Vec::new(); services.len()];
        for (from, service) in services.iter().enumerate() {
            for dependency in &service.spec.depends_on {
                if let Some(&to) = indices.get(dependency.service.as_str()) {
                    dependencies[from].insert(to, dependency.ordering_only);
                    dependents[to].push(from);
                }
            }
        }

        let ready = (0..services.len()).filter(|index| dependencies[*index].is_empty()).collect();
        Self { dependencies, dependents, ready, sorted: Vec::new() }
    }

    /// Sorts as many services as possible, lowest index first. Returns the edges of a cycle among
    /// the rest, if any.
    pub fn next_cycle(&mut self) -> Option<Vec<Edge>> {
        while let Some(to) = self.ready.pop_first() {
            self.sorted.push(to);
            for from in std::mem::take(&mut self.dependents[to]) {
                self.remove_dependency((from, to));
            }
        }

        // Every unsorted service has an unsorted dependency, so following them leads to a cycle.
        let mut from = self.dependencies.iter().position(|unsorted| !unsorted.is_empty())?;
        let mut path = Vec::new();
        let mut positions = BTreeMap::new();
        while !positions.contains_key(&from) {
            positions.insert(from, path.len());
            let to = *self.dependencies[from].keys().next()?;
            path.push((from, to));
            from = to;
        }

        // The edges before the first visit to `from` only lead to the cycle.
        Some(path.split_off(*positions.get(&from)?))
    }

    pub fn is_ordering_only(&self, (from, to): Edge) -> bool {
        self.dependencies[from].get(&to) == Some(&true)
    }

    pub fn remove_dependency(&mut self, (from, to): Edge) {
        if self.dependencies[from].remove(&to).is_some() && self.dependencies[from].is_empty() {
            self.ready.insert(from);
        }
    }

    /// Returns the sorted services.
    pub fn into_indices(self) -> Vec<usize> {
        self.sorted
    }
}
