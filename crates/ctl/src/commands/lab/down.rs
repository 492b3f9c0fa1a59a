//! `swarmctl lab down`.

use anyhow::Result;
use clap::Args;
use swarm_lab::DockerLabs;
use tokio::task::spawn_blocking;

use super::driver::Driver;
use super::{NameFlag, namespace, print_step};

#[derive(Args, Debug)]
pub struct DownFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Driver of the lab, which is required only for a Docker lab of another user
    #[arg(long, value_enum)]
    driver: Option<Driver>,
}

impl DownFlags {
    /// Removes the lab, even if it is incomplete.
    pub async fn run(self) -> Result<()> {
        let name = self.lab.name;
        let removal =
            spawn_blocking(move || match self.driver.unwrap_or_else(|| Driver::of(&name)) {
                Driver::Namespace => namespace::remove(&name),
                Driver::Docker => DockerLabs::for_user()?.remove(&name, &print_step),
            });
        Ok(removal.await??)
    }
}
