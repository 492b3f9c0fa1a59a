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
            Ok([
                ("SWARM_HOST", lab.socket_path(&node)?),
                ("DOCKER_HOST", lab.docker_socket_path(&node)?),
            ])
        });

        for (variable, socket) in sockets.await? {
            let url = format!("unix://{}", socket.display());
            output::line(format_args!("export {variable}={}", shlex::try_quote(&url)?))?;
        }
        Ok(())
    }
}
