//! Standalone containers: containers that are not managed by a task, such as containers created
//! with `docker run`.
//!
//! The engine runs these containers and records their [`swarm_engine::Owner`]. This crate adds exit
//! handling, links and DNS records, and sets up networking with [`swarm_sandbox`].
//!
//! The agent never manages standalone containers, and this crate never manages task containers.
//! Standalone containers do not require a cluster and keep running when the node leaves one.
//!
//! - [`host_config`]: per-container settings; [`restart`]: restart policies.
//! - [`cluster`]: the interface to the cluster; `attachments`: attachment to cluster networks.
//! - `start`, `stop`, `remove`: the container lifecycle.
//! - `endpoints`: addresses and sandbox configuration; `name_files`: hosts and resolv.conf;
//!   `links`: legacy links.
//! - `connect`: connecting and disconnecting networks; `dns`: DNS records.
//! - `shared_network`: the network mode `container:NAME`.
//! - `dial`: TCP connections to ports inside a container.
//! - `supervise`: exit handling, including exits that occurred while the daemon was down.
//! - `auto_start`: starts by the restart policy, with retries; `shutdown`: stopping all containers
//!   with the host.
//! - `dependencies`: what a container needs from other containers; [`order`]: the resulting start
//!   and stop order.
#![forbid(unsafe_code)]

mod attachments;
mod auto_start;
pub mod cluster;
mod connect;
mod containers;
mod dependencies;
mod dial;
mod dns;
mod endpoints;
mod error;
pub mod host_config;
mod links;
mod name_files;
pub mod order;
pub mod problems;
mod remove;
pub mod restart;
mod second_writer;
mod shared_network;
mod shutdown;
mod start;
mod stop;
mod supervise;

pub use containers::{Containers, ContainersConfig};
pub use error::ContainersError;
pub use links::HOST_NETWORK_LINK_CONFLICT;
pub use remove::IfRunning;
