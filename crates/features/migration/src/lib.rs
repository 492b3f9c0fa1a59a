//! Moves the stacks of a Docker Swarm to this cluster, and back. See `docs/design/migration.md`.
//!
//! On the leader:
//!
//! - `plan`, `request`, `status` and `finish`: the RPCs of `swarmctl migrate`.
//! - `record`: the stored state of a move. `controller` runs its `steps`.
//! - `way_back`: the preconditions of an undo. `write_check`: the limits on concurrent changes.
//! - `hosts`: the way to Docker. `docker` and `cluster`: the services of each side.
//! - `provision`, `volumes`, `volume_owner`, `ports` and `links`: what the steps move and connect.
//!
//! On every node, [`node`] reaches Docker, copies images and volumes, and joins the placeholders.
//!
//! Other parts: `swarm-docker-source` reads and assesses the Docker Swarm.
#![forbid(unsafe_code)]

mod cluster;
mod controller;
mod docker;
mod error;
mod feature;
mod finish;
mod hosts;
mod links;
pub mod node;
pub mod placeholder;
mod plan;
mod ports;
mod problems;
mod provision;
mod record;
mod request;
mod rpc;
mod state;
mod status;
mod steps;
mod volume_owner;
mod volumes;
mod way_back;
mod write_check;

pub use feature::Migration;
