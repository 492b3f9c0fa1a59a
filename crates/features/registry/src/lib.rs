//! The managers' side of registries: the `deployment` of the cluster registry and the pull-through
//! caches, the `content` of the cluster registry, and automatic image updates.
//!
//! Services are written through the core's write path, so the checks of other features apply.
#![forbid(unsafe_code)]

mod auto_update;
mod content;
mod deployment;
mod feature;
mod metrics;
mod problems;
mod rpc;
#[cfg(test)]
mod tests;

pub use auto_update::ImageRegistry;
pub use feature::Registry;
