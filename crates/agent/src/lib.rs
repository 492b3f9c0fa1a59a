//! The agent's half of a node: it runs the tasks that the managers assign, and goes on when no manager answers. It decides
//! nothing about the cluster: restarts, placement and addresses are the managers'.
//!
//! - [`session`](mod@session): the connection to the managers; [`assignment`]: what they have assigned.
//! - [`tasks`]: an actor for each task, which drives its container step by step and reports its state.
//! - [`networks`]: the node's networks and names, made equal to the assignments.
//! - [`guests`]: containers of the node's users that are in networks of the cluster.
//! - [`images`]: images from other nodes and from registries.
//! - [`doctor`]: whether what the networks promise is so.
//! - [`usage`]: what the node and its tasks use.
//! - `logs`, `peer_service`, `volume_service`: what managers, other nodes and the node's own users ask for.
#![forbid(unsafe_code)]

mod agent;
pub mod assignment;
mod attachment_set;
pub mod attachments;
pub mod describe;
pub mod doctor;
pub mod images;
mod local_state;
mod logs;
pub mod networks;
mod peer_service;
pub mod session;
pub mod session_state;
pub mod tasks;
pub mod usage;
mod volume_service;

pub use self::images::service::ImageService;
pub use agent::{Agent, AgentConfig, AgentError, remove_containers};
pub use describe::NodeInfo;
pub use local_state::LocalState;
pub use peer_service::PeerService;
pub use tasks::container::DockerSockets;
pub use tasks::report::StatusChange;
pub use volume_service::VolumeService;
