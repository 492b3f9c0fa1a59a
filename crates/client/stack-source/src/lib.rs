//! Reads stacks from untrusted sources: Git repositories, and Compose files that are submitted to
//! the web UI. The work runs in `swarmd-stack`, a confined and unprivileged process, so the daemon
//! never runs `git` or parses YAML itself. See `docs/design/stacks.md`.
//!
//! - [`StackHelper`]: the daemon's interface to the process.
//! - [`Checkout`]: the files of a commit, from which `swarm_client::deploy::Pipeline` reads build
//!   contexts.
//! - [`CheckoutCache`]: keeps these files for the next commit.
//! - [`Converter`]: conversion of in-memory files, which `swarmctl ui` also uses.
//! - [`catalog`]: the templates in a repository.
//! - [`protocol`]: the messages between the daemon and the process.
//! - [`convert`]: the process's side of a conversion.
//! - [`sops`]: the messages for age keys and SOPS files.
//!
//! The program's code is in `swarm-stack-helper`, so that the daemon and `swarmctl` do not depend on the
//! libraries that only the binary uses, such as `age`.
//!
//! The confinement requires Linux. On other platforms, this crate has only the types of a conversion
//! and a [`Converter`] that rejects every request.
#![forbid(unsafe_code)]

#[cfg(target_os = "linux")]
mod cache;
#[cfg(target_os = "linux")]
pub mod catalog;
#[cfg(target_os = "linux")]
mod checkout;
#[cfg(target_os = "linux")]
pub mod convert;
#[cfg_attr(not(target_os = "linux"), path = "converter/unsupported.rs")]
mod converter;
#[cfg(target_os = "linux")]
mod launcher;
#[cfg(target_os = "linux")]
pub mod protocol;
#[cfg(target_os = "linux")]
pub mod sops;
mod stack;

#[cfg(target_os = "linux")]
pub use cache::CheckoutCache;
#[cfg(target_os = "linux")]
pub use checkout::Checkout;
pub use converter::Converter;
#[cfg(target_os = "linux")]
pub use launcher::StackHelper;
pub use stack::{
    ConvertRequest, ConvertedStack, Fallback, LoadOptions, ServiceSettings, SettingsRequest,
};
pub use swarm_compose::dotenv;
pub use swarm_compose::settings::{ENVIRONMENT_PREFIX, Settings};
#[cfg(target_os = "linux")]
pub use swarm_git::PROGRAM;
pub use swarm_git::{Credentials, ErrorKind, Repository, SourceError};
