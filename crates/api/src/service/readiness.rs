//! When a task is ready: the ports on which it listens, and its answers to the requests of routes.
//!
//! The managers give each task a [`ReadinessCheck`], and its node reports a [`ReadinessResult`].
//! "Readiness" in `docs/design/orchestration.md` has the rule, and [`crate::service::deployment_failure`]
//! says when a deployment fails.

mod closed_port;
mod port;

use std::time::Duration;

use crate::ingress::route;
use crate::service::defaults;
use crate::time::to_std;
use crate::{
    BackendProtocol, ContainerSpec, HttpRoute, ListeningSockets, NetworkAttachment, ReadinessCheck,
    ReadinessRequest, ReadinessResult, RouteScheme, Service, Task, TaskState,
};

pub use closed_port::{ClosedPort, PortSource};
pub use port::{ContainerPort, ContainerPorts, describe_ports, format_ports, parse_ports};

/// Container label that names the ports of which a task must listen on one. Its value is a list
/// such as `9000,53/udp`, or `none`.
pub const LABEL: &str = "swarm.ready-ports";
/// Container label that names the path that is requested from a task, such as `/up`, or `none`.
pub const PATH_LABEL: &str = "swarm.ready-path";
/// Container label with the request that replaces those of the routes in a clone that does not serve
/// them. Its value is a [`ReadinessRequest::url`].
pub const URL_LABEL: &str = "swarm.ready-url";
/// Maximum number of ports in the label.
const MAX_LABEL_PORTS: usize = 16;
/// Maximum length of the path in the label, in bytes.
const MAX_PATH_LEN: usize = 1024;
/// Maximum number of ports in a check. Every task has a copy, and a service can publish thousands.
pub(crate) const MAX_CHECKED_PORTS: usize = 64;
/// Maximum number of requests in a check.
pub(crate) const MAX_REQUESTS: usize = 8;
/// The status that a node reports if a port that speaks TLS has rejected a plain request. It is nginx's
/// code for that case: <https://nginx.org/en/docs/http/ngx_http_ssl_module.html#errors>.
pub const TLS_REQUIRED: u32 = 497;

/// An invalid value of [`LABEL`] or [`PATH_LABEL`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLabel {
    #[error(
        "invalid container label {}={value:?}: expected at most {} ports such as 9000,53/udp, or none",
        LABEL,
        MAX_LABEL_PORTS
    )]
    Ports { value: String },
    #[error(
        "invalid container label {}={value:?}: expected a path such as /up, or none",
        PATH_LABEL
    )]
    Path { value: String },
}

/// Checks the container's [`LABEL`] and [`PATH_LABEL`].
pub fn validate_labels(container: &ContainerSpec) -> Result<(), InvalidLabel> {
    declared_ports(container)?;

    let Some(value) = container.labels.get(PATH_LABEL) else { return Ok(()) };
    let is_path = value.starts_with('/')
        && value.len() <= MAX_PATH_LEN
        && value.bytes().all(|byte| byte.is_ascii_graphic());
    if is_path || value == "none" {
        Ok(())
    } else {
        Err(InvalidLabel::Path { value: value.clone() })
    }
}

/// Returns the ports in the container's [`LABEL`], or `None` if it has no such label.
fn declared_ports(container: &ContainerSpec) -> Result<Option<ContainerPorts>, InvalidLabel> {
    let Some(value) = container.labels.get(LABEL) else { return Ok(None) };
    if value == "none" {
        return Ok(Some(ContainerPorts::new()));
    }

    let ports: Option<ContainerPorts> =
        value.split(',').map(|text| ContainerPort::parse(text.trim())).collect();
    match ports {
        Some(ports) if ports.len() <= MAX_LABEL_PORTS => Ok(Some(ports)),
        _ => Err(InvalidLabel::Ports { value: value.clone() }),
    }
}

impl ReadinessCheck {
    /// Returns the ports of which the task must listen on one. If there are none, any port counts.
    pub fn container_ports(&self) -> ContainerPorts {
        parse_ports(&self.ports)
    }

