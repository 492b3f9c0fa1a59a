//! The Git client of the builder and of followed stacks. Repositories and their servers are
//! hostile, so `git` runs in `swarmd-stack`, confined and without privileges. See
//! `docs/design/stacks.md`.
//!
//! - [`GitClient`]: resolves refs and fetches commits.
//! - [`Process`], [`protocol`] and [`limits`]: the connection to `swarmd-stack`, on which
//!   `swarm-stack-source` sends further requests.
//!
//! The code that runs in the process is in `swarm-git-sandbox`. It is a separate crate, so that
//! `swarmctl` does not require libseccomp. On macOS and Windows, this crate has only the types of
//! repositories and errors.
#![forbid(unsafe_code)]

#[cfg(target_os = "linux")]
mod client;
#[cfg(target_os = "linux")]
mod environment;
mod error;
#[cfg(target_os = "linux")]
pub mod limits;
#[cfg(target_os = "linux")]
mod process;
#[cfg(target_os = "linux")]
pub mod protocol;
mod repository;

#[cfg(target_os = "linux")]
pub use client::GitClient;
pub use error::{ErrorKind, SourceError};
#[cfg(target_os = "linux")]
pub use process::{PROGRAM, Process};
pub use repository::{Credentials, Repository, is_commit_id, split_credentials};
