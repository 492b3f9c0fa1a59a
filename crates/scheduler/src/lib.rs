//! Task scheduling: assigns each task to a node, or reports why no node is suitable.
//!
//! The scheduler is deterministic. It does not read the clock, perform I/O, allocate addresses or
//! ports, or modify objects. The caller keeps a [`ClusterView`] in sync with the nodes and tasks,
//! and calls:
//!
//! - `schedule` to assign pending tasks. `filter` selects the eligible nodes, and `ranking_cache`
//!   and `spread` order them.
//! - `explain` to evaluate a task against every node.
//! - `rebalance` to compute moves that even out the load.
#![forbid(unsafe_code)]

mod assign;
mod cluster;
mod explain;
mod filter;
#[cfg(test)]
mod fixture;
mod group;
mod node;
mod nodes;
mod preempt;
mod preference;
mod ranking_cache;
mod rebalance;
mod replace;
mod reservation;
mod resources;
mod schedule;
mod search;
mod spread;

pub use cluster::ClusterView;
pub use explain::{NodeFit, explain};
pub use filter::matches_placement;
pub use group::{Candidate, Decision, Outcome, Predecessor, Preemption, TaskGroup};
pub use node::NodeInfo;
pub use preempt::DisruptionBudget;
pub use rebalance::{Imbalance, Move, RebalanceLimits, rebalance};
pub use reservation::Reservation;
pub use resources::NodeResources;
pub use schedule::schedule;
