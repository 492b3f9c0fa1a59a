//! The settings of a task's container: resources, mounts, privileges and access to the host.

pub mod cgroup;
pub mod docker_socket;
pub mod env_secret;
pub mod gpu;
pub mod hook;
pub mod host_access;
pub mod mount;
pub mod privileges;
pub mod runtime;
pub mod safe_defaults;
pub mod userns;
