//! Cached node rankings for each branch of the spread preferences. A ranking ignores per-service
//! state; `search` adds that lazily for the top-ranked nodes.
//!
//! Groups with the same node requirements share a ranking, so each node is filtered once instead of
//! once per service. The cluster view invalidates the cache on any change other than a scheduler
//! assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_api::id::{ArcId, Id};
use swarm_api::{HostAccess, Node, PlacementPreference};

use crate::filter::{Filter, Requirements};
use crate::node::NodeInfo;
use crate::nodes::Nodes;
use crate::preference::label_path;

/// Maximum number of cached rankings. Clusters with many distinct requirements continually create
/// new rankings.
const MAX_CACHED_RANKINGS: usize = 32;

/// Rank of a node for a service with no tasks on it. Lower is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BaseRank {
    /// Negated utilization under the binpack strategy, so fuller nodes sort first; otherwise 0.
    pub(crate) binpack_score: i64,
    pub(crate) total_tasks: usize,
    pub(crate) node_index: usize,
}

impl BaseRank {
    pub(crate) fn new(info: &NodeInfo, node_index: usize, binpack: bool) -> BaseRank {
        let binpack_score = if binpack { -info.resources.utilization_permille() } else { 0 };
        BaseRank { binpack_score, total_tasks: info.active_count(), node_index }
    }
}

/// Requirements of a group that do not depend on a node's tasks. Groups with equal profiles share a
/// ranking, so the profile must include every input of `Filter::NODE_FILTERS`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Profile {
    pub(crate) constraints: Vec<String>,
    pub(crate) platforms: Vec<(String, String)>,
    pub(crate) devices: Option<HostAccess>,
    pub(crate) runtime: Option<String>,
    pub(crate) drivers: Vec<(&'static str, String)>,
    pub(crate) preferences: Vec<PlacementPreference>,
    /// Whether to prefer the most utilized node.
    pub(crate) binpack: bool,
}

/// The nodes that share a path of label values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leaf {
    pub(crate) path: Vec<String>,
    /// Eligible nodes, best first.
    pub(crate) eligible_nodes: BTreeSet<BaseRank>,
}

/// Ranking of all nodes for one profile.
#[derive(Clone, Debug)]
pub(crate) struct Ranking {
    pub(crate) leaves: Vec<Leaf>,
    /// Leaf index and rank of each node, by node index. The rank is `None` for ineligible nodes.
    positions: Vec<(usize, Option<BaseRank>)>,
    binpack: bool,
    /// Number of entries in [`Rankings::changed_nodes`] that have been applied.
    applied_changes: usize,
}

impl Ranking {
    pub(crate) fn new<'n>(
        nodes: impl Iterator<Item = &'n Arc<NodeInfo>>,
        requirements: &Requirements,
        profile: &Profile,
    ) -> Ranking {
        let mut ranking = Ranking {
            leaves: Vec::new(),
            positions: Vec::new(),
            binpack: profile.binpack,
            applied_changes: 0,
        };

        let mut leaf_by_path: BTreeMap<Vec<&str>, usize> = BTreeMap::new();
        for (index, info) in nodes.enumerate() {
            let path = label_path(&info.node, &profile.preferences);
            let leaf = *leaf_by_path.entry(path).or_insert_with_key(|path| {
                let path = path.iter().map(|value| (*value).to_owned()).collect();
                ranking.leaves.push(Leaf { path, ..Leaf::default() });
                ranking.leaves.len() - 1
            });

            let fits =
                !Filter::NODE_FILTERS.into_iter().any(|filter| requirements.fails(filter, info));
            let base = fits.then(|| BaseRank::new(info, index, profile.binpack));
            ranking.leaves[leaf].eligible_nodes.extend(base);
            ranking.positions.push((leaf, base));
        }
        ranking
    }

    /// Returns the index of the leaf that contains a node.
    pub(crate) fn leaf_index(&self, index: usize) -> usize {
        self.positions[index].0
    }

    /// Updates the rank of a node.
    fn update(&mut self, info: &NodeInfo, index: usize) {
        let (leaf, Some(base)) = &mut self.positions[index] else { return };
        let current = BaseRank::new(info, index, self.binpack);
        if current != *base {
            let order = &mut self.leaves[*leaf].eligible_nodes;
            order.remove(base);
            order.insert(current);
            *base = current;
        }
    }
}

/// Cache of rankings, with a log of the nodes modified since they were built.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rankings {
    /// Node IDs by index.
    pub(crate) node_ids: Vec<ArcId<Node>>,
    cached: Vec<(Profile, Ranking)>,
    /// Indexes of the nodes whose tasks have changed, in order.
    changed_nodes: Vec<usize>,
}

/// Always equal: the cache is derived state and must not affect comparisons of cluster views.
impl PartialEq for Rankings {
    fn eq(&self, _: &Rankings) -> bool {
        true
    }
}

impl Rankings {
    /// Invalidates all rankings after an untracked change.
    pub(crate) fn invalidate(&mut self) {
        if !self.node_ids.is_empty() {
            *self = Rankings::default();
        }
    }

    /// Records that a task was assigned to the node at `index`.
    pub(crate) fn mark_changed(&mut self, index: usize) {
        self.changed_nodes.push(index);
    }

    /// Records that the tasks of a node have changed.
    pub(crate) fn mark_changed_by_id(&mut self, node_id: &Id<Node>) {
        // The ID is missing only if no ranking has been built yet.
        if let Ok(index) = self.node_ids.binary_search_by(|id| (**id).cmp(node_id)) {
            self.mark_changed(index);
        }
    }

    /// Removes the ranking for `profile` from the cache and updates it, or builds a new ranking.
    /// The caller returns it with [`Self::put_back`].
    pub(crate) fn take(
        &mut self,
        nodes: &Nodes,
        requirements: &Requirements,
        profile: &Profile,
    ) -> Ranking {
        if self.node_ids.is_empty() {
            self.node_ids = nodes.keys().cloned().collect();
        }

        let position = self.cached.iter().position(|(cached, _)| cached == profile);
        let Some((_, mut ranking)) = position.map(|index| self.cached.remove(index)) else {
            let mut ranking = Ranking::new(nodes.values(), requirements, profile);
            ranking.applied_changes = self.changed_nodes.len();
            return ranking;
        };

        for index in &self.changed_nodes[ranking.applied_changes..] {
            if let Some(info) = nodes.at(*index) {
                ranking.update(info, *index);
            }
        }
        ranking.applied_changes = self.changed_nodes.len();
        ranking
    }

    /// Returns a ranking to the cache, evicting the least recently used entry if the cache is full.
    pub(crate) fn put_back(&mut self, profile: Profile, ranking: Ranking) {
        if self.cached.len() == MAX_CACHED_RANKINGS {
            self.cached.remove(0);
        }
        self.cached.push((profile, ranking));
    }
}
