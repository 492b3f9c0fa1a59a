//! Keeps stacks in sync with Git repositories. See `docs/design/stacks.md`.
//!
//! The leader runs a [`SyncController`]. It reads the followed stacks and their credentials from
//! the store, but writes only through the API, as an operator of one stack. `swarm-stack-source`
//! processes the repository in a confined process.
//!
//! ```text
//! webhook ─SyncStack─▶ store ─▶ controller ─▶ sync ─ApplyStack, ReportStackSync─▶ store
//! (any manager)                 one job       resolve, plan,
//!                               per stack     load, build
//! ```
//!
//! Other parts: `swarm-control` (`stack`) applies the stack and detects drift.
#![forbid(unsafe_code)]

mod authorize;
mod cleanup;
mod controller;
mod feature;
mod follow;
mod metrics;
mod plan;
mod problems;
mod rebuild;
mod registry_auth;
mod rpc;
mod schedule;
mod source;
mod sync;
mod target;
#[cfg(test)]
mod tests;
mod webhook;

use std::sync::Arc;

use swarm_api::ApiClient;
use swarm_client::Client;

pub use controller::SyncController;
pub use feature::Gitops;
pub use source::{LoadedCommit, StackSource};
pub use sync::Syncer;
pub use webhook::{ViewSource, Webhooks};

/// Creates an in-process client that acts as the controller of a stack.
pub type ClientFactory = Arc<dyn Fn(ApiClient) -> Client + Send + Sync>;
