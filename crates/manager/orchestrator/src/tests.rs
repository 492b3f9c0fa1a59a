//! Tests of whole passes, on the simulated cluster of [`crate::testing`].

use std::collections::BTreeMap;

use futures::executor::block_on;
use swarm_api::object::Stored;
use swarm_api::{
    Cluster, ContainerSpec, EndpointSpec, Network, NetworkAttachmentConfig, NetworkSpec, Node,
    NodeAvailability, NodeState, PortConfig, ReplicatedMode, RestartPolicy, Service, ServiceSpec,
    Task, TaskSpec, TaskState, UpdateConfig, UpdateState, service_spec,
};
use swarm_raft_store::Store;

use super::{Plan, Scope, compute_plan};
use crate::job;
use crate::testing::*;

mod allocation;
mod canary;
mod dependencies;
mod dependents;
mod global;
mod handover;
mod jobs;
mod orphans;
mod panics;
mod placement;
mod prefetch;
mod property;
mod readiness;
mod rebalance;
mod replicated;
mod restarts;
mod routes;
mod runner;
mod singletons;
mod sleeping;
mod stack_policies;
mod static_addresses;
mod trust;
mod unreachable;
mod update_availability;
mod updates;
mod volumes;
