//! Registries: the `deployment` of the cluster registry and the pull-through caches, the `content`
//! of the cluster registry, automatic image updates, and spare copies of the images that no registry
//! has. Every node runs the [`storage_service`].
//!
//! Services are written through the core's write path, so the checks of other features apply.
//!
//! Other parts: `swarm-control` handles the automatic updates of a service when its spec is
//! written, and `swarm-api` (`auto_update`) has their settings.
#![forbid(unsafe_code)]

mod auto_update;
mod content;
mod deployment;
mod feature;
mod image_copies;
mod image_registry;
mod metrics;
mod problems;
mod rpc;
pub mod storage_service;
#[cfg(test)]
mod tests;

pub use auto_update::{ImageRegistry, ImageRegistryError};
pub use content::storage::StorageClient;
pub use feature::Registry;
pub use image_registry::EngineRegistry;
