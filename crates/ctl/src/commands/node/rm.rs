//! `swarmctl node rm`.

mod uninstall;

use anyhow::{Result, ensure};
use clap::Args;
use swarm_rpc::RemoveNodeRequest;

use crate::batch;
use crate::client::{Client, call};
use crate::commands::service::print_warnings;
use crate::input::accept::AcceptFlag;
use crate::provision::login::{Login, LoginFlags};
use uninstall::Uninstaller;

#[derive(Args, Debug)]
pub struct RmFlags {
    /// Remove a node even if it is not down. With --uninstall, skip draining and remove standalone
    /// containers
    #[arg(short, long)]
    force: bool,
    /// Drain the node, make it leave the cluster, and remove swarmd from its host over SSH
    #[arg(long)]
    uninstall: bool,
    #[command(flatten)]
    login: LoginFlags,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Node names or IDs, or USER@HOST with --uninstall
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

impl RmFlags {
    /// Removes each node from the swarm.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        if self.uninstall {
            let login = Login::new(&self.login).await?;
            let uninstaller = Uninstaller { client, login, force: self.force };
            return batch::apply(&self.nodes, async |name| uninstaller.remove(name).await).await;
        }

        let has_password = self.login.sudo_password_file.is_some();
        ensure!(!has_password, "--sudo-password-file requires --uninstall");

        batch::apply(&self.nodes, async |name| {
            let request = RemoveNodeRequest { node: name.to_owned(), force: self.force };
            print_warnings(&call!(client, remove_node, request)?.warnings);
            Ok(())
        })
        .await
    }
}
