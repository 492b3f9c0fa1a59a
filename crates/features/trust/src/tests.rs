//! Requests to a control API with image admission.

mod enforcement;
mod signing_keys;

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_control::testing::stacks::*;
use swarm_control::testing::*;
use swarm_control::{ControlContext, cluster, dry_run, service};
use swarm_raft_store::Transaction;
use swarm_rpc::prelude::*;
