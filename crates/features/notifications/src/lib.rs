//! Notifications. The leader derives events from the list of problems, queues the new ones in each
//! target and delivers them in order. Queues are replicated, so delivery is at least once across
//! leader changes. See `docs/design/observability.md`.
//!
//! Other parts: `swarm-problem` defines the problems that become events.
#![forbid(unsafe_code)]

mod delivery;
mod events;
mod feature;
mod metrics;
mod problems;
mod queue;
mod rpc;
mod target;
#[cfg(test)]
mod tests;
mod webhook;

pub use delivery::{SendError, WebhookSender};
pub use feature::Notifications;
pub use webhook::HttpSender;
