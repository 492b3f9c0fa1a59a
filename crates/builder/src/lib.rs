//! Makes images of Dockerfiles: what `docker build` means on a node.
//!
//! A [`Request`] is planned by `swarm-dockerfile`, and each stage is made in the order of its steps. Stages that do not need one
//! another are made side by side. The way of a step:
//!
//! - `work`: what the stages of a build share.
//! - `stage`: fills in its `variables`, and has it carried out.
//! - `draft`: the image so far. Most instructions change only its configuration.
//! - `run`: a container of the node's users runs a command; `mounts`: what it sees beside its own files.
//! - `entitlement`: privileges that the client must grant.
//! - `emulation`: whether commands of another platform can run.
//! - `copy`: which files come where, out of `sources`; `entries`: those files become a layer. No container is needed for that.
//!   Some are fetched first, by `download` and `repository`.
//! - `cache`: steps that were made before are found by a `key`, a digest of all that decides what they make.
//! - `made`: the result, which becomes an image of the node or is given away as files.
//! - `events`: what people are told; `credentials`: what whoever wants the image lends.
#![forbid(unsafe_code)]

mod builder;
mod cache;
mod cache_key;
mod chown;
mod copy;
mod credentials;
mod download;
mod emulation;
mod entitlement;
mod entries;
mod error;
mod events;
mod git;
mod image_state;
mod mounts;
mod request;
mod result;
mod run;
mod session;
mod sources;
mod stage;
mod usage;
mod variables;

pub use builder::Builder;
pub use credentials::{Credentials, StaticCredentials};
pub use emulation::platforms;
pub use entitlement::{Entitlement, UnsupportedEntitlement};
pub use error::BuildError;
pub use events::{Event, EventKind, Position};
pub use request::{Context, NamedContext, Request, file_name};
pub use result::{BuildResult, BuiltImage, PlatformTree};
pub use usage::Usage;
