//! The Docker driver.
//!
//! A daemon accepts `init` and `join` only on its control socket, so the cluster is formed through
//! `docker exec`. The user's commands then connect to a published port, as an admin client.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use swarm_api::ClientRole;
use swarm_api::time::to_proto;
use swarm_ca::{ClientCredentials, new_csr};
use swarm_client::config::context::TlsFiles;
use swarm_client::config::private_file::StagingDir;
use swarm_client::dial::Endpoints;
use swarm_client::{Client, call};
use swarm_lab::{DockerLab, DockerLabs, DockerOptions, HostStatus, LabError, Role};
use swarm_rpc::{CreateApiClientRequest, GetClusterRequest};
use tokio::io::{AsyncRead, AsyncWrite, join};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::cluster::{self, Member};
use super::driver::{AnyLab, Variables};
use super::print_step;
use crate::output;

/// Timeout for a daemon to respond. Docker Desktop's virtual machine can be slow.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a node to accept the client, after it has joined.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const CLIENT_NAME: &str = "lab";
const CLIENT_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);

/// Creates a lab and its cluster, or starts an existing one. A new lab is removed on failure.
pub async fn up(options: DockerOptions) -> Result<()> {
    let labs = DockerLabs::for_user()?;
    let name = options.name.clone();

    if labs.contains(&name) {
        let lab = labs.open(&name)?;
        if *lab.options() != options {
            bail!(
                "lab {name:?} already exists with other options: repeat those, select another \
                 --name, or remove it with 'swarmctl lab down'"
            );
        }
        return start(&lab).await;
    }

    let creator = labs.clone();
    let lab = spawn_blocking(move || creator.create(&options, &print_step)).await??;

    let Err(error) = start(&lab).await else { return Ok(()) };
    match spawn_blocking(move || labs.remove(&name, &print_step)).await? {
        Ok(()) => Err(error),
        Err(cleanup) => Err(anyhow!("{error:#}; the lab was not removed: {cleanup}")),
    }
}

/// Starts the hosts and forms a cluster, skipping steps that are already complete.
async fn start(lab: &DockerLab) -> Result<()> {
    let starting = lab.clone();
    spawn_blocking(move || {
        starting.up(&print_step)?;
        starting.hosts().iter().try_for_each(|host| starting.wait_ready(&host.name, DAEMON_TIMEOUT))
    })
    .await??;

    let mut members = Vec::new();
    for host in lab.hosts() {
        let lab = lab.clone();
        let name = host.name.clone();

        members.push(Member {
            name: host.name,
            advertise_addr: String::new(),
            is_manager: host.role == Role::Manager,
            client: Client::with_connector(move || dial(lab.clone(), name.clone())),
        });
    }
    let manager = cluster::form_cluster(&members).await?;

    if !lab.cert_dir().exists() {
        create_client(&manager, &lab.cert_dir()).await?;
    }
    for member in members.iter().filter(|member| member.is_manager) {
        wait_for_api(lab, &member.name).await?;
    }
    Ok(())
}

/// Connects to the control socket of a host.
async fn dial(lab: DockerLab, host: String) -> io::Result<impl AsyncRead + AsyncWrite + Unpin> {
    let command = spawn_blocking(move || lab.command(&host, "swarmctl", false)).await?;

    let mut command = Command::from(command.map_err(io::Error::other)?);
    command.args(["system", "dial-stdio"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut docker = command.spawn()?;

    // The process exits when its stdin is closed.
    match (docker.stdout.take(), docker.stdin.take()) {
        (Some(output), Some(input)) => Ok(join(output, input)),
        _ => Err(io::Error::other("failed to open stdin and stdout of docker")),
    }
}

/// Creates an admin client, and writes its TLS files to the new directory `dir`.
async fn create_client(manager: &Client, dir: &Path) -> Result<()> {
    let staging = StagingDir::new(dir)?;
    let (key, csr_der) = new_csr()?;

    let request = CreateApiClientRequest {
        name: CLIENT_NAME.to_owned(),
        role: ClientRole::Admin.into(),
        validity: Some(to_proto(CLIENT_VALIDITY)),
        csr_der,
        ..CreateApiClientRequest::default()
    };
    let response = call!(manager, create_api_client, request)?;

    let files = TlsFiles {
        ca: response.root_ca_pem,
        certificate: response.certificate_pem,
        key: key.to_string(),
    };
    for (name, text) in files.entries() {
        staging.write(name, text)?;
    }
    Ok(staging.finish()?)
}

/// Waits until a manager serves the user's client on its published port.
async fn wait_for_api(lab: &DockerLab, host: &str) -> Result<()> {
    let files = TlsFiles::read(&lab.cert_dir())?;
    let address = {
        let lab = lab.clone();
        let host = host.to_owned();
        spawn_blocking(move || lab.api_address(&host)).await??
    };

    let url = format!("tcp://{address}");
    let deadline = Instant::now() + CLIENT_TIMEOUT;
    loop {
        let result = call_api(&url, &files).await;
        if result.is_ok() || Instant::now() >= deadline {
            return result.with_context(|| {
                format!("failed to reach {host} at {url} (Docker must run on this machine)")
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn call_api(url: &str, files: &TlsFiles) -> Result<()> {
    let credentials = ClientCredentials::from_pem(&files.ca, &files.certificate, &files.key)?;
    let endpoints = Endpoints { endpoints: vec![url.parse()?], tls_files: Some(credentials) };

    let client = endpoints.open().await?;
    call!(client, get_cluster, GetClusterRequest {})?;
    Ok(())
}

impl AnyLab for DockerLab {
    fn status(&self) -> Result<Vec<HostStatus>, LabError> {
        Self::status(self)
    }

    fn start(&self, host: &str) -> Result<(), LabError> {
        Self::start(self, host)
    }

    fn wait_ready(&self, host: &str, timeout: Duration) -> Result<(), LabError> {
        Self::wait_ready(self, host, timeout)
    }

    fn stop(&self, host: &str) -> Result<(), LabError> {
        Self::stop(self, host)
    }

    fn kill(&self, host: &str) -> Result<(), LabError> {
        Self::kill(self, host)
    }

    fn command(&self, host: &str, executable: &str) -> Result<std::process::Command, LabError> {
        let tty = io::stdin().is_terminal() && output::stdout_is_terminal();
        Self::command(self, host, executable, tty)
    }

    fn log(&self, host: &str) -> Result<Vec<u8>> {
        Ok(Self::log(self, host)?)
    }

    /// Omits `DOCKER_HOST`, so that `docker` keeps using the engine that runs the lab, where the next
    /// lab belongs too.
    fn variables(&self, host: &str) -> Result<Variables, LabError> {
        Ok([
            ("SWARM_HOST", format!("tcp://{}", self.api_address(host)?)),
            ("SWARM_CERT_PATH", self.cert_dir().display().to_string()),
        ])
    }
}
