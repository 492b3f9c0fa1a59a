//! Node-local container engine: containers, volumes, logs, exec and health checks.
//!
//! The engine does not depend on the cluster crates and is used in-process by the agent. Each
//! container has a `swarmd-shim` process ([`swarm_shim`]) that keeps it running across daemon
//! restarts.

pub mod apparmor;
pub mod cdi;
pub mod cpu;
mod diff;
mod disk_usage;
pub mod docker_root;
mod engine;
mod error;
pub mod image_gc;
pub mod log;
pub mod plugin;
mod runtime_config;
mod signal;
pub mod spec;
mod state;
pub mod unix_socket;
pub mod volume;

pub use diff::{Change, ChangeKind};
pub use disk_usage::dir_size;
pub use engine::pressure::{NetworkMounts, Pressure, PressureSources};
pub use engine::{
    Attachment, ContainerAction, ContainerEvent, DEFAULT_PATH, DEFAULT_STOP_GRACE_PERIOD, Engine,
    EngineConfig, HookError, ListedMount, Output, Rootfs, Sample, Session, SessionEvent,
    SessionInput, SessionTerminal, Traffic, TrafficCounters, VolumePause, WaitCondition,
    read_traffic,
};
pub use engine::{CACHE_MOUNT_DIR, LOG_ARCHIVE_DIR, LogDrivers, LogRetention};
pub use error::EngineError;
pub use log::{LogLine, LogOptions, LogStream};
pub use runtime_config::{RuntimeConfig, UnknownRuntime};
pub use signal::{InvalidSignal, parse_signal};
pub use spec::*;
pub use state::{CheckResult, Container, ContainerState, HealthLog, HealthState, Phase};
pub use swarm_shim::exit::ExitStatus;
pub use swarm_shim::oci_runtime::OciRuntime;
pub use swarm_shim::path::clean_path;
pub use swarm_shim::restricted_paths::RestrictedPaths;
pub use swarm_shim::{cgroup, mount_flags, placeholder, plan, profile, ulimit, wire};
pub use wire::{
    Command, FileAction, FileInfo, LifecycleHook, StreamOptions, TerminalSize, UnpackOptions,
};
