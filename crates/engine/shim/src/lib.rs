//! The container runtime, and `swarmd-shim`, the process that supervises one container.
//!
//! The engine writes a [`plan`] and starts the shim. [`runtime`] creates the container from the
//! plan, writes its output to the [`log`] and answers the requests of [`wire`]. The other modules
//! are the kernel interfaces and formats that both sides use.
//!
//! The shim forks, so it must remain single-threaded: this crate has no async code. It knows an
//! image only as a list of directories.

pub mod apparmor;
pub mod cgroup;
pub mod error;
pub mod exit;
pub mod free_space;
pub mod inode;
pub mod layer_writer;
pub mod log;
pub mod mount_flags;
pub mod oci_runtime;
pub mod open_tree;
pub mod output;
pub mod overwrite;
pub mod path;
pub mod placeholder;
pub mod plan;
pub mod profile;
pub mod restricted_paths;
pub mod runtime;
pub mod spec;
pub mod ulimit;
pub mod wire;
