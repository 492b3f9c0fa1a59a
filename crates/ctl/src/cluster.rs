//! Commands on the cluster and this node's membership. All of them are under `swarmctl cluster`, also called `swarmctl
//! swarm`. Those of [`ClusterCommand`] can be given without that word: `swarmctl init`.

mod ca;
mod doctor;
mod edit;
mod explain;
mod info;
mod init;
mod join;
mod join_token;
mod leave;
mod rebalance;
mod recover;
mod set_managers;
mod snapshot;
mod unlock;
mod unlock_key;
mod update;
mod what_if;

use anyhow::Result;
use clap::{Subcommand, ValueEnum};
use swarm_api::NodeAvailability;

use crate::client::Client;
use crate::target::Target;

pub use edit::get_cluster;
pub use join_token::{join_command, token};
pub use set_managers::SetManagersFlags;

/// The commands that need no `cluster` before them.
#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Make a cluster with this node as its first manager
    Init(Box<init::InitFlags>),
    /// Join this node to a cluster
    Join(join::JoinFlags),
    /// Show or rotate the token that lets nodes join
    JoinToken(join_token::JoinTokenFlags),
    /// Take this node out of its cluster
    Leave(leave::LeaveFlags),
    /// Change settings of the cluster
    Update(update::UpdateFlags),
    /// Show the cluster's root certificate, or replace it
    Ca(ca::CaFlags),
    /// Have every node try its networks, and say what is wrong
    Doctor(doctor::DoctorFlags),
    /// Say why a task is where it is, or nowhere: node by node
    Explain(explain::ExplainFlags),
    /// Say what would become of tasks, and change nothing
    #[command(subcommand)]
    WhatIf(what_if::WhatIfCommand),
    /// Move tasks so that nodes are more equal, after some have joined or come back
    Rebalance(rebalance::RebalanceFlags),
    /// Show this node and its cluster
    Info(info::InfoFlags),
    /// Unlock this manager after a restart
    Unlock(unlock::UnlockFlags),
    /// Show or rotate the key that unlocks managers
    UnlockKey(unlock_key::UnlockKeyFlags),
}

/// All commands on the cluster.
#[derive(Subcommand, Debug)]
pub enum ClusterGroupCommand {
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Copies of the whole state
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Make a cluster anew from a snapshot, or from what a manager left, while no manager runs
    Recover(recover::RecoverFlags),
    /// Tell this node where managers are now, if all that it knew have moved
    #[command(alias = "reach")]
    SetManagers(SetManagersFlags),
}

impl ClusterGroupCommand {
    /// Runs the command. Some need no daemon, so the connection to `target` is made here.
    pub async fn run(self, target: &Target) -> Result<()> {
        match self {
            Self::Cluster(command) => command.run(&Client::connect(target).await?).await,
            Self::SetManagers(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Snapshot(command) => command.run(target).await,
            Self::Recover(flags) => flags.run(),
        }
    }
}

impl ClusterCommand {
    /// Runs it.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Init(flags) => flags.run(client).await,
            Self::Join(flags) => flags.run(client).await,
            Self::JoinToken(flags) => flags.run(client).await,
            Self::Leave(flags) => flags.run(client).await,
            Self::Update(flags) => flags.run(client).await,
            Self::Ca(flags) => flags.run(client).await,
            Self::Doctor(flags) => flags.run(client).await,
            Self::Explain(flags) => flags.run(client).await,
            Self::WhatIf(command) => command.run(client).await,
            Self::Rebalance(flags) => flags.run(client).await,
            Self::Info(flags) => flags.run(client).await,
            Self::Unlock(flags) => flags.run(client).await,
            Self::UnlockKey(flags) => flags.run(client).await,
        }
    }
}

/// Whether a node takes tasks.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum Availability {
    /// Takes tasks
    Active,
    /// Keeps its tasks, takes no new ones
    Pause,
    /// Its tasks move elsewhere
    Drain,
}

impl From<Availability> for NodeAvailability {
    fn from(availability: Availability) -> Self {
        match availability {
            Availability::Active => Self::Active,
            Availability::Pause => Self::Pause,
            Availability::Drain => Self::Drain,
        }
    }
}

/// Which of the two kinds of node.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum Role {
    /// Runs tasks
    Worker,
    /// Also keeps the cluster's state
    Manager,
}

impl Role {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}

impl From<Role> for swarm_api::NodeRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Worker => Self::Worker,
            Role::Manager => Self::Manager,
        }
    }
}
