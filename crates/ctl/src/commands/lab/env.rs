//! `swarmctl lab env`.

use anyhow::Result;
use clap::Args;

use super::NameFlag;
use crate::output;

#[derive(Args, Debug)]
pub struct EnvFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Host name
    #[arg(value_name = "NODE")]
    node: String,
}

impl EnvFlags {
    /// Prints `export` commands for the shell to evaluate.
    pub async fn run(self) -> Result<()> {
        let node = self.node;
        let sockets = self.lab.with_lab(move |lab| {
            let (control, docker) = (lab.socket_path(&node)?, lab.docker_socket_path(&node)?);
            Ok([("SWARM_HOST", control), ("DOCKER_HOST", docker)])
        });
        for (variable, socket) in sockets.await? {
            let url = format!("unix://{}", socket.display());
            output::line(format_args!("export {variable}={}", shlex::try_quote(&url)?))?;
        }
        Ok(())
    }
}
