//! Reports from nodes: task statuses, problems, resource usage, HTTP traffic, and requests for a
//! sleeping service.

pub(crate) mod problems;
pub(crate) mod status;
pub mod traffic;
pub mod usage;
pub(crate) mod wake;
