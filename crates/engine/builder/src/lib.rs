//! Builds images from Dockerfiles; the node's implementation of `docker build`.
//!
//! `swarm-dockerfile` plans a [`Request`], and the steps of each stage run in order. Independent
//! stages are built concurrently.
//!
//! - `session`: state shared by the stages of a build.
//! - `stage`: expands `variables` in each step and executes it.
//! - `image_state`: the image under construction. Most instructions only change its configuration.
//! - `run`: runs a command in a standalone container; `mounts`: its `--mount` options.
//! - `entitlement`: privileges that the client must grant.
//! - `restriction`: limits on builds that are not controlled by an admin.
//! - `emulation`: support for running commands of other platforms.
//! - `copy`: maps `sources` to destinations; `entries`: writes them as a layer, without a
//!   container.
//! - `context_sync`: receives the changes to a context; `source_tree`: the files that steps read,
//!   and their digests.
//! - `download` and `git`: fetch remote sources.
//! - `cache`: looks up previous steps by `cache_key`, a digest of all their inputs.
//! - `cache_import`: adds the steps of other images.
//! - `collection`: the budgets of the cache and of superseded images.
//! - `result`: the build result, which is stored as an image or exported as files.
//! - `dialect`: selects the rules of BuildKit or of Docker's `classic` builder.
//! - `changes`: applies instructions to an image configuration, for `commit` and `import`.
//! - `events`: progress reporting; `credentials`: secrets and credentials provided by the client.
//! - [`buildkit`]: the BuildKit protocol, as a frontend to the builder.
#![forbid(unsafe_code)]

mod builder;
pub mod buildkit;
mod cache;
mod cache_import;
mod cache_key;
mod changes;
mod chmod;
mod chown;
mod classic;
mod collection;
mod context_sync;
mod copy;
mod credentials;
mod dialect;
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
mod restriction;
mod result;
mod run;
mod session;
mod source_tree;
mod sources;
mod stage;
mod step_container;
mod usage;
mod variables;

pub use builder::Builder;
pub use changes::apply_changes;
pub use context_sync::{ContextOwner, ContextSync};
pub use credentials::{Credentials, StaticCredentials};
pub use dialect::Dialect;
pub use emulation::supported_platforms;
pub use entitlement::{Entitlement, UnsupportedEntitlement};
pub use error::BuildError;
pub use events::{Event, EventKind, Position};
pub use request::{Context, NamedContext, Request, dockerfile_display_name};
pub use restriction::StackRestriction;
pub use result::{BuildResult, BuiltImage, PlatformTree};
pub use usage::{CacheRecord, PrunePolicy, RecordKind};
