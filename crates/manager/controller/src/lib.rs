//! The framework for background work on a manager.
//!
//! A [`Controller`] derives jobs from the store and knows how to run one. It has no loop: the
//! driver behind [`Controllers::run`] decides when a job runs, limits concurrency, and contains
//! errors, panics and hangs. A failure affects only its job, which is retried with backoff and
//! listed in [`Statuses`] with its latest cause until it succeeds or no longer exists.
//!
//! A component that needs its own loop runs under a [`Supervisor`] instead.
//!
//! The driver keeps its state in memory, so a new leader starts by running every job. It uses only
//! Tokio's clock and ordered collections, so that a simulation is reproducible.
#![forbid(unsafe_code)]

pub mod changes;
pub mod clock;
mod controller;
mod driver;
mod erased;
mod list;
mod problems;
mod status;
mod supervisor;
#[cfg(test)]
mod tests;

pub use controller::{Controller, JobError, Jobs, Next};
pub use list::Controllers;
pub use problems::FailingJobs;
pub use status::{Failure, FailureKind, Status, Statuses};
pub use supervisor::{Supervisor, panic_message};
