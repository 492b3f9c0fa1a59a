//! Start and stop order of containers that depend on each other.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tokio_util::sync::CancellationToken;

/// Acyclic graph of the dependencies between containers, by ID.
#[derive(Debug, Default)]
pub struct DependencyGraph(BTreeMap<String, BTreeSet<String>>);

impl DependencyGraph {
    /// Creates a graph of the containers `ids` from pairs of dependent and dependency. A pair is
    /// ignored if it names another container or forms a cycle with earlier pairs.
    pub fn new(ids: Vec<String>, edges: Vec<(String, String)>) -> Self {
        let mut graph = Self(ids.into_iter().map(|id| (id, BTreeSet::new())).collect());
        for (dependent, dependency) in edges {
            if graph.0.contains_key(&dependency)
                && !graph.reaches(&dependency, &dependent)
                && let Some(dependencies) = graph.0.get_mut(&dependent)
            {
                dependencies.insert(dependency);
            }
        }
        graph
    }

    /// Returns whether `dependent` directly depends on `dependency`.
    pub fn contains(&self, dependent: &str, dependency: &str) -> bool {
        self.0.get(dependent).is_some_and(|dependencies| dependencies.contains(dependency))
    }

    /// Calls `stop` for each container once it has completed for all dependents. Unrelated
    /// containers stop concurrently.
    pub async fn stop_in_order<F: Future<Output = ()>>(&self, stop: impl Fn(String) -> F) {
        // A token serves as a latch here: it is canceled when its container has stopped.
        let stopped: BTreeMap<String, CancellationToken> =
            self.0.keys().map(|id| (id.clone(), CancellationToken::new())).collect();

        let mut stops = Vec::new();
        for (id, done) in &stopped {
            let dependents: Vec<CancellationToken> = stopped
                .iter()
                .filter(|(other, _)| self.contains(other, id))
                .map(|(_, token)| token.clone())
                .collect();
            let stop = &stop;
            stops.push(async move {
                for dependent in dependents {
                    dependent.cancelled().await;
                }
                stop(id.clone()).await;
                done.cancel();
            });
        }
        join_all(stops).await;
    }

    fn reaches(&self, from: &str, to: &str) -> bool {
        let mut queue = vec![from];
        let mut visited = BTreeSet::new();
        while let Some(id) = queue.pop() {
            if id == to {
                return true;
            }
            if visited.insert(id) {
                queue.extend(self.0.get(id).into_iter().flatten().map(String::as_str));
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    fn graph(ids: &[&str], edges: &[(&str, &str)]) -> DependencyGraph {
        let ids = ids.iter().map(|id| (*id).to_owned()).collect();
        let edges = edges.iter().map(|(from, to)| ((*from).to_owned(), (*to).to_owned()));
        DependencyGraph::new(ids, edges.collect())
    }

    #[test]
    fn ignores_cycles_and_unknown_containers() {
        let edges = [("a", "b"), ("b", "c"), ("c", "a"), ("a", "a"), ("a", "gone"), ("gone", "a")];
        let graph = graph(&["a", "b", "c"], &edges);
        let kept = edges.map(|(from, to)| graph.contains(from, to));
        assert_eq!(kept, [true, true, false, false, false, false]);
    }

    #[tokio::test]
    async fn stops_dependents_first_and_unrelated_containers_concurrently() {
        let graph = graph(&["api", "db", "other", "web"], &[("web", "api"), ("api", "db")]);
        let (order, db_stopped) = (&Mutex::new(Vec::new()), &CancellationToken::new());
        let stop = |id: String| async move {
            match id.as_str() {
                "other" => db_stopped.cancelled().await,
                "db" => db_stopped.cancel(),
                _ => tokio::task::yield_now().await,
            }
            order.lock().push(id);
        };
        graph.stop_in_order(stop).await;
        assert_eq!(*order.lock(), ["web", "api", "db", "other"]);
    }
}
