//! Plans a migration without a cluster, from the socket of a Docker manager.

use std::fmt::{Display, Formatter};
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::str::FromStr;

use anyhow::{Context, Error, Result, bail};
use futures::{FutureExt, future};
use swarm_api::text::sanitize::escape_single_line;
use swarm_client::ssh::Destination;
use swarm_docker_source::{
    AnonymousVolume, AssessedStack, Connection, Docker, DockerError, Snapshot, Target, assess,
};
use swarm_rpc::{MigrationChoices, MigrationPlan};

use crate::output;

/// The address of a Docker manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Unix(PathBuf),
    Ssh(Destination),
}

impl FromStr for Source {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text.split_once("://") {
            Some(("unix", path)) if path.starts_with('/') => Ok(Self::Unix(path.into())),
            Some(("ssh", _)) => Ok(Self::Ssh(text.parse()?)),
            _ => bail!("expected unix:///PATH or ssh://[USER@]HOST[:PORT]"),
        }
    }
}

impl Display for Source {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Ssh(destination) => write!(f, "ssh://{destination}"),
        }
    }
}

impl Source {
    /// Reads and assesses the Docker Swarm. Changes nothing.
    pub async fn plan(&self, choices: MigrationChoices) -> Result<MigrationPlan> {
        let docker = self.to_client();
        let snapshot = Snapshot::read(&docker).await;
        let snapshot = snapshot.with_context(|| format!("failed to read the swarm at {self}"))?;

        let target = Target { choices, ..Target::default() };
        let mut assessment = assess(&snapshot, &target);
        if let Err(error) = measure_volumes(&docker, &mut assessment.stacks, &target.choices).await
        {
            let error = error.to_string();
            output::warning(format_args!(
                "failed to measure the volumes: {}",
                escape_single_line(&error)
            ));
        }
        Ok(assessment.to_plan())
    }

    fn to_client(&self) -> Docker {
        match self.clone() {
            Self::Unix(path) => Docker::unix(path),
            Self::Ssh(host) => Docker::new(move || future::ready(connect_ssh(&host)).boxed()),
        }
    }
}

/// Opens a connection as the Docker CLI does. If the login or `docker` fails, `ssh` prints the
/// reason and the connection closes.
fn connect_ssh(host: &Destination) -> io::Result<Box<dyn Connection>> {
    let mut ssh = host
        .command(&[], "docker system dial-stdio")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("failed to run ssh: {error}")))?;
    let (Some(input), Some(output)) = (ssh.stdin.take(), ssh.stdout.take()) else {
        return Err(io::Error::other("failed to open stdin and stdout of ssh"));
    };

    // ssh exits when its stdin is closed.
    tokio::spawn(async move { ssh.wait().await });
    Ok(Box::new(tokio::io::join(output, input)))
}

/// Names the anonymous volumes on the manager's host, and sets the size of each stack whose volumes
/// are all on that host. The other hosts cannot be reached through the manager.
async fn measure_volumes(
    docker: &Docker,
    stacks: &mut [AssessedStack],
    choices: &MigrationChoices,
) -> Result<(), DockerError> {
    for volume in AnonymousVolume::list(docker).await? {
        volume.report(stacks, choices);
    }

    let node_id = docker.info().await?.swarm.node_id;
    let is_measurable = |stack: &AssessedStack| {
        !stack.volumes.is_empty() && stack.volumes.iter().all(|v| v.docker_node_id == node_id)
    };
    if !stacks.iter().any(is_measurable) {
        return Ok(());
    }

    let sizes = docker.volume_sizes().await?;
    for stack in stacks.iter_mut().filter(|stack| is_measurable(stack)) {
        let mut volumes = stack.volumes.iter();
        stack.plan.volume_bytes =
            volumes.try_fold(0, |total, volume| sizes.get(&volume.name)?.checked_add(total));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_sockets_and_ssh_hosts() {
        for text in ["unix:///run/docker.sock", "ssh://me@m1:2222"] {
            assert_eq!(text.parse::<Source>().unwrap().to_string(), text);
        }
        for text in ["m1", "tcp://m1", "unix://docker.sock", "ssh://m1/path", "ssh://-oX=y"] {
            assert!(text.parse::<Source>().is_err(), "{text}");
        }
    }
}
