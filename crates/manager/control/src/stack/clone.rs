//! Clones: stacks that start with a copy of another stack's data, and cannot act on the world. See
//! `docs/design/clones.md`.
//!
//! ```text
//! plan ─▶ declaration, scrub ─▶ snapshot of the source ─▶ one transaction: volumes and deployment
//! ```
//!
//! Nothing of a clone is stored before that transaction, except for the snapshot. [`expiry`] removes
//! what a client leaves behind, and `check` keeps every later write within the isolation.

pub mod archive;
pub(crate) mod check;
mod declaration;
pub(super) mod deploy;
pub mod expiry;
mod isolation;
mod mounts;
mod plan;
mod rename;
mod routes;
mod running;
mod scrub;
pub(super) mod variables;
mod volumes;

use swarm_api::stack::{stack_of, strip_prefix};
use swarm_api::{Service, Stack, StackClone};
use swarm_raft_store::View;

/// Returns the state of `stack` if it is a clone.
pub fn find<'v>(view: &'v View, stack: &str) -> Option<&'v StackClone> {
    view.by_name::<Stack>(stack)?.clone_state.as_ref()
}

/// Returns whether `service` is in a clone, and has the DNS `name` only on behalf of its original. It
/// answers to that name on no network that another stack uses.
pub(crate) fn stands_in(view: &View, service: &Service, name: &str) -> bool {
    find(view, stack_of(service)).is_some_and(|state| strip_prefix(name, state.source()).is_some())
}
