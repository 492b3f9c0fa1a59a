//! The node agent. Runs the tasks assigned by the managers and keeps them running while no manager
//! is reachable. Restarts, placement and address allocation are decided by the managers.
//!
//! - [`session`](mod@session): the connection to the managers; [`assignment`]: the current
//!   assignments.
//! - [`tasks`]: one actor per task, which drives its container and reports its status.
//! - [`networks`]: reconciles the node's networks and DNS records with the assignments.
//! - `sites`: verifies the local addresses of peers behind NAT.
//! - [`http_proxy`]: runs and configures `swarmd-proxy`.
//! - [`attachments`]: standalone containers attached to cluster networks.
//! - [`images`]: image transfer from other nodes and registries.
//! - [`volumes`]: copies of managed volumes, and their moves and backups.
//! - [`doctor`]: the problems of the node.
//! - [`disk_pressure`]: the monitor of free disk space. `disk_survey` finds what uses it.
//! - [`host_shutdown`]: stopping the tasks when the host shuts down.
//! - [`machine`]: the evidence that this machine is not a copy of another.
//! - [`usage`]: resource usage of the node and its tasks.
//! - `logs`, `peer_service`: requests from managers and other nodes.
#![forbid(unsafe_code)]

mod agent;
pub mod assignment;
mod attachment_set;
pub mod attachments;
pub mod describe;
pub mod disk_pressure;
mod disk_survey;
pub mod doctor;
pub mod host_shutdown;
pub mod http_proxy;
pub mod images;
mod local_state;
mod logs;
pub mod machine;
pub mod networks;
mod peer_service;
pub mod session;
pub mod session_state;
mod sites;
pub mod task_label;
pub mod tasks;
pub mod usage;
pub mod volumes;

pub use self::images::service::ImageService;
pub use agent::{
    Agent, AgentConfig, AgentError, end_volume_operations, remove_containers, stored_host_ports,
};
pub use describe::NodeInfo;
pub use local_state::LocalState;
pub use peer_service::PeerService;
pub use tasks::container::DockerSockets;
pub use tasks::status_queue::StatusChange;

/// Label of the containers of tasks that a stack policy restricts. Operators control their other
/// labels, but cannot remove this one.
pub const RESTRICTED_LABEL: &str = "com.docker.swarm.task.restricted";
