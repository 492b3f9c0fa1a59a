//! Volume handlers. They only start or cancel operations; `reconcile` advances them and commits their results. See ADR 55.

pub(super) mod abandon;
pub(crate) mod backup;
pub(crate) mod health;
pub(super) mod list;
mod lookup;
pub(super) mod movement;
pub(crate) mod operation;
pub(crate) mod problems;
pub(super) mod removal;
pub(super) mod reported;
pub(super) mod repository;
pub(super) mod restore;
mod rpc;
pub(crate) mod users;
