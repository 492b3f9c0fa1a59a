//! Joins the placeholders of each engine to the gateway of the other one, and keeps their targets
//! current. See "Names across the clusters" in `docs/design/migration.md`.
//!
//! Nothing is ever disconnected here. A link lasts as long as its two containers, so it does not
//! depend on either daemon.

mod container;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::{StreamExt, stream};
use swarm_dns::stub::{RESOLVER_ADDR, resolve};
use swarm_docker_source::{Docker, DockerError};
use swarm_engine::{ContainerAction, Engine};
use swarm_overlay_net::NetError;
use swarm_overlay_net::gateway_link::{Gateway, is_joined};
use swarm_overlay_net::kernel::netns::NetNs;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use self::container::{Container, Role};
use crate::placeholder::ROLE_LABEL;

const INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for listing Docker's containers, after which the previous list is used.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for a query. A resolver only takes longer if it forwards the name.
const DNS_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of concurrent queries. Each uses a thread.
const MAX_QUERIES: usize = 8;

#[derive(Debug, thiserror::Error)]
enum RelayError {
    #[error("cannot open the network namespace: {0}")]
    Namespace(#[source] io::Error),
    #[error("cannot resolve {name} in the gateway: {source}")]
    Resolve { name: String, source: io::Error },
    #[error("{0} has no address on the networks of the gateway")]
    NoAddress(String),
    #[error(transparent)]
    Kernel(#[from] NetError),
}

/// Runs until it is canceled. Does nothing while `engine` has no gateway.
pub async fn run(engine: Engine, docker: Docker, cancel: CancellationToken) {
    let work = async {
        loop {
            wait_for_gateway(&engine).await;
            reconcile_while_gateway_runs(&engine, &docker).await;
        }
    };
    cancel.run_until_cancelled(work).await;
}

async fn wait_for_gateway(engine: &Engine) {
    let mut events = engine.subscribe_events();
    while find_gateway(&container::list_local(engine)).is_none() {
        loop {
            match events.recv().await {
                Ok(event) if event.action != ContainerAction::Start => {}
                Ok(event) if !event.labels.contains_key(ROLE_LABEL) => {}
                Ok(_) | Err(RecvError::Lagged(_)) => break,
                Err(RecvError::Closed) => std::future::pending().await,
            }
        }
    }
}

async fn reconcile_while_gateway_runs(engine: &Engine, docker: &Docker) {
    let mut from_docker = Direction::default();
    let mut to_docker = Direction::default();
    let mut on_docker = Vec::new();
    let mut docker_failure = Failure::default();

    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let listed = timeout(DOCKER_TIMEOUT, container::list_on_docker(docker, &on_docker)).await;
        let listed = listed.unwrap_or(Err(DockerError::TimedOut(DOCKER_TIMEOUT)));
        if let Some(containers) = docker_failure.check("Docker", listed) {
            on_docker = containers;
        }

        let local = container::list_local(engine);
        let Some(gateway) = find_gateway(&local) else { return };
        from_docker.reconcile(&on_docker, gateway).await;
        if let Some(gateway) = find_gateway(&on_docker) {
            to_docker.reconcile(&local, gateway).await;
        }
    }
}

/// Returns the newest gateway. An older one is about to be stopped by an update.
fn find_gateway(containers: &[Container]) -> Option<&Container> {
    containers.iter().find(|container| container.role == Role::Gateway)
}

/// The links from the placeholders of one engine to the gateway of the other.
#[derive(Default)]
struct Direction {
    /// By the ID of the placeholder's container.
    placeholders: HashMap<String, PlaceholderState>,
    failure: Failure,
}

#[derive(Default)]
struct PlaceholderState {
    /// The last link that was applied.
    link: Option<Link>,
    failure: Failure,
}

#[derive(PartialEq, Eq)]
struct Link {
    gateway_id: String,
    target: Ipv4Addr,
    /// All addresses of the service, to which connections may continue.
    addresses: BTreeSet<Ipv4Addr>,
}

impl Direction {
    async fn reconcile(&mut self, containers: &[Container], gateway: &Container) {
        self.placeholders.retain(|id, _| containers.iter().any(|container| container.id == *id));

        // The namespace is not kept open, because it would then outlive its container.
        let opened = OpenGateway::open(gateway).await;
        let Some(mut gateway) = self.failure.check(&gateway.id, opened) else { return };

        let mut placeholders = Vec::new();
        let mut queries = Vec::new();
        for container in containers {
            if let Role::Placeholder { target } = &container.role {
                placeholders.push(container);
                queries.push(gateway.resolve(target));
            }
        }
        let answers: Vec<_> = stream::iter(queries).buffered(MAX_QUERIES).collect().await;

        for (placeholder, answer) in placeholders.into_iter().zip(answers) {
            let state = self.placeholders.entry(placeholder.id.clone()).or_default();
            let result = match answer {
                Ok(addresses) => gateway.join(placeholder, addresses, &mut state.link).await,
                // An existing link keeps its last target.
                Err(error) => Err(error),
            };
            state.failure.check(&placeholder.id, result);
        }
    }
}

/// A gateway during one pass.
struct OpenGateway {
    id: String,
    ns: NetNs,
    gateway: Gateway,
    subnets: Vec<ipnet::Ipv4Net>,
}

impl OpenGateway {
    async fn open(container: &Container) -> Result<Self, RelayError> {
        let ns = open_namespace(container).await?;
        let gateway = Gateway::open(&ns).await?;
        let subnets = gateway.subnets().await?;
        Ok(Self { id: container.id.clone(), ns, gateway, subnets })
    }

