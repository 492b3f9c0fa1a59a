//! Opens the TCP ports for remote clients and browsers.
//!
//! A port comes from the node's own configuration, or on a manager from the cluster's
//! `RemoteAccess` setting, and is served in the same way in both cases. A configured port must be
//! available at startup. A port of the cluster opens and closes with the setting and the node's
//! role, and is reported as a problem while it cannot be bound.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use swarm_agent::session_state::SessionState;
use swarm_api::time::UnixTime;
use swarm_docker_api::{Access, ApiServer};
use swarm_gitops::Webhooks;
use swarm_problem::{Check, Kind, Object, Report, Severity};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::address::listen::{MissingAddress, listen};
use crate::args::PortArg;
use crate::host::Host;
use crate::membership::Membership;
use crate::server::router::Router;
use crate::{docker, ui};

const BIND_RETRY_DELAY: Duration = Duration::from_secs(1);

const REMOTE_PORT_UNAVAILABLE: Kind = Kind::new(
    "remote-port-unavailable",
    Severity::Error,
    "A manager cannot listen on the port of the remote API or the web UI.",
);

/// The service on a port.
#[derive(Debug, Clone, Copy)]
enum Purpose {
    Api(Access),
    Ui,
}

/// The error of each port that cannot be bound. Clones share the errors.
#[derive(Debug, Clone, Default)]
pub struct UnboundPorts(Arc<Mutex<BTreeMap<u16, String>>>);

/// Reports [`UnboundPorts`].
pub struct RemotePorts;

impl Check<UnboundPorts> for RemotePorts {
    fn kinds(&self) -> &'static [Kind] {
        &[REMOTE_PORT_UNAVAILABLE]
    }

    fn check(&self, ports: &UnboundPorts, _now: UnixTime, report: &mut Report) {
        for (port, error) in ports.0.lock().iter() {
            let object = Object::named("port", format!("{port}/tcp"));
            let cause = format!("cannot be opened for remote access: {error}");
            let remedy = "free the port on that node, or select another one with \
                          'swarmctl cluster update' \
                          and --remote-api or --remote-ui";
            report.add(&REMOTE_PORT_UNAVAILABLE, object, cause, remedy);
        }
    }
}

/// Serves the ports until the host is canceled. The returned task ends once they are drained. Fails
/// if a port of the node's own configuration cannot be bound.
pub async fn serve(
    host: &Arc<Host>,
    membership: Arc<Membership>,
    router: Router,
    docker: ApiServer,
    webhooks: Webhooks,
) -> Result<JoinHandle<()>> {
    let ports = Arc::new(Ports {
        host: host.clone(),
        membership,
        router: Mutex::new(router),
        docker,
        webhooks,
    });
    let mut tasks = JoinSet::new();

    for (flag, purpose, address) in configured_ports(host) {
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("failed to bind {flag} {address}"))?;
        let ports = ports.clone();
        let closed = host.cancel.clone();
        tasks.spawn(async move { ports.serve(purpose, listener, closed).await });
    }
    for purpose in [Purpose::Api(Access::Full), Purpose::Ui] {
        tasks.spawn(ports.clone().follow_setting(purpose));
    }

    let fatal = host.fatal_error.clone();
    Ok(tokio::spawn(async move {
        while let Some(result) = tasks.join_next().await {
            if let Err(error) = result {
                fatal.send_replace(Some(format!("remote access failed: {error}")));
            }
        }
    }))
}

/// Returns the flag, purpose and address of each port in the node's own configuration.
fn configured_ports(host: &Host) -> Vec<(&'static str, Purpose, SocketAddr)> {
    let mut ports = Vec::new();
    for port in &host.args.docker_api_tcp {
        ports.push(("--docker-api-tcp", Purpose::Api(port.access), port.address));
    }
    if let Some(port) = &host.args.ui_addr {
        ports.push(("--ui-addr", Purpose::Ui, port.address));
    }
    ports
}

