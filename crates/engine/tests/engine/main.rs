//! The engine against the real kernel: containers of a busybox root file system, made in a
//! temporary directory. Needs root and the Debian package `busybox-static`; says so and passes
//! when either is missing.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "tests state their expectations by unwrapping"
)]

mod canary;
mod commit;
mod confinement;
mod escape;
mod exec;
mod files;
mod isolation;
mod lifecycle;
mod mounts;
mod node;
mod power_cut;
mod restore;
mod standalone;
mod storage;
mod userns;
