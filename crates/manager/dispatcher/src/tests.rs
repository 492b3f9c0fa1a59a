//! Dispatcher tests using a standalone store and paused time.

use std::time::Duration;

use swarm_api::{Node, NodeDescription, NodeState, Task, TaskState, TaskStatus, TaskStatusUpdate};
use swarm_orchestrator::testing::World;
use swarm_rpc::dispatcher_server::Dispatcher as Service;
use swarm_rpc::{AssignmentsMessage, HeartbeatRequest, SessionRequest};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status};

use super::*;
use crate::testing::*;

mod assignment_set;
mod cluster_reverts;
mod draining;
mod eviction;
mod fan_out;
mod machines;
mod pacing;
mod panics;
mod routes;
mod sessions;
mod static_addresses;
mod status_reports;
mod streaming;
mod volumes;
mod waking;

fn node_state(world: &World, node: &str) -> NodeState {
    world.get_node(node).status.unwrap().state()
}
