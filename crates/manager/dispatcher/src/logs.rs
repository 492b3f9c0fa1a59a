//! Cluster-wide container logs. Clients subscribe on the leader, which requests logs from the
//! relevant nodes over each agent's open stream and relays the published lines.
//!
//! Logs are not stored here. Logs that cannot be read are reported to the client as warnings, and
//! an unresponsive node delays a subscription only briefly. The store does not know where deleted
//! tasks ran, so every node is asked for their logs.

mod broker;
mod deleted_tasks;
mod listener;
mod removed_nodes;
mod subscription;
#[cfg(test)]
mod tests;

pub use broker::Broker;
