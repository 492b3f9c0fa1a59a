//! Volume handlers. They only start or cancel operations; the orchestrator advances them and
//! commits their results. See `docs/design/volumes.md`.

pub mod abandon;
pub mod copies;
pub(crate) mod describe;
pub mod health;
pub mod list;
pub mod local_data;
pub mod lookup;
pub mod movement;
pub mod operation;
pub mod problems;
pub mod removal;
pub mod reported;
mod rpc;
pub mod standby;
