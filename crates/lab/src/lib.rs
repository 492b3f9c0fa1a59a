//! Many hosts on one machine. Each host is a network, mount and UTS namespace with an ordinary
//! `swarmd` in it, a state folder and an address on the lab's bridge.
//!
//! A lab only runs `swarmd` on its hosts. Callers make a cluster of them (`init`, `join`) by the control sockets of the hosts.
//! `swarmd` does not know that it is in a lab. All calls block.
//!
//! Everything that a lab makes has the lab's name or is in its folder, and namespaces are pinned to files there. So later
//! commands find it all, also after a crash. On the machine itself a lab makes one folder, one veth link and one cgroup.
//!
//! - [`labs`]: the folder of all labs: create, open, list, remove.
//! - [`lab`]: the operations on one lab.
//! - [`layout`]: the names of everything that a lab makes; pure.
//! - [`record`]: the record of a lab.
//! - [`subnet`]: the addresses of a lab; pure.
//! - [`network`]: the bridge, links to hosts, partitions.
//! - [`host`]: the namespaces of one host.
//! - [`daemon`]: the `swarmd` process of one host.
//! - [`removal`]: removes a lab in any state.
//! - [`cgroup`], [`mounts`], [`process`], [`lock`], [`tool`]: interfaces of the operating system.
#![forbid(unsafe_code)]

mod cgroup;
mod daemon;
mod error;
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
mod subnet;
mod tool;

pub use error::LabError;
pub use lab::{HostState, HostStatus, Lab};
pub use labs::{LabOptions, Labs, ROOT_ENV_VAR};
pub use lock::LockGuard;
pub use progress::{Progress, Step};
pub use record::{HostRecord, Role};
