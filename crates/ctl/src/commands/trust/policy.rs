//! `swarmctl trust policy`: manages the rules that decide which images may run.

mod add;
mod ls;
mod test;

use anyhow::Result;
use clap::{Args, Subcommand};
use swarm_rpc::RemoveTrustRuleRequest;

use crate::client::{Client, call};
use crate::{batch, output};

/// Subcommands of `swarmctl trust policy`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum PolicyCommand {
    /// Add a rule for the images of a registry or repository
    Add(add::AddFlags),
    /// List the rules
    #[command(alias = "list")]
    Ls(ls::LsFlags),
    /// Remove rules
    #[command(alias = "remove")]
    Rm(RmFlags),
    /// Check whether the policy allows images, without running them
    Test(test::TestFlags),
}

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Prefixes of the rules
    #[arg(value_name = "TRUST_RULE", required = true)]
    prefixes: Vec<String>,
}

impl PolicyCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Add(flags) => flags.run(client).await,
            Self::Ls(flags) => flags.run(client).await,
            Self::Test(flags) => flags.run(client).await,
            Self::Rm(RmFlags { prefixes }) => {
                batch::apply(&prefixes, async |prefix| remove(client, prefix).await).await
            }
        }
    }
}

async fn remove(client: &Client, prefix: &str) -> Result<()> {
    let request = RemoveTrustRuleRequest { prefix: prefix.to_owned() };
    print_warnings(&call!(client, remove_trust_rule, request)?.warnings);
    Ok(())
}

pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        output::warning(warning);
    }
}