    /// Returns the addresses of a service, of which there is at least one.
    async fn resolve(&self, name: &str) -> Result<BTreeSet<Ipv4Addr>, RelayError> {
        let query = name.to_owned();
        let answer = self.ns.run(move || resolve(RESOLVER_ADDR, &query, DNS_TIMEOUT)).await?;
        let mut addresses =
            answer.map_err(|source| RelayError::Resolve { name: name.to_owned(), source })?;

        // Both resolvers forward the names that they do not know to the host's servers.
        addresses.retain(|address| self.subnets.iter().any(|subnet| subnet.contains(address)));
        if addresses.is_empty() {
            return Err(RelayError::NoAddress(name.to_owned()));
        }
        Ok(addresses)
    }

    /// Joins a placeholder to one of `addresses`, unless `applied` is still in force.
    async fn join(
        &mut self,
        placeholder: &Container,
        addresses: BTreeSet<Ipv4Addr>,
        applied: &mut Option<Link>,
    ) -> Result<(), RelayError> {
        let current = applied.as_ref().map(|link| link.target);
        let Some(target) = select_target(current, &addresses) else { return Ok(()) };
        let link = Link { gateway_id: self.id.clone(), target, addresses };

        let ns = open_namespace(placeholder).await?;
        if applied.as_ref() == Some(&link) && is_joined(&ns).await? {
            return Ok(());
        }

        // After a failure, the kernel may have either target.
        *applied = None;
        let servers: Vec<_> = link.addresses.iter().copied().collect();
        self.gateway.join(&placeholder.id, &ns, target, &servers).await?;
        tracing::info!(container = placeholder.id, %target, "joined placeholder to gateway");
        *applied = Some(link);
        Ok(())
    }
}

/// Keeps the current target for as long as the service has that address.
fn select_target(current: Option<Ipv4Addr>, addresses: &BTreeSet<Ipv4Addr>) -> Option<Ipv4Addr> {
    current.filter(|target| addresses.contains(target)).or(addresses.first().copied())
}

async fn open_namespace(container: &Container) -> Result<NetNs, RelayError> {
    let container = container.clone();
    let opened = spawn_blocking(move || container.open_namespace()).await;
    opened.unwrap_or_else(|error| Err(error.into())).map_err(RelayError::Namespace)
}

/// The last error of a step that every pass repeats, so that it is logged only once.
#[derive(Default)]
struct Failure(Option<String>);

impl Failure {
    fn check<T>(&mut self, source: &str, result: Result<T, impl std::error::Error>) -> Option<T> {
        let error = result.as_ref().err().map(ToString::to_string);
        if error.is_some() && error != self.0 {
            tracing::warn!(source, error, "failed to update the links between the clusters");
        }
        self.0 = error;
        result.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_changes_only_if_it_is_no_longer_listed() {
        let [a, b, c] = [1, 2, 3].map(|host| Ipv4Addr::new(10, 0, 1, host));
        let addresses = BTreeSet::from([a, b]);
        assert_eq!(select_target(None, &addresses), Some(a));
        assert_eq!(select_target(Some(b), &addresses), Some(b));
        assert_eq!(select_target(Some(c), &addresses), Some(a));
    }
}
