//! Nodes in the order in which they get a task of a service that has none yet, per branch of the spread preferences. What
//! single services have to do with nodes is not in here: `search` adds it for the few nodes that come first.
//!
//! Groups that ask the same of a node share a ranking, so a node is checked once and not again for every service. The
//! cluster view keeps rankings, and forgets them with every change that placing did not make.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_api::PlacementPreference;
use swarm_api::feature_gate::Feature;

use crate::filter::{Filter, Requirements};
use crate::node::NodeInfo;
use crate::preference::label_path;

/// Rankings kept at once; clusters whose services all ask for something else make new ones all the time.
const MAX_CACHED_RANKINGS: usize = 32;

/// How good a node is for a service that has nothing there; the smallest is best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BaseRank {
    /// The smaller, the fuller; 0 for all where tasks are spread.
    pub(crate) binpack_score: i64,
    pub(crate) total: usize,
    pub(crate) index: usize,
}

impl BaseRank {
    pub(crate) fn new(info: &NodeInfo, index: usize, binpack: bool) -> BaseRank {
        let binpack_score = if binpack { -info.resources.utilization() } else { 0 };
        BaseRank { binpack_score, total: info.active(), index }
    }
}

/// What a group asks of nodes themselves, whatever runs there. Groups with equal profiles share one ranking, so all that the
/// filters `Filter::BY_NODE` look at has to be here.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Profile {
    pub(crate) constraints: Vec<String>,
    pub(crate) platforms: Vec<(String, String)>,
    pub(crate) drivers: Vec<(&'static str, String)>,
    pub(crate) features: Vec<&'static Feature>,
    pub(crate) preferences: Vec<PlacementPreference>,
    /// The fullest node is best.
    pub(crate) binpack: bool,
}

/// The nodes with one path of label values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leaf {
    pub(crate) path: Vec<String>,
    /// The nodes that take tasks, the best first.
    pub(crate) order: BTreeSet<BaseRank>,
}

/// All nodes for one profile.
#[derive(Clone, Debug)]
pub(crate) struct Ranking {
    pub(crate) leaves: Vec<Leaf>,
    /// By a node's index its leaf, and where it stands there if it takes such tasks at all.
    positions: Vec<(usize, Option<BaseRank>)>,
    binpack: bool,
    /// How many of the changes it has seen.
    applied: usize,
}

impl Ranking {
    pub(crate) fn new<'n>(
        nodes: impl Iterator<Item = &'n Arc<NodeInfo>>,
        needs: &Requirements,
        profile: &Profile,
    ) -> Ranking {
        let mut ranking = Ranking {
            leaves: Vec::new(),
            positions: Vec::new(),
            binpack: profile.binpack,
            applied: 0,
        };
        let mut leaf_by_path: BTreeMap<Vec<&str>, usize> = BTreeMap::new();
        for (index, info) in nodes.enumerate() {
            let path = label_path(&info.node, &profile.preferences);
            let leaf = *leaf_by_path.entry(path).or_insert_with_key(|path| {
                let path = path.iter().map(|value| (*value).to_owned()).collect();
                ranking.leaves.push(Leaf { path, ..Leaf::default() });
                ranking.leaves.len() - 1
            });
            let fits = !Filter::BY_NODE.into_iter().any(|filter| needs.fails(filter, info));
            let base = fits.then(|| BaseRank::new(info, index, profile.binpack));
            ranking.leaves[leaf].order.extend(base);
            ranking.positions.push((leaf, base));
        }
        ranking
    }

    /// The leaf that a node is in.
    pub(crate) fn leaf_of(&self, index: usize) -> usize {
        self.positions[index].0
    }

    /// Puts a node where it belongs now.
    fn update(&mut self, info: &NodeInfo, index: usize) {
        let (leaf, Some(base)) = &mut self.positions[index] else { return };
        let current = BaseRank::new(info, index, self.binpack);
        if current != *base {
            let order = &mut self.leaves[*leaf].order;
            order.remove(base);
            order.insert(current);
            *base = current;
        }
    }
}

/// The rankings that were made of a cluster, and the nodes that have changed since.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rankings {
    /// Ids of the nodes by index.
    pub(crate) ids: Vec<Arc<str>>,
    cached: Vec<(Profile, Ranking)>,
    changed: Vec<usize>,
}

/// Rankings follow from the cluster: two equal clusters may have made different ones.
impl PartialEq for Rankings {
    fn eq(&self, _: &Rankings) -> bool {
        true
    }
}

impl Rankings {
    /// Something has changed that was not noted.
    pub(crate) fn invalidate(&mut self) {
        if !self.ids.is_empty() {
            *self = Rankings::default();
        }
    }

    /// A node has got a task.
    pub(crate) fn mark_changed(&mut self, index: usize) {
        self.changed.push(index);
    }

    /// Notes that the tasks of the node have changed.
    pub(crate) fn mark_changed_by_id(&mut self, node_id: &str) {
        // Where there is none, there is no ranking yet.
        self.changed.extend(self.ids.binary_search_by(|id| (**id).cmp(node_id)));
    }

    /// Takes out the ranking of this profile, brought up to date. The caller gives it back.
    pub(crate) fn take(
        &mut self,
        nodes: &BTreeMap<Arc<str>, Arc<NodeInfo>>,
        needs: &Requirements,
        profile: &Profile,
    ) -> Ranking {
        if self.ids.is_empty() {
            self.ids = nodes.keys().cloned().collect();
        }
        let position = self.cached.iter().position(|(cached, _)| cached == profile);
        let Some((_, mut ranking)) = position.map(|index| self.cached.remove(index)) else {
            let mut ranking = Ranking::new(nodes.values(), needs, profile);
            ranking.applied = self.changed.len();
            return ranking;
        };
        for index in &self.changed[ranking.applied..] {
            if let Some(info) = nodes.get(&self.ids[*index]) {
                ranking.update(info, *index);
            }
        }
        ranking.applied = self.changed.len();
        ranking
    }

    /// Keeps it for the next group that asks the same. The one that was not asked for the longest time goes.
    pub(crate) fn put_back(&mut self, profile: Profile, ranking: Ranking) {
        if self.cached.len() == MAX_CACHED_RANKINGS {
            self.cached.remove(0);
        }
        self.cached.push((profile, ranking));
    }
}
