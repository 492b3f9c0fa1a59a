//! Task execution. Each task has an actor that drives its container through its lifecycle and
//! reports the status.

pub mod container;
pub mod controller;
pub(crate) mod lease;
pub mod limit;
pub mod reboot;
pub mod shutdown_gate;
pub mod status_queue;
pub mod step;
pub mod store;
pub mod task;
pub mod worker;
