//! The Git client of the builder and of followed stacks. Repositories and their servers are
//! hostile, so `git` runs in `swarmd-stack`, confined and without privileges. See
//! `docs/design/stacks.md`.
//!
//! - [`GitClient`]: resolves refs and fetches commits.
//! - [`Process`], [`protocol`] and [`limits`]: the connection to `swarmd-stack`, on which
//!   `swarm-stack-source` sends further requests.
//!
//! The code that runs in the process is in `swarm-git-sandbox`. It is a separate crate, so that
//! `swarmctl` does not require libseccomp.
#![forbid(unsafe_code)]

mod client;
mod environment;
mod error;
pub mod limits;
mod process;
pub mod protocol;
mod repository;

pub use client::GitClient;
pub use error::{ErrorKind, SourceError};
pub use process::{PROGRAM, Process};
pub use repository::{Credentials, Repository, is_commit_id, split_credentials};