    /// Returns whether a task with the `open` ports counts as listening.
    pub fn is_listening(&self, open: &ContainerPorts) -> bool {
        if self.ports.is_empty() {
            return !open.is_empty();
        }
        !self.container_ports().is_disjoint(open)
    }

    /// Returns each request with the status of its response in `result`, or with 0 if there was none.
    pub fn responses(&self, result: &ReadinessResult) -> Vec<(&ReadinessRequest, u32)> {
        let statuses = result.http_statuses.iter().copied().chain(std::iter::repeat(0));
        self.requests.iter().zip(statuses).collect()
    }

    /// Returns whether a task can fail the check.
    pub fn has_requirements(&self) -> bool {
        self.must_listen
            || !self.required_ports.is_empty()
            || self.requests.iter().any(|request| request.required)
    }

    /// Returns the same check, but one that every task passes.
    pub fn without_requirements(mut self) -> Self {
        self.must_listen = false;
        self.required_ports.clear();
        for request in &mut self.requests {
            request.required = false;
        }
        self
    }

    /// Returns whether both checks have the same ports and the same requests.
    pub fn has_same_target(&self, other: &Self) -> bool {
        let mut pairs = self.requests.iter().zip(&other.requests);
        self.ports == other.ports
            && self.requests.len() == other.requests.len()
            && pairs.all(|(a, b)| {
                a.has_same_target(b) && a.https == b.https && a.tls == b.tls && a.named == b.named
            })
    }

    /// Returns a required port on which a task with `sockets` is known not to listen.
    pub fn find_closed_port(&self, sockets: &ListeningSockets) -> Option<ContainerPort> {
        parse_ports(&self.required_ports).into_iter().find(|port| sockets.rejects(*port))
    }

    /// Returns why a task with `result` and `sockets` is not ready, or `None` if it is ready.
    pub fn find_problem(
        &self,
        result: &ReadinessResult,
        sockets: Option<&ListeningSockets>,
    ) -> Option<String> {
        if self.must_listen && !result.listening {
            if self.ports.is_empty() {
                return Some("it listens on no port that other containers can reach".to_owned());
            }
            let expected = describe_ports(&self.container_ports());
            let actual = sockets.cloned().unwrap_or_default().describe();
            return Some(format!("it does not listen on {expected} (it listens on {actual})"));
        }

        if let Some(sockets) = sockets
            && let Some(port) = self.find_closed_port(sockets)
        {
            let actual = sockets.describe();
            return Some(format!(
                "it does not listen on its published port {port} (it listens on {actual})"
            ));
        }

        let mut responses = self.responses(result).into_iter();
        let (request, status) =
            responses.find(|(request, status)| request.required && !request.accepts(*status))?;
        Some(request.describe(status))
    }
}

impl ReadinessRequest {
    /// Returns whether `status` is a good response. Many applications respond to `/` with 401 or 404,
    /// so that is a failure only for a path that the user has named.
    pub fn accepts(&self, status: u32) -> bool {
        let first_error = if self.named { 400 } else { 500 };
        (100..first_error).contains(&status) && status != TLS_REQUIRED
    }

    /// Returns the request as `SCHEME://HOST:PORT/PATH`. The scheme is that of the route's clients,
    /// followed by `+tls` if the task itself expects TLS.
    pub fn url(&self) -> String {
        let scheme = if self.https { "https" } else { "http" };
        let tls = if self.tls { "+tls" } else { "" };
        format!("{scheme}{tls}://{}:{}{}", self.host, self.port, self.path)
    }

    /// Parses the result of [`Self::url`]. `named` is whether the user has named the path.
    fn from_url(url: &str, named: bool) -> Option<Self> {
        if url.len() > 2 * MAX_PATH_LEN || !url.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }

