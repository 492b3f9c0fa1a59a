//! Reads container logs. The shim writes them, and defines their format.

pub mod reader;

pub use swarm_shim::log::*;
