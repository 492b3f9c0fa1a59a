//! Cluster API types: the protobuf messages that are stored, replicated and dispatched, with their accessors and
//! validation (IDs, task states, constraints, ports, sizes).
//!
//! This crate performs no I/O and contains no orchestration logic. All other crates depend on it, and it depends on none
//! of them.
#![forbid(unsafe_code)]

mod error_reason;
mod redact;
#[cfg(test)]
mod service_fields;
mod shared_changes;

pub mod audit;
pub mod auto_update;
pub mod autoscale;
pub mod backup;
pub mod canary;
pub mod certificate;
pub mod cgroup;
pub mod constraint;
pub mod cow_arc;
pub mod data_path;
pub mod defaults;
pub mod detach_keys;
pub mod docker_socket;
pub mod driver;
pub mod duration;
pub mod env_secret;
pub mod feature_gate;
pub mod file_target;
pub mod filter;
pub mod firewall;
pub mod gitops;
pub mod gpu;
pub mod grant;
mod grpc;
pub mod hook;
pub mod host_access;
pub mod hosts;
pub mod id;
pub mod image_access;
pub mod impersonation;
pub mod interface;
pub mod kernel;
pub mod latency;
pub mod limits;
pub mod log_driver;
pub mod log_export;
pub mod mount;
pub mod name;
pub mod natural_sort;
pub mod notification;
pub mod object;
pub mod port;
pub mod privileges;
mod problem;
pub mod proxy_node;
pub mod quota;
pub mod registry_content;
pub mod replica_read;
pub mod request_id;
pub mod resource;
pub mod route;
pub mod rpc;
pub mod runnable;
pub mod sanitize;
pub mod scanner;
pub mod signing;
pub mod size;
pub mod slot;
pub mod sops;
pub mod spec_diff;
pub mod stack;
pub mod static_address;
pub mod subnet;
pub mod template;
pub mod time;
pub mod timestamp;
pub mod trust;
pub mod userns;
pub mod volume;
pub mod volume_credentials;
pub mod vulnerability;

/// Code generated from `proto/`.
#[allow(clippy::all, missing_docs, rustdoc::all, reason = "generated code")]
mod generated {
    tonic::include_proto!("swarm.v1");
}

pub use driver::Driver;
pub use generated::*;
pub use object::TASK_LABEL;
