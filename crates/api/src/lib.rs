//! The objects of a cluster: the protobuf messages that are stored, replicated and dispatched, with
//! their accessors. This crate performs no I/O and contains no orchestration logic.
//!
//! An edit here rebuilds nearly everything. Requests and services therefore belong in `swarm-rpc`,
//! and parsers and rules that are not methods of a message in `swarm-spec`.
#![forbid(unsafe_code)]

// Objects and their identity.
pub mod cause;
pub mod cow_arc;
pub mod crash;
pub mod feature_gate;
pub mod id;
pub mod name;
pub mod nat;
pub mod object;
pub mod outcome;
pub mod policy;
pub mod problem;
pub mod quota;
mod redact;
pub mod schema;
pub mod sign_in;
pub mod slot;
pub mod snapshots;
pub mod stack;
pub mod stack_clone;
pub mod stack_inputs;
pub mod version;

// Services and containers.
pub mod auto_update;
pub mod autoscale;
pub mod backup_exclusion;
pub mod cgroup;
pub mod constraint;
pub mod defaults;
pub mod deployment_failure;
pub mod docker_socket;
pub mod env_secret;
pub mod gpu;
pub mod hook;
pub mod host_access;
pub mod limits;
pub mod log_export;
pub mod mount;
pub mod observation;
pub mod one_off;
pub mod privileges;
pub mod readiness;
pub mod reboot;
pub mod replica_data;
pub mod restart_deadline;
pub mod runtime;
pub mod schedule;
pub mod task_check;
pub mod userns;
pub mod verification;
pub mod volume;

// Networks.
pub mod driver;
pub mod firewall;
pub mod floating_address;
pub mod interface;
mod network_policy;
pub mod port;
pub mod port_owner;
pub mod remote_access;
pub mod static_address;
pub mod subnet;

// HTTP ingress.
pub mod canary;
pub mod certificate;
pub mod latency;
pub mod proxy_node;
pub mod route;
pub mod site;

// Images and their trust.
pub mod image_access;
pub mod registry_content;
pub mod scanner;
pub mod signing;
pub mod trust;
pub mod vulnerability;

// Integrations.
pub mod gitops;
pub mod notification;

// Text and units.
pub mod duration;
pub mod natural_sort;
pub mod safe_defaults;
pub mod sanitize;
pub mod size;
pub mod time;
pub mod timestamp;
pub mod warning;

/// Code generated from `proto/api`.
#[allow(clippy::all, missing_docs, rustdoc::all, reason = "generated code")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/swarm.v1.rs"));
}

pub use driver::Driver;
pub use generated::*;
pub use object::TASK_LABEL;
pub use redact::{HIDDEN, REDACTED};
