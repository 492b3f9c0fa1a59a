//! Certificates of routes. Runs on the leader, and keeps all state in the store, so that the next
//! leader continues its work.
//!
//! `inventory` maintains one object per host and fills it from a secret or the cluster's CA. `acme`
//! replaces that certificate for the hosts that select ACME. `exposure` decides which keys must be
//! replaced because of a removed or excluded node. See `docs/design/http-ingress.md`.

mod acme;
mod admission;
mod challenge;
pub(crate) mod export;
pub(crate) mod exposure;
pub(crate) mod handlers;
mod hook;
mod inventory;
mod order;
pub(crate) mod problems;
mod schedule;
mod source;
mod stack_limit;
#[cfg(test)]
mod tests;

pub(crate) use acme::AcmeController;
pub(crate) use admission::check_writes;
pub(crate) use inventory::CertificateInventory;
