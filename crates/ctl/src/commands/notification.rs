//! `swarmctl notification`: manages the targets that are notified of problems.

mod create;
mod ls;

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_rpc::{RemoveNotificationTargetRequest, TestNotificationTargetRequest};

use crate::batch;
use crate::client::{Client, call};

/// Subcommands of `swarmctl notification`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum NotificationCommand {
    /// Send problems to a webhook or by email, or request a heartbeat URL
    Create(Box<create::CreateFlags>),
    /// List notification targets and their delivery status
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove notification targets and their undelivered notifications
    #[command(alias = "remove")]
    Rm(Targets),
    /// Send a test notification
    Test(Targets),
}

// Arguments of the subcommands that operate on existing targets.
#[derive(Args, Debug)]
pub struct Targets {
    /// Names of the targets
    #[arg(value_name = "NOTIFICATION_TARGET", required = true)]
    targets: Vec<String>,
}

impl NotificationCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Rm(Targets { targets }) => {
                batch::apply(&targets, async |name| {
                    let request = RemoveNotificationTargetRequest { target: name.into() };
                    call!(client, remove_notification_target, request)
                })
                .await
            }
            Self::Test(Targets { targets }) => {
                batch::apply(&targets, async |name| {
                    let request = TestNotificationTargetRequest { target: name.into() };
                    call!(client, test_notification_target, request)
                })
                .await
            }
        }
    }
}
