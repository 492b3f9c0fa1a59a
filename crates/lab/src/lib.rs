//! Multi-host test environment on a single machine. Each host consists of network, mount and UTS
//! namespaces running an unmodified `swarmd`, with a state directory and an address on the lab
//! bridge.
//!
//! A lab only starts `swarmd` on each host. Callers form a cluster (`init`, `join`) through the
//! hosts' control sockets. `swarmd` contains no lab-specific code, and detects its addresses as
//! on a real host. All functions are blocking.
//!
//! All resources are either named after the lab or stored in its directory, where namespaces are
//! also pinned to files. Later commands can therefore locate them, even after a crash. Outside its
//! namespaces, a lab creates one directory, one veth link and one cgroup.
//!
//! Start with [`Labs`], which creates, opens, lists and removes labs. [`Lab`] operates on a single
//! lab. [`DockerLabs`] and [`DockerLab`] do the same with containers as hosts, without root but
//! also without topologies and faults. The private modules are:
//!
//! - `docker`: that driver. It uses only `error`, `progress`, `record`, `site`, `status` and
//!   `subnet`. The other modules are compiled only for Linux.
//! - `status`: the state of a host.
//! - `layout`: paths and names of lab resources (no I/O).
//! - `record`: persistent lab configuration.
//! - `subnet`: address allocation (no I/O).
//! - `site`: topologies (no I/O).
//! - `network`: bridges, routers and host links.
//! - `fault`: the catalog of faults.
//! - `host`: host namespaces.
//! - `daemon`: the `swarmd` process on a host.
//! - `removal`: teardown of a lab in any state.
//! - `cgroup`, `mounts`, `process`, `lock`, `tool`: operating system helpers.
#![forbid(unsafe_code)]
#![cfg_attr(
    not(target_os = "linux"),
    expect(dead_code, reason = "only the namespace driver uses parts of the shared modules")
)]

#[cfg(target_os = "linux")]
mod cgroup;
#[cfg(target_os = "linux")]
mod daemon;
mod docker;
mod error;
#[cfg(target_os = "linux")]
mod fault;
#[cfg(target_os = "linux")]
mod host;
#[cfg(target_os = "linux")]
mod lab;
#[cfg(target_os = "linux")]
mod labs;
#[cfg(target_os = "linux")]
mod layout;
#[cfg(target_os = "linux")]
mod lock;
#[cfg(target_os = "linux")]
mod mounts;
#[cfg(target_os = "linux")]
mod network;
#[cfg(target_os = "linux")]
mod process;
mod progress;
#[cfg(target_os = "linux")]
mod reboot;
mod record;
#[cfg(target_os = "linux")]
mod removal;
mod site;
mod status;
mod subnet;
#[cfg(target_os = "linux")]
mod tool;

pub use docker::{DockerLab, DockerLabs, DockerOptions, PublishedPort};
pub use error::LabError;
#[cfg(target_os = "linux")]
pub use fault::delay::delay_packets;
#[cfg(target_os = "linux")]
pub use fault::{Fault, FaultKind, Protocol};
#[cfg(target_os = "linux")]
pub use lab::Lab;
#[cfg(target_os = "linux")]
pub use labs::{LabOptions, Labs, ROOT_ENV_VAR};
#[cfg(target_os = "linux")]
pub use lock::LockGuard;
pub use progress::{ProgressCallback, ProgressEvent};
pub use record::{HostRecord, Role};
pub use site::{Site, Topology};
pub use status::{HostState, HostStatus};
