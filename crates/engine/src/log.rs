//! Reads and retains container logs. The shim writes them, and defines their format.

pub mod archive;
pub mod reader;
mod scan;
mod search;
#[cfg(test)]
mod tests;

pub use search::LogSearch;
pub use swarm_shim::log::*;