        let (scheme, rest) = url.split_once("://")?;
        let (authority, path) = rest.split_at(rest.find('/')?);
        let (host, port) = authority.rsplit_once(':')?;
        Some(Self {
            host: host.to_owned(),
            port: port.parse::<u16>().ok()?.into(),
            path: path.to_owned(),
            https: scheme.starts_with("https"),
            tls: scheme.ends_with("+tls"),
            named,
            required: named,
        })
    }

    /// Returns whether both requests have the same host and path.
    pub fn has_same_url(&self, other: &Self) -> bool {
        self.host == other.host && self.path == other.path
    }

    /// Returns whether both requests have the same host, path and port.
    pub fn has_same_target(&self, other: &Self) -> bool {
        self.has_same_url(other) && self.port == other.port
    }

    /// Describes the request and its response, as in `GET shop.test/ returned status 500`.
    pub fn describe(&self, status: u32) -> String {
        let Self { host, port, path, .. } = self;
        match status {
            0 if self.tls => format!("GET {host}{path} got no response over TLS on port {port}"),
            0 => format!("GET {host}{path} got no response on port {port}"),
            TLS_REQUIRED => format!("port {port} expects TLS: set the route's protocol to https"),
            status => format!("GET {host}{path} returned status {status}"),
        }
    }
}

impl Task {
    /// Returns what the task's node has last reported about [`Task::readiness`].
    pub fn readiness_result(&self) -> ReadinessResult {
        self.observations().and_then(|observed| observed.readiness.clone()).unwrap_or_default()
    }

    /// Returns whether the task should run, but has not passed its current check in time.
    pub fn is_late(&self) -> bool {
        let result = self.readiness_result();
        let is_current = self.readiness.as_ref().is_some_and(|c| c.revision == result.revision);
        result.late && is_current && self.should_run() && !self.is_terminal()
    }

    /// Describes why a late task is not ready.
    pub fn describe_late(&self) -> String {
        let result = self.readiness_result();
        let check = self.readiness.as_ref();
        match check.and_then(|check| check.find_problem(&result, self.listening())) {
            Some(problem) => format!("{} is not ready: {problem}", self.slot_name()),
            None => format!("{} is not ready", self.slot_name()),
        }
    }

    /// Returns whether the task runs, and has yet to pass the check for changed ports or routes.
    pub fn is_being_rechecked(&self) -> bool {
        let Some(check) = &self.readiness else { return false };
        let is_running = self.should_run() && self.state() == TaskState::Running;
        is_running && check.revision > 0 && check.has_requirements()
    }

    /// Returns whether the task's node has yet to report a result for the current check.
    pub fn awaits_readiness_result(&self) -> bool {
        self.readiness.as_ref().is_some_and(|c| c.revision > self.readiness_result().revision)
    }

    /// Returns whether the task has the link for `attachment`. The node confirms a `dynamic` one.
    pub fn has_link(&self, attachment: &NetworkAttachment) -> bool {
        let mut connected = self.status.iter().flat_map(|status| &status.connected_networks);
        !attachment.dynamic || connected.any(|id| *id == attachment.network_id)
    }

    /// Returns whether the task is checked for other ports or other requests than in `current`.
    pub fn has_outdated_check(&self, current: &ReadinessCheck) -> bool {
        self.readiness.as_ref().is_some_and(|check| !check.has_same_target(current))
    }

    /// Returns the ports that the service published or routed to when the task was created.
    pub fn public_ports(&self) -> ContainerPorts {
        let published = self.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let routed = self.route_ports.iter().copied().map(ContainerPort::Tcp);
        published.filter_map(ContainerPort::target_of).chain(routed).collect()
    }
}

impl Service {
    /// Returns the time that a new task has to find a node, and then to become ready.
    pub fn ready_timeout(&self) -> Duration {
        let configured = self.update_config().and_then(|config| config.ready_timeout.as_ref());
        let timeout = configured.map(to_std).filter(|timeout| !timeout.is_zero());
        timeout.unwrap_or(defaults::READY_TIMEOUT)
    }

