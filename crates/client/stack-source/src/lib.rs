//! Reads stacks from untrusted sources: Git repositories, and Compose files that are submitted to
//! the web UI. The work runs in `swarmd-stack`, a confined and unprivileged process, so the daemon
//! never runs `git` or parses YAML itself. See `docs/design/stacks.md`.
//!
//! - [`StackHelper`]: the daemon's interface to the process.
//! - [`Checkout`]: the files of a commit, from which `swarm_client::deploy::Pipeline` reads build
//!   contexts.
//! - [`CheckoutCache`]: keeps these files for the next commit.
//! - [`Converter`]: conversion of in-memory files, which `swarmctl ui` also uses.
//! - [`protocol`]: the messages between the daemon and the process.
//! - [`convert`]: the process's side of a conversion.
//! - [`sops`]: the messages for age keys and SOPS files.
//!
//! Only the binary uses `swarm-git-sandbox`, so that `swarmctl` does not require libseccomp. The
//! same applies to `swarm-sops`.
#![forbid(unsafe_code)]

mod cache;
mod checkout;
pub mod convert;
mod converter;
mod launcher;
pub mod protocol;
pub mod sops;
mod stack;

pub use cache::CheckoutCache;
pub use checkout::Checkout;
pub use converter::Converter;
pub use launcher::StackHelper;
pub use stack::{ConvertRequest, ConvertedStack, LoadOptions};
pub use swarm_git::{Credentials, ErrorKind, PROGRAM, Repository, SourceError};
