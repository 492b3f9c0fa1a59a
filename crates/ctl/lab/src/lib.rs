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
//! lab. [`DockerLabs`] and [`DockerLab`] do the same with containers as hosts, without root but also
//! without topologies and faults. The private modules are:
//!
//! - `docker`: that driver. It uses only `error`, `progress`, `record`, `site`, `status` and
//!   `subnet`, none of which needs Linux.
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

mod cgroup;
mod daemon;
mod docker;
mod error;
mod fault;
mod host;
mod lab;
mod labs;
mod layout;
mod lock;
mod mounts;
mod network;
mod process;
mod progress;
mod record;
mod removal;
mod site;
mod status;
mod subnet;
mod tool;

pub use docker::{DockerLab, DockerLabs, DockerOptions, PublishedPort};
pub use error::LabError;
pub use fault::delay::delay_packets;
pub use fault::{Fault, FaultKind, Protocol};
pub use lab::Lab;
pub use labs::{LabOptions, Labs, ROOT_ENV_VAR};
pub use lock::LockGuard;
pub use progress::{ProgressCallback, ProgressEvent};
pub use record::{HostRecord, Role};
pub use site::{Site, Topology};
pub use status::{HostState, HostStatus};
