//! Pure placement: which node each task goes to, or in words why no node takes it.
//!
//! It has no clock and does no I/O: the same cluster and the same groups give the same decisions. It chooses neither addresses
//! nor ports, and it changes no object. The caller keeps a [`ClusterView`] in step with its nodes and tasks, and calls
//!
//! - `place` for tasks that want a node: `filter` says which nodes take them, `ranking` and `spread` which of these is best;
//! - `explain` to learn what each node would say to a task;
//! - `rebalance` for moves that make nodes more equal.
#![forbid(unsafe_code)]

mod assign;
mod cluster;
mod demand;
mod explain;
mod filter;
#[cfg(test)]
mod fixture;
mod group;
mod node;
mod preempt;
mod preference;
mod ranking;
mod rebalance;
mod replace;
mod resources;
mod schedule;
mod search;
mod spread;

pub use cluster::ClusterView;
pub use demand::Demand;
pub use explain::{NodeFit, explain};
pub use group::{Candidate, Decision, Group, Outcome, Predecessor, Preemption};
pub use node::NodeInfo;
pub use rebalance::{Imbalance, Limits, Move, rebalance};
pub use resources::NodeResources;
pub use schedule::schedule;
