//! Certificates of routes. Runs on the leader, and keeps all state in the store, so that the next leader continues its work.
//!
//! `inventory` maintains one object per host and fills it from a secret or the cluster's CA. `acme` replaces that certificate
//! for the hosts that select ACME. See docs/adr/0082.

mod acme;
mod admission;
mod challenge;
mod health;
mod hook;
mod inventory;
mod order;
mod schedule;
mod source;
#[cfg(test)]
mod tests;

use std::convert::Infallible;

use swarm_raft_store::Store;

pub(crate) use admission::check_writes;
pub(crate) use health::{findings, problem};
pub(crate) use source::add_authority;

use crate::job_runner;
use swarm_controller::clock::Clock;
use swarm_dispatcher::Dispatcher;

/// Issues and renews certificates until the future is dropped.
pub(crate) async fn run(store: &Store, clock: &Clock, dispatcher: &Dispatcher) -> Infallible {
    let leader = challenge::Leader { store, clock, dispatcher };
    let job = acme::AcmeJob(leader);
    tokio::select! {
        never = inventory::run(store, clock) => never,
        never = job_runner::run(store, &job) => never,
    }
}