    /// Returns the check for a task that takes over from no other task.
    pub fn readiness_check(&self) -> ReadinessCheck {
        let ports = self.ready_ports().filter(|ports| !ports.is_empty());
        let ports = ports.unwrap_or_else(|| self.public_ports());

        ReadinessCheck {
            revision: 0,
            ports: ports.iter().take(MAX_CHECKED_PORTS).map(ToString::to_string).collect(),
            must_listen: false,
            required_ports: Vec::new(),
            requests: self.readiness_requests(),
        }
    }

    /// Returns the ports in [`LABEL`], which replace the published ones, or `None` without the label.
    pub fn ready_ports(&self) -> Option<ContainerPorts> {
        // The label was validated when the spec was stored.
        declared_ports(self.container()?).ok().flatten()
    }

    /// Returns whether [`LABEL`] exempts the tasks from listening.
    pub fn has_no_ready_ports(&self) -> bool {
        self.container_label(LABEL) == Some("none")
    }

    /// Returns the requests for the routes that forward HTTP/1.1 to the tasks.
    fn readiness_requests(&self) -> Vec<ReadinessRequest> {
        let mut named_path = self.container_label(PATH_LABEL);
        if named_path == Some("none") {
            return Vec::new();
        }

        if let Some(url) = self.container_label(URL_LABEL).filter(|_| !self.is_routed()) {
            return Vec::from_iter(ReadinessRequest::from_url(url, named_path.is_some()));
        }

        let mut requests: Vec<ReadinessRequest> = Vec::new();
        for route in route::effective_routes(self) {
            let is_http1 =
                matches!(route.protocol(), BackendProtocol::Http | BackendProtocol::Https);
            if !is_forwarded(route) || !is_http1 {
                continue;
            }

            // The label applies to the first route only.
            let request = request_for(route, named_path.take());
            if !requests.iter().any(|other| other.has_same_target(&request)) {
                requests.push(request);
            }
            if requests.len() == MAX_REQUESTS {
                break;
            }
        }
        requests
    }

    fn container_label(&self, name: &str) -> Option<&str> {
        self.container()?.labels.get(name).map(String::as_str)
    }

    /// Returns the container ports to which routes forward requests.
    pub fn routed_ports(&self) -> ContainerPorts {
        let routes = route::effective_routes(self).iter().filter(|route| is_forwarded(route));
        routes.map(|route| ContainerPort::Tcp(route.port)).collect()
    }

    /// Returns the container ports to which published ports forward.
    pub fn published_targets(&self) -> ContainerPorts {
        self.ports().iter().filter_map(ContainerPort::target_of).collect()
    }

    /// Returns the container ports that receive traffic from published ports or routes.
    pub fn public_ports(&self) -> ContainerPorts {
        &self.routed_ports() | &self.published_targets()
    }
}

/// Returns whether the requests of the route reach the tasks.
fn is_forwarded(route: &HttpRoute) -> bool {
    !route.is_in_maintenance() && !route.always_redirects() && route.disabled_reason().is_none()
}

/// Returns the request for `route`. A path that the user has named replaces the route's own.
fn request_for(route: &HttpRoute, named_path: Option<&str>) -> ReadinessRequest {
    let path = match named_path {
        Some(path) => path.to_owned(),
        None => forwarded_path(route),
    };
    let host = match route.host.as_str() {
        "" => "localhost".to_owned(),
        host => host.replace('*', "www"),
    };

    let https = route.scheme() != RouteScheme::Http;
    let tls = route.protocol() == BackendProtocol::Https;
    let named = named_path.is_some();
    ReadinessRequest { host, port: route.port, path, https, tls, named, required: named }
}

