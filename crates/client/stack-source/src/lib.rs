//! Reads stacks from untrusted sources: Git repositories, and Compose files that are submitted to the web UI. The work runs in
//! `swarmd-stack`, a confined and unprivileged process, so the daemon never runs `git` or parses YAML itself. See ADR 75.
//!
//! - [`StackHelper`]: the daemon's interface to the process.
//! - [`Checkout`]: the files of a commit, from which `swarm_client::deploy::Pipeline` reads build contexts.
//! - [`Converter`]: conversion of in-memory files, which `swarmctl ui` also uses.
//! - [`protocol`]: the messages between the daemon and the process.
//! - [`convert`]: the process's side of a conversion.
//! - [`sops`]: the messages for age keys and SOPS files.
//!
//! Only the binary uses `swarm-confine`, so that `swarmctl` does not require libseccomp. The same applies to `swarm-sops`.
#![forbid(unsafe_code)]

mod checkout;
pub mod convert;
mod converter;
mod error;
mod launcher;
pub mod limits;
mod process;
pub mod protocol;
mod repository;
pub mod sops;
mod stack;

pub use checkout::Checkout;
pub use converter::Converter;
pub use error::{ErrorKind, SourceError};
pub use launcher::{PROGRAM, StackHelper};
pub use repository::{Credentials, Repository, is_commit_id};
pub use stack::{ConvertRequest, ConvertedStack, LoadOptions};
