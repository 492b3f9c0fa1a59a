//! `swarmctl lab env`.

use anyhow::Result;
use clap::Args;

use super::NameFlag;
use super::driver::AnyLab;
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
        let variables = self.lab.with_any_lab(move |lab| variables(&lab, &node)).await?;

        for (variable, value) in variables {
            output::line(format_args!("export {variable}={}", shlex::try_quote(&value)?))?;
        }
        Ok(())
    }
}

fn variables(lab: &AnyLab, node: &str) -> Result<[(&'static str, String); 2]> {
    Ok(match lab {
        AnyLab::Namespace(lab) => [
            ("SWARM_HOST", lab.socket_url(node)?),
            ("DOCKER_HOST", format!("unix://{}", lab.docker_socket_path(node)?.display())),
        ],
        // `docker` keeps using the engine that runs the lab, where the next lab belongs too.
        AnyLab::Docker(lab) => [
            ("SWARM_HOST", format!("tcp://{}", lab.api_address(node)?)),
            ("SWARM_CERT_PATH", lab.cert_dir().display().to_string()),
        ],
    })
}
