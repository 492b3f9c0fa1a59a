//! Upgrades the daemons of a cluster to a signed release, and reverses that. Also reboots the
//! hosts in turn. See `docs/design/upgrades.md`.
//!
//! On the leader:
//!
//! - `control`: the RPCs of `swarmctl cluster upgrade`. `distribution`: copies packages to nodes.
//! - `plan`: the preconditions and the order of the nodes. `health`: the conditions that an
//!   upgraded node must meet. Both are pure.
//! - `controller`: carries out the plan, with the calls in `remote`.
//! - `reboot`: the RPCs, the plan and the controller of `swarmctl cluster reboot`.
//!
//! On every node, [`node`] verifies, stores and installs packages, and reboots the host.
//!
//! Other parts: `swarm-release` verifies the manifest of a release, and `swarm-orchestrator`
//! (`volume`) delays failovers while a node is upgraded.
#![forbid(unsafe_code)]

mod control;
mod controller;
mod distribution;
mod feature;
mod health;
pub mod node;
mod plan;
mod problems;
mod reboot;
mod remote;
mod stopwatch;
mod transfer;

pub use feature::Upgrade;