/// Returns the path that a task receives if a client requests the route's own path. For example, the
/// route `/api` with `strip-prefix=/api` forwards `/`.
fn forwarded_path(route: &HttpRoute) -> String {
    let mut rest = route.path.as_str();
    let mut added = "";
    if let Some(middleware) = &route.middleware {
        let mut prefixes = middleware.strip_prefixes.iter();
        let stripped =
            prefixes.find_map(|prefix| route.path.strip_prefix(prefix.trim_end_matches('/')));
        rest = stripped.unwrap_or(rest);
        added = middleware.add_prefix.trim_end_matches('/');
    }
    format!("{added}/{}", rest.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HttpMiddleware, ServiceSpec, TaskSpec};

    fn with_path_label(value: Option<&str>) -> ContainerSpec {
        let label = value.map(|value| (PATH_LABEL.to_owned(), value.to_owned()));
        ContainerSpec { labels: label.into_iter().collect(), ..ContainerSpec::default() }
    }

    #[test]
    fn requests_each_http_route_and_the_named_path_for_the_first() {
        let check = |label: Option<&str>| {
            let grpc = HttpRoute {
                port: 50051,
                protocol: BackendProtocol::H2c.into(),
                ..HttpRoute::default()
            };
            let middleware =
                HttpMiddleware { strip_prefixes: vec!["/api".into()], ..HttpMiddleware::default() };
            let api = HttpRoute {
                host: "*.shop.test".into(),
                path: "/api/v1".into(),
                port: 80,
                protocol: BackendProtocol::Http.into(),
                middleware: Some(middleware),
                ..HttpRoute::default()
            };
            let task = TaskSpec { container: Some(with_path_label(label)), ..TaskSpec::default() };
            let admin = HttpRoute { host: "admin.test".into(), port: 81, ..HttpRoute::default() };
            let routes = vec![grpc, api, admin.clone(), admin];
            let spec = ServiceSpec { task: Some(task), routes, ..ServiceSpec::default() };
            Service { spec: Some(spec), ..Service::default() }.readiness_check()
        };
        let not_found = ReadinessResult { http_statuses: vec![404], ..ReadinessResult::default() };

        let default = check(None);
        assert!(default.requests[0].accepts(404) && !default.has_requirements());
        assert_eq!(default.requests[0].describe(404), "GET www.shop.test/v1 returned status 404");
        assert_eq!(default.requests.len(), 2);

        let named = check(Some("/up"));
        assert_eq!(named.requests[1].describe(0), "GET admin.test/ got no response on port 81");
        assert!(!named.requests[1].required);

        let problem = named.find_problem(&not_found, None);
        assert_eq!(problem.unwrap(), "GET www.shop.test/up returned status 404");
        assert!(check(Some("none")).requests.is_empty());
    }

    #[test]
    fn change_to_https_is_checked_again_over_tls() {
        let check = |protocol: BackendProtocol| {
            let route = HttpRoute { port: 8443, protocol: protocol.into(), ..HttpRoute::default() };
            let spec = ServiceSpec { routes: vec![route], ..ServiceSpec::default() };
            Service { spec: Some(spec), ..Service::default() }.readiness_check()
        };
        let plain = check(BackendProtocol::Http);
        let https = check(BackendProtocol::Https);

        assert!(plain.requests[0].accepts(400) && !plain.requests[0].accepts(TLS_REQUIRED));
        assert!(https.requests[0].tls && !plain.requests[0].tls);
        assert!(!https.has_same_target(&plain));
    }

    #[test]
    fn label_has_a_path_or_none() {
        for (value, is_valid) in
            [("/up?a=b", true), ("none", true), ("up", false), ("/a\r\n", false)]
        {
            assert_eq!(validate_labels(&with_path_label(Some(value))).is_ok(), is_valid, "{value}");
        }
    }

    #[test]
    fn label_lists_ports_or_none() {
        let parse = |value: &str| {
            let labels = [(LABEL.to_owned(), value.to_owned())].into();
            declared_ports(&ContainerSpec { labels, ..ContainerSpec::default() })
        };
        let expected =
            [ContainerPort::Tcp(9000), ContainerPort::Udp(53), ContainerPort::Sctp(7)].into();
        assert_eq!(parse("9000, 53/udp,7/sctp"), Ok(Some(expected)));
        assert_eq!(parse("none"), Ok(Some(ContainerPorts::new())));
        assert_eq!(declared_ports(&ContainerSpec::default()), Ok(None));
        for invalid in ["", "0", "65536", "80,", "80/icmp", "none,80"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
