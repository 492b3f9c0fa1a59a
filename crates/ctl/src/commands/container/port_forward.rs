//! `swarmctl port-forward`: forwards local ports to a container on any node, whether or not the
//! ports are published.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use swarm_api::{Service, TaskState};
use swarm_client::engine::forward_connection;
use swarm_rpc::ListTasksRequest;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::resolve::{NodeFlag, ResolvedContainer};
use crate::client::{Client, call};
use crate::commands::service;
use crate::output;

/// Maximum number of concurrent connections per port, more than a browser or connection pool
/// typically opens. Additional connections wait in the backlog.
const MAX_CONNECTIONS: usize = 256;
/// Delay after a failed `accept`, such as when file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub struct PortForwardFlags {
    /// Local address to listen on (a non-loopback address allows connections from other hosts)
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    address: IpAddr,
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (e.g., web.1) or service
    #[arg(value_name = "SERVICE|CONTAINER")]
    target: String,
    /// Ports to forward (LOCAL defaults to REMOTE; 0 selects a free port)
    #[arg(value_name = "[LOCAL:]REMOTE", required = true, value_parser = PortMapping::parse)]
    ports: Vec<PortMapping>,
}

/// Mapping from a local port to a container port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PortMapping {
    local: u16,
    remote: u16,
}

impl PortMapping {
    fn parse(text: &str) -> Result<Self> {
        let (local, remote) = text.split_once(':').unwrap_or((text, text));
        match (local.parse::<u16>(), remote.parse::<u16>()) {
            (Ok(local), Ok(remote @ 1..)) => Ok(Self { local, remote }),
            _ => bail!("expected a port such as 80 or a mapping such as 8080:80"),
        }
    }
}

impl PortForwardFlags {
    /// Forwards connections until interrupted.
    pub async fn run(self, client: &Client) -> Result<()> {
        let target = ForwardTarget { client: client.clone(), node: self.node, name: self.target };
        let container = Mutex::new(Arc::new(target.find_container().await?));
        let forwarder = Forwarder { target, container };

        let mut listeners = Vec::new();
        for mapping in &self.ports {
            let bind_addr = SocketAddr::new(self.address, mapping.local);
            let listener = TcpListener::bind(bind_addr)
                .await
                .with_context(|| format!("failed to listen on {bind_addr}"))?;

            let address = listener.local_addr()?;
            let name = &forwarder.target.name;
            output::line(format_args!(
                "Forwarding {address} to port {} of {name}",
                mapping.remote
            ))?;
            listeners.push((listener, mapping.remote));
        }

        join_all(listeners.iter().map(|(listener, port)| forwarder.serve(listener, *port))).await;
        Ok(())
    }
}

/// Service, task or container specified by the user.
struct ForwardTarget {
    client: Client,
    node: NodeFlag,
    name: String,
}

impl ForwardTarget {
    /// Returns the named container if it is running, or else a running task container of the named
    /// service.
    async fn find_container(&self) -> Result<ResolvedContainer> {
        let error = match self.node.find_container(&self.client, &self.name).await {
            Ok(container) if container.is_running() => return Ok(container),
            Ok(container) => anyhow!("container {} is not running", container.name()),
            Err(error) => error,
        };

        if self.node.node.is_some() {
            return Err(error);
        }
        match service::find(&self.client, &self.name).await {
            Ok(service) => self.find_task_container(service).await,
            Err(_) => Err(error),
        }
    }

    /// Returns the container of the service's first running task.
    async fn find_task_container(&self, service: Service) -> Result<ResolvedContainer> {
        let request =
            ListTasksRequest { service_ids: vec![service.id], ..ListTasksRequest::default() };
        let tasks = call!(&self.client, list_tasks, request)?.tasks;

        let first_running = tasks
            .iter()
            .filter(|task| task.should_run() && task.state() == TaskState::Running)
            .min_by_key(|task| (task.slot, &task.node_id));
        match first_running {
            Some(task) => self.node.find_container(&self.client, &task.id).await,
            None => bail!(
                "service {name} has no running tasks: see 'swarmctl service ps {name}'",
                name = self.name
            ),
        }
    }
}

/// Connection forwarder that caches the container resolved from its target.
struct Forwarder {
    target: ForwardTarget,
    container: Mutex<Arc<ResolvedContainer>>,
}

impl Forwarder {
    /// Accepts connections and forwards them to the container's `port`.
    async fn serve(&self, listener: &TcpListener, port: u16) {
        let mut connections = FuturesUnordered::new();
        loop {
            let has_capacity = connections.len() < MAX_CONNECTIONS;
            tokio::select! {
                accepted = listener.accept(), if has_capacity => match accepted {
                    Ok((stream, _)) => connections.push(self.forward(stream, port)),
                    Err(error) => {
                        output::warning(format_args!(
                            "failed to accept connection: {error}"
                        ));
                        sleep(ACCEPT_RETRY_DELAY).await;
                    }
                },
                Some(result) = connections.next() => if let Err(error) = result {
                    output::diagnostic(format_args!("error: {error:#}"));
                },
            }
        }
    }

    /// Copies data in both directions until both sides close or one side fails.
    async fn forward(&self, stream: TcpStream, port: u16) -> Result<()> {
        let upstream = self.connect(port).await.inspect_err(|_| {
            // The client's connection was accepted, so only a reset can report the error to it.
            let _ = stream.set_zero_linger();
        })?;
        let Err(error) = forward_connection(stream, upstream).await else { return Ok(()) };

        match error.kind() {
            // An early disconnect by either peer is not a forwarding error.
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::NotConnected => Ok(()),
            _ => Err(error).with_context(|| format!("lost a connection to port {port}")),
        }
    }

    /// Connects to the container port, switching to the new container if the task has been
    /// replaced.
    async fn connect(&self, port: u16) -> Result<TokioIo<Upgraded>> {
        let current = self.container.lock().await.clone();
        let error = match connect_to_port(&current, port).await {
            Ok(connection) => return Ok(connection),
            Err(error) => error,
        };

        let replacement = Arc::new(self.target.find_container().await?);
        if replacement.id == current.id {
            return Err(error);
        }
        *self.container.lock().await = replacement.clone();
        connect_to_port(&replacement, port).await
    }
}

async fn connect_to_port(container: &ResolvedContainer, port: u16) -> Result<TokioIo<Upgraded>> {
    let path = container.api_path("port-forward", &[("port", &port.to_string())]);
    Ok(container.engine.upgrade(path, &()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_port_mappings() {
        let ports = |local, remote| PortMapping { local, remote };
        assert_eq!(PortMapping::parse("80").unwrap(), ports(80, 80));
        assert_eq!(PortMapping::parse("8080:80").unwrap(), ports(8080, 80));
        assert_eq!(PortMapping::parse("0:80").unwrap(), ports(0, 80));
        for invalid in ["", "0", "80:", ":80", "80:0", "1:2:3", "http", "70000"] {
            assert!(PortMapping::parse(invalid).is_err(), "{invalid}");
        }
    }
}
