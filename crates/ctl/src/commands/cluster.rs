//! `swarmctl cluster` (alias `swarmctl swarm`), and the top-level commands about the whole cluster,
//! such as `swarmctl doctor`. Only `init` and `join` are in both places.

mod ca;
mod doctor;
mod edit;
mod http_flags;
mod info;
mod init;
mod join;
mod join_token;
mod leave;
mod log_flags;
mod port_note;
mod rebalance;
mod reboot;
mod recover;
mod remote_flags;
mod set_managers;
mod snapshot;
mod support_bundle;
mod unlock;
mod unlock_key;
mod update;
mod upgrade;
mod what_if;

use anyhow::Result;
use clap::{Subcommand, ValueEnum};
use swarm_api::NodeAvailability;

use crate::client::Client;
use crate::client::target::DaemonTarget;

pub use edit::{get_cluster, update_cluster};
pub use join_token::{create_token, join_command, join_token};
pub use port_note::port_note;
pub use remote_flags::DEFAULT_UI_PORT;
use set_managers::SetManagersFlags;

/// Commands that make a node part of a cluster, both at the top level and under `cluster`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum SetupCommand {
    /// Initialize a cluster with this node, or a host reached over SSH, as the first manager
    Init(Box<init::InitFlags>),
    /// Join a cluster as a worker or manager
    Join(join::JoinFlags),
}

/// Top-level commands about the whole cluster.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ClusterCommand {
    /// Show the problems of the cluster or of an application, with their remedies
    Doctor(Box<doctor::DoctorFlags>),
    /// Collect logs, state and kernel settings from the nodes into an archive
    SupportBundle(support_bundle::SupportBundleFlags),
    /// Simulate the effect of a change on task placement
    #[command(subcommand)]
    WhatIf(what_if::WhatIfCommand),
    /// Redistribute tasks evenly across nodes
    Rebalance(rebalance::RebalanceFlags),
    /// Display node and cluster information
    Info(info::InfoFlags),
}

/// Subcommands of `cluster`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum ClusterGroupCommand {
    #[command(flatten)]
    Setup(SetupCommand),
    /// Display, create or rotate join tokens
    JoinToken(join_token::JoinTokenFlags),
    /// Leave the cluster
    Leave(leave::LeaveFlags),
    /// Update the cluster configuration
    Update(Box<update::UpdateFlags>),
    /// Display or rotate the root CA
    Ca(ca::CaFlags),
    /// Unlock this manager after a restart
    Unlock(unlock::UnlockFlags),
    /// Display or rotate the manager unlock key
    UnlockKey(unlock_key::UnlockKeyFlags),
    /// Manage snapshots of the cluster state
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Upgrade all nodes to a signed release, without restarting tasks
    Upgrade(upgrade::UpgradeFlags),
    /// Reboot the hosts one at a time, and wait for their services in between
    Reboot(reboot::RebootFlags),
    /// Recover a cluster offline from a snapshot or a manager's state directory
    Recover(recover::RecoverFlags),
    /// Set the manager addresses of this node after all managers have moved
    SetManagers(SetManagersFlags),
}

impl ClusterGroupCommand {
    /// Runs the subcommand, connecting to `target` only if it requires a daemon.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        match self {
            Self::Setup(command) => command.run(target).await,
            Self::JoinToken(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Leave(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Update(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Ca(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Unlock(flags) => flags.run(&Client::connect(target).await?).await,
            Self::UnlockKey(flags) => flags.run(&Client::connect(target).await?).await,
            Self::SetManagers(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Snapshot(command) => command.run(target).await,
            Self::Upgrade(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Reboot(flags) => flags.run(&Client::connect(target).await?).await,
            Self::Recover(flags) => flags.run(),
        }
    }
}

impl SetupCommand {
    /// Runs the subcommand. `init` connects to `target` only if it requires a daemon.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        match self {
            Self::Init(flags) => flags.run(target).await,
            Self::Join(flags) => flags.run(&Client::connect(target).await?).await,
        }
    }
}

impl ClusterCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Doctor(flags) => flags.run(client).await,
            Self::SupportBundle(flags) => flags.run(client).await,
            Self::WhatIf(command) => command.run(client).await,
            Self::Rebalance(flags) => flags.run(client).await,
            Self::Info(flags) => flags.run(client).await,
        }
    }
}

/// Scheduling availability of a node.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum Availability {
    /// Accept new tasks
    Active,
    /// Keep existing tasks but accept no new tasks
    Pause,
    /// Move existing tasks to other nodes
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

/// Role of a node.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum Role {
    /// Run tasks
    Worker,
    /// Run tasks and manage the cluster state
    Manager,
}

impl Role {
    /// Returns the lowercase role name.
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
