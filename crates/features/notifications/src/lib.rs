//! Notifications. The leader compares the list of problems with what each target has been sent,
//! queues a message when a problem has lasted or ended, and delivers the queues in order. Queues are
//! replicated, so delivery is at least once across leader changes. See
//! `docs/design/observability.md`.
//!
//! - `finding`: the identity and the text of a problem. `maintenance`: the problems that are expected.
//! - `incident`: decides what to send. `queue`: runs the checks, and stores the result.
//! - `delivery`: empties the queues through `sender`, which uses `webhook` or `email`.
//!
//! Other parts: `swarm-problem` defines the problems, and `swarm-api` their groups.
#![forbid(unsafe_code)]

mod delivery;
mod email;
mod feature;
mod finding;
mod incident;
mod maintenance;
mod metrics;
mod problems;
mod queue;
mod rpc;
mod sender;
mod target;
#[cfg(test)]
mod tests;
mod webhook;

pub use feature::Notifications;
pub use sender::{NetworkSender, NotificationSender, SendError};
