//! Node-local container engine: containers, volumes, logs, exec and health checks.
//!
//! The engine does not depend on the cluster crates and is used in-process by the agent. Each container has a
//! `swarmd-shim` process (a binary of this crate) that keeps it running across daemon restarts.

mod apparmor;
pub mod cdi;
pub mod cgroup;
pub mod cpu;
mod diff;
mod disk_usage;
pub mod docker_root;
mod engine;
mod error;
mod inode;
pub mod log;
pub mod mount_flags;
mod open_tree;
mod overwrite;
mod path;
pub mod plan;
pub mod plugin;
pub mod profile;
mod restricted_paths;
mod runtime_config;
pub mod shim;
mod signal;
pub mod spec;
mod state;
pub mod ulimit;
pub mod unix_socket;
pub mod volume;
pub mod wire;

pub use diff::{Change, ChangeKind};
pub use disk_usage::dir_size;
pub use engine::LogDrivers;
pub use engine::{
    Attachment, ContainerAction, ContainerEvent, DEFAULT_PATH, DEFAULT_STOP_GRACE_PERIOD, Engine,
    EngineConfig, HookError, ListedMount, Output, Rootfs, Sample, Session, SessionEvent,
    SessionInput, SessionTerminal, Traffic, TrafficCounters, VolumePause, WaitCondition,
    read_traffic,
};
pub use error::EngineError;
pub use log::{LogLine, LogOptions, LogStream};
pub use path::clean_path;
pub use restricted_paths::RestrictedPaths;
pub use runtime_config::RuntimeConfig;
pub use signal::parse_signal;
pub use spec::*;
pub use state::{
    CheckResult, Container, ContainerState, ExitStatus, HealthLog, HealthState, Phase,
};
pub use wire::{
    Command, FileAction, FileInfo, LifecycleHook, StreamOptions, TerminalSize, UnpackOptions,
};