/// Returns the port that the cluster's setting asks this node to open.
fn cluster_port(purpose: Purpose, session: &SessionState) -> Option<u16> {
    let settings = session.message.as_ref()?.remote_access.as_ref()?;
    let number = match purpose {
        Purpose::Api(_) => settings.api_port,
        Purpose::Ui => settings.ui_port,
    };
    u16::try_from(number).ok().filter(|port| *port != 0)
}

/// Returns why the node's own configuration of `port` does not serve remote users fully, or `None`
/// if it does.
fn restriction(configured: &[PortArg], port: u16) -> Option<&'static str> {
    let is_open = configured.iter().any(|own| {
        own.address.port() == port && own.access == Access::Full && !own.address.ip().is_loopback()
    });
    (!is_open).then_some("the node's own configuration limits it to loopback or to reading")
}

/// The state that the servers of the ports share.
struct Ports {
    host: Arc<Host>,
    membership: Arc<Membership>,
    /// The gRPC services are not `Sync`; the lock is held only to clone them.
    router: Mutex<Router>,
    docker: ApiServer,
    webhooks: Webhooks,
}

impl Ports {
    /// Serves the port that the cluster's setting names at each time, until the host is canceled.
    async fn follow_setting(self: Arc<Self>, purpose: Purpose) {
        let mut session = self.host.session.subscribe();

        while !self.host.cancel.is_cancelled() {
            let port = cluster_port(purpose, &session.borrow_and_update());
            let closed = self.host.cancel.child_token();

            let changed = async {
                // The host keeps the channel open, so the wait cannot fail.
                let _ = session.wait_for(|state| cluster_port(purpose, state) != port).await;
            };
            let closing = async {
                closed.run_until_cancelled(changed).await;
                closed.cancel();
            };
            let serving = async {
                if let Some(port) = port {
                    self.bind_and_serve(purpose, port, &closed).await;
                }
            };
            tokio::join!(closing, serving);
        }
    }

    async fn bind_and_serve(&self, purpose: Purpose, port: u16, closed: &CancellationToken) {
        // A node that restricts the port to one address or to reading keeps that restriction.
        let args = &self.host.args;
        let configured = match purpose {
            Purpose::Api(_) => args.docker_api_tcp.as_slice(),
            Purpose::Ui => args.ui_addr.as_slice(),
        };
        if configured.iter().any(|own| own.address.port() == port) {
            if let Some(reason) = restriction(configured, port) {
                self.host.unbound_ports.0.lock().insert(port, reason.to_owned());
                closed.cancelled().await;
                self.host.unbound_ports.0.lock().remove(&port);
            }
            return;
        }

        let listener = closed.run_until_cancelled(self.bind_when_free(port)).await;
        self.host.unbound_ports.0.lock().remove(&port);

        if let Some(listener) = listener {
            tracing::info!(port, ?purpose, "opened port for remote access");
            self.serve(purpose, listener, closed.clone()).await;
            tracing::info!(port, ?purpose, "closed port for remote access");
        }
    }

    async fn bind_when_free(&self, port: u16) -> TcpListener {
        let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));

        loop {
            match listen(address, MissingAddress::Reject) {
                Ok(listener) => return listener,
                Err(error) => {
                    self.host.unbound_ports.0.lock().insert(port, error.to_string());
                }
            }
            sleep(BIND_RETRY_DELAY).await;
        }
    }

    async fn serve(&self, purpose: Purpose, listener: TcpListener, closed: CancellationToken) {
        let host = &self.host;
        let router = self.router.lock().clone();

        match purpose {
            Purpose::Api(access) => {
                let handler = self.docker.clone();
                docker::serve_port(host, handler, router, listener, access, closed).await;
            }
            Purpose::Ui => {
                let membership = self.membership.clone();
                ui::serve_port(host, membership, router, self.webhooks.clone(), listener, closed)
                    .await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_or_read_only_port_is_restricted() {
        let is_restricted = |text: &str| restriction(&[text.parse().unwrap()], 2376).is_some();

        assert!(is_restricted("127.0.0.1:2376") && is_restricted("0.0.0.0:2376,read-only"));
        assert!(!is_restricted("192.0.2.1:2376"));
    }
}
