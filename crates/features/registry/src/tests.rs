//! Handlers and controllers on a store without Raft.

mod image_updates;
mod images;
mod reconciliation;

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_control::testing::stacks::*;
use swarm_control::testing::*;
use swarm_control::{ControlContext, cluster, secret, service};
use swarm_controller::clock::Clock;
use swarm_raft_store::{StoreError, Transaction};
use swarm_rpc::prelude::*;

use crate::deployment;
