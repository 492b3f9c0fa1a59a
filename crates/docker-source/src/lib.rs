//! Reads a Docker Swarm, and assesses what its stacks need in order to move here.
//!
//! [`Docker`] is the client, [`Snapshot::read`] reads the swarm with it, and [`assess`] converts
//! the snapshot without I/O. See `docs/design/migration.md`.
#![forbid(unsafe_code)]

mod anonymous;
mod assess;
mod compose;
mod docker;
pub mod label;
mod snapshot;

pub use anonymous::AnonymousVolume;
pub use assess::{
    AssessedStack, Assessment, SharedNetwork, SourceSecret, Target, TargetHost, assess,
};
pub use docker::{Connection, Docker, DockerError, DockerInfo, RunningContainer, SwarmMembership};
pub use snapshot::{Snapshot, SourceFile, SourceNode, SourceService, SourceTask};
