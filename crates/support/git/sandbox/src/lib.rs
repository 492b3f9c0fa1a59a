//! The part of the Git client that runs in `swarmd-stack`. No other code runs `git`.
//!
//! - [`confinement`]: the namespaces, mounts and user of the process and of `git`.
//! - [`fetch`]: resolves a ref, or checks out a commit in memory.
//! - [`clone`]: writes a commit and its submodules to a directory of the host.
//! - `worktree`: updates the files of an earlier checkout.
//! - `git`, `http` and `ssh`: the configuration and errors of `git` and its transports.
#![forbid(unsafe_code)]

pub mod clone;
pub mod confinement;
pub mod fetch;
mod git;
mod http;
mod ssh;
mod submodule;
mod worktree;
