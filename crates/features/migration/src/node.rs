//! The part of a migration that runs on every node, next to the Docker daemon of its host. Docker is
//! not contacted until a migration needs it.
//!
//! - `service`: the `NodeMigration` gRPC service, which the leader calls.
//! - `image` and `volume`: move images and volumes between the two engines.
//! - `placeholder_image`: builds the image of placeholders. `relay`: joins them to the gateways.

mod error;
mod host;
mod image;
mod placeholder_image;
mod relay;
mod service;
mod volume;

pub use host::Host;
pub(crate) use image::UNNAMED_REPOSITORY;
pub use service::server;
pub(crate) use volume::check_copyable;
