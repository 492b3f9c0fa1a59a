//! Checks that tasks accept connections on the ports of their routes. It connects from the proxy's
//! network namespace.

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, SocketAddrV4};

use futures::StreamExt;
use futures::future::BoxFuture;
use swarm_api::id::Id;
use swarm_api::{HttpBackend, HttpServiceAssignment};
use swarm_overlay_net::kernel::netns::NetNs;
use swarm_problem::{Kind, Object, Probe, Report, Severity};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use super::ports::{CONNECT_TIMEOUT, MAX_CONCURRENCY};
use super::{Doctor, policy};
use crate::assignment::Assignments;

/// Maximum number of connection attempts, which bounds the duration of the check.
const MAX_TARGETS: usize = 256;

const ROUTE_PORT_UNREACHABLE: Kind = Kind::new(
    "route-port-unreachable",
    Severity::Error,
    "The HTTP proxy cannot connect to the container port of a route.",
);

pub(super) struct RoutePorts;

impl Probe<Doctor> for RoutePorts {
    fn kinds(&self) -> &'static [Kind] {
        &[ROUTE_PORT_UNREACHABLE]
    }

    fn probe<'a>(&'a self, node: &'a Doctor) -> BoxFuture<'a, Report> {
        Box::pin(check(node))
    }
}

async fn check(node: &Doctor) -> Report {
    let assignments = &node.current_assignments();
    let mut report = Report::default();
    let Some(namespace) = node.networks.ingress_namespace(assignments) else { return report };

    let mut attempts = Vec::new();
    for service in assignments.http.services.values() {
        let is_local = |backend: &HttpBackend| assignments.tasks.contains_key(backend.task_id());
        let remaining = MAX_TARGETS - attempts.len();
        for address in targets(service, is_local).into_iter().take(remaining) {
            let name = service.service_name.clone();
            let port = address.port();
            // The route cannot work, and a timeout would not say why.
            if !policy::admits_proxy(assignments, Id::new(&service.service_id), port) {
                let cause = format!("x-allow.ingress of {name} denies the HTTP proxy port {port}");
                let remedy = format!("add \"proxy,port={port}\" to it, or remove the route");
                report.add(&ROUTE_PORT_UNREACHABLE, Object::named("service", name), cause, remedy);
                continue;
            }

            let namespace = namespace.clone();
            attempts.push(async move { (name, address, connect(&namespace, address).await) });
        }
    }

    let mut attempts = futures::stream::iter(attempts).buffer_unordered(MAX_CONCURRENCY);
    while let Some((service, address, outcome)) = attempts.next().await {
        report.count("route ports");
        // The task can have stopped during the attempt.
        if let Err(error) = outcome
            && is_backend(&node.current_assignments(), address)
        {
            let remedy = format!(
                "check that the tasks listen on port {} on all addresses, or correct the port of \
                 the route",
                address.port()
            );
            let problem = format!("the HTTP proxy cannot connect to {address}: {error}");
            let object = Object::named("service", service);
            report.add(&ROUTE_PORT_UNREACHABLE, object, problem, remedy);
        }
    }
    report
}

fn is_backend(assignments: &Assignments, address: SocketAddrV4) -> bool {
    let address = address.ip().to_string();
    let mut backends = assignments.http.services.values().flat_map(|service| &service.backends);
    backends.any(|backend| backend.address == address)
}

/// Returns the addresses to connect to: one task of the service, preferably on this node, combined
/// with each port to which the service's routes forward requests.
fn targets(
    service: &HttpServiceAssignment,
    is_local: impl Fn(&HttpBackend) -> bool,
) -> BTreeSet<SocketAddrV4> {
    let mut targets = BTreeSet::new();
    let local_backend = service.backends.iter().find(|backend| is_local(backend));
    let backend = local_backend.or(service.backends.first());
    let Some(address) = backend.and_then(|backend| backend.address.parse().ok()) else {
        return targets;
    };

    for route in &service.routes {
        let is_forwarded = !route.is_in_maintenance()
            && !route.always_redirects()
            && (route.disabled_reason().is_none() || route.sign_in().is_some());
        if is_forwarded && let Ok(port) = route.port.try_into() {
            targets.insert(SocketAddrV4::new(address, port));
        }
    }
    targets
}

async fn connect(namespace: &NetNs, address: SocketAddrV4) -> io::Result<()> {
    // A socket stays in the namespace in which it was created, so this thread can connect it.
    let socket = namespace.run(TcpSocket::new_v4).await.map_err(io::Error::other)??;
    match timeout(CONNECT_TIMEOUT, socket.connect(SocketAddr::V4(address))).await {
        Ok(connected) => connected.map(drop),
        Err(_elapsed) => Err(io::ErrorKind::TimedOut.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_forwarded_ports_of_a_local_task() {
        let routes = ["a.test:81", "b.test:81", "c.test:82,redirect=https://a.test", "d.test:83"];
        let backend = |id: &str| HttpBackend {
            task_id: id.into(),
            address: format!("10.0.0.{id}"),
            ..HttpBackend::default()
        };
        let service = HttpServiceAssignment {
            routes: routes.map(|text| swarm_spec::route::parse(text).unwrap()).into(),
            backends: vec![backend("1"), backend("2")],
            ..HttpServiceAssignment::default()
        };
        let selected = targets(&service, |backend| backend.task_id == "2");
        let selected: Vec<String> = selected.iter().map(ToString::to_string).collect();
        assert_eq!(selected, ["10.0.0.2:81", "10.0.0.2:83"]);
    }
}
