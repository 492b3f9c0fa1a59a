//! The container engine of one node: containers, images, volumes, logs, exec and health.
//!
//! The engine does not depend on the cluster's crates. The agent uses it within the daemon. Each container has a process
//! `swarmd-shim` (a binary of this crate), which keeps the container running while the daemon restarts.

mod apparmor;
pub mod cdi;
pub mod cgroup;
mod diff;
mod disk_usage;
mod engine;
mod error;
mod excerpt;
pub mod image;
mod inode;
pub mod log;
pub mod plan;
pub mod profile;
mod removal;
pub mod shim;
pub mod spec;
mod state;
pub mod ulimit;
pub mod volume;
pub mod wire;

pub use diff::{Change, ChangeKind};
pub use disk_usage::size_of;
pub use engine::{
    Attachment, Condition, ContainerAction, ContainerEvent, Counters, DEFAULT_PATH, Engine,
    EngineConfig, Output, Rootfs, STOP_GRACE, Sample, Session, SessionEvent, SessionInput,
    SessionTerminal, Traffic, read_traffic, signal,
};
pub use error::EngineError;
pub use log::{LogLine, LogOptions, LogStream};
pub use removal::remove as remove_dir;
pub use spec::*;
pub use state::{
    CheckResult, Container, ContainerState, ExitStatus, HealthLog, HealthState, Phase,
};
pub use wire::{Command, FileAction, FileInfo, Streams, TerminalSize};
