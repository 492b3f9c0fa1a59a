//! The tasks of this node: one actor for each, which drives its container step by step and reports what has become of it.

pub mod container;
pub mod controller;
pub(crate) mod lease;
pub mod report;
pub mod step;
pub mod store;
pub mod task;
pub mod worker;
