//! Engine integration tests, which run containers on a busybox root filesystem in a temporary
//! directory. They require root and the Debian package `busybox-static`.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests unwrap to assert success"
)]

mod canary;
mod commit;
mod confinement;
mod escape;
mod exec;
mod fake_plugin;
mod files;
mod isolation;
mod lifecycle;
mod memory_groups;
mod mounts;
mod node;
mod power_loss;
mod restore;
mod runtimes;
mod standalone;
mod start_cost;
mod storage;
mod userns;
mod volume_copies;
mod volume_plugins;
