//! Requests every route of the Docker API as each caller that has no rights in the stack `bank`.
//! The routes are read from the daemon's route table, so a new route is covered automatically.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::json;
use support::{Outcome, workspace};

use super::{Fixture, MARKER, past_events_path};

/// A registry that refuses connections, for the routes that would otherwise contact Docker Hub.
const CLOSED_REGISTRY: &str = "127.0.0.1:1";

/// The start of [`MARKER`] as the Docker API encodes the data of a config.
const BASE64_MARKER: &str = "aHVudGVyMm1hcmtl";

/// A row of the route table.
struct Route {
    method: String,
    pattern: String,
    /// As written in the table, such as `Viewer` or `Operator(Contents)`.
    role: String,
}

/// The objects that replace the wildcard of a pattern, and that differ between services or runs.
struct Objects<'a> {
    service: &'a str,
    container: &'a str,
    task: String,
    exec: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Caller {
    ReadOnlySocket,
    Viewer,
    /// An operator of the stack `shop`.
    Operator,
}

/// Asserts that no response has [`MARKER`]. `services` has the name and the container ID of each
/// service, and the first container must be running.
pub(super) fn assert_all_hide_marker(fixture: &Fixture, services: &[(&str, &str)]) {
    create_other_objects(fixture);
    let request = json!({"Cmd": ["echo", MARKER]});
    let response = fixture.admin.post(&format!("/containers/{}/exec", services[0].1), &request);
    let exec = response.expect("failed to create an exec instance").body;
    let exec = exec["Id"].as_str().expect("the exec instance should have an ID");

    let routes = read_route_table();
    let mut requests = BTreeSet::new();
    for &(service, container) in services {
        let task = fixture.shell(&format!("swarmctl service ps -q --no-trunc {service}")).ok();
        let objects = Objects { service, container, task, exec };
        for route in &routes {
            requests.insert((route.method.as_str(), route.path(&objects), route.role.as_str()));
        }
    }

    for caller in [Caller::ReadOnlySocket, Caller::Viewer, Caller::Operator] {
        for (method, path, role) in &requests {
            let response = caller.send(fixture, method, path);
            let context = format!("{caller:?}: {method} {path}: {response}");
            assert!(!response.contains(MARKER) && !response.contains(BASE64_MARKER), "{context}");

            // A 200 shows that the request has reached its object.
            if let Some(status) = caller.expected_status(role, path) {
                assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{context}");
            }
        }
    }
}

/// Creates the clients' TLS files, and a config, a volume and a plugin that contain [`MARKER`].
fn create_other_objects(fixture: &Fixture) {
    let plugin = fixture.home.path().join("plugin");
    let config = json!({
        "interface": {"types": ["docker.volumedriver/1.0"], "socket": "a.sock"},
        "env": [{"name": "TOKEN", "value": MARKER}],
    });
    fs::create_dir_all(plugin.join("rootfs")).expect("failed to create the plugin's directory");
    fs::write(plugin.join("config.json"), config.to_string()).expect("failed to write its config");

    let label = "--label com.docker.stack.namespace=bank";
    let options = format!(
        "--opt type=tmpfs --opt device=tmpfs --opt o=password={MARKER} \
         --label swarm.backup.before={MARKER}"
    );
    for line in [
        "swarmctl client create --role viewer --output viewer-tls viewer-tls",
        "swarmctl client create --role operator --stack shop --output shop-tls shop-tls",
        format!("echo {MARKER} | swarmctl config create {label} bank_conf -").as_str(),
        "swarmctl plugin create storage plugin",
        format!("swarmctl volume create {options} bank_data").as_str(),
    ] {
        fixture.shell(line).ok();
    }

    for path in ["/plugins/storage/json", "/volumes/bank_data"] {
        let response = fixture.admin.get_raw(path).expect("request failed");
        assert!(response.contains(MARKER), "{path}: {response}");
    }
}

/// Parses rows of the form `METHOD "pattern" => handler, role, effect, forwarding;`.
fn read_route_table() -> Vec<Route> {
    let path = workspace().join("crates/docker-api/src/routes/table.rs");
    let source = fs::read_to_string(path).expect("failed to read the route table");
    let (_, table) = source.split_once("= routes! {").expect("the file should have the table");

    let mut routes = Vec::new();
    for row in table.split(';') {
        let Some((request, policies)) = row.split_once("\" => ") else { continue };
        let (start, pattern) = request.rsplit_once(" \"").expect("a row should have a pattern");
        let method = start.split_whitespace().next_back().expect("a row should have a method");
        let role = policies.split(',').nth(1).expect("a row should have a role").trim();
        routes.push(Route { method: method.into(), pattern: pattern.into(), role: role.into() });
    }

    assert_eq!(routes.len(), table.matches("=>").count(), "a row was not recognized");
    routes
}

impl Route {
    /// Returns a path that matches the pattern, with the query that shows the most.
    fn path(&self, objects: &Objects<'_>) -> String {
        let remote_image = format!("{CLOSED_REGISTRY}/bank/db");
        let name = match self.pattern.split('/').nth(1).unwrap_or_default() {
            "configs" => "bank_conf",
            "containers" => objects.container,
            "distribution" => remote_image.as_str(),
            "exec" => objects.exec,
            "images" => "bank/db",
            "networks" => "ingress",
            "nodes" => "m1",
            "plugins" => "storage",
            "secrets" => "bank_key",
            "services" => objects.service,
            "tasks" => objects.task.as_str(),
            "volumes" => "bank_data",
            // The pattern matches every path, or has no wildcard.
            _ => "/info",
        };
        let path = self.pattern.replace("**", "*").replace('*', name);

        match self.pattern.rsplit('/').next().unwrap_or_default() {
            "events" => past_events_path(),
            "json" => format!("{path}?all=1"),
            "logs" => format!("{path}?stdout=1&stderr=1&details=1"),
            "stats" => format!("{path}?stream=0&one-shot=1"),
            _ => path,
        }
    }
}

impl Caller {
    /// Returns the status for a route with `role`, or `None` if it depends on the request's body.
    fn expected_status(self, role: &str, path: &str) -> Option<u16> {
        match role {
            "Viewer" if self == Self::Operator && path.contains("/logs?") => Some(403),
            "Viewer" => Some(200),
            "Operator(Managers)" | "Operator(Images)" if self == Self::Operator => None,
            _ => Some(403),
        }
    }

    /// Returns the response with its status line and headers.
    fn send(self, fixture: &Fixture, method: &str, path: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sSi", "--http1.1", "--noproxy", "*", "--max-time", "60"]);

        let body = json!({"serveraddress": CLOSED_REGISTRY}).to_string();
        match method {
            "HEAD" => curl.arg("--head"),
            "POST" | "PUT" => {
                curl.args(["-X", method, "-H", "Content-Type: application/json", "-d", &body])
            }
            _ => curl.args(["-X", method]),
        };

        let home = fixture.home.path();
        if self == Self::ReadOnlySocket {
            curl.arg("--unix-socket").arg(home.join("read-only.sock"));
            curl.arg(format!("http://docker{path}"));
        } else {
            let files = if self == Self::Viewer { "viewer-tls" } else { "shop-tls" };
            curl.current_dir(home.join(files));
            curl.args(["--cacert", "ca.pem", "--cert", "cert.pem", "--key", "key.pem"]);
            curl.arg(format!("https://{}:2376{path}", fixture.cluster.address("m1")));
        }
        Outcome::run(&mut curl).ok()
    }
}
