//! Allowed dependencies between workspace crates. This table defines the architecture.

use super::manifest_path;
use crate::tidy::violation::Violation;
use crate::workspace::Package;

/// Each package and the workspace packages that it may depend on.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("swarm-reference", &[]),
    ("swarm-api", &["swarm-reference"]),
    ("swarm-budget", &[]),
    ("swarm-client", CLIENT_DEPS),
    ("swarm-disk", &[]),
    ("swarm-image", &["swarm-disk", "swarm-reference"]),
    ("swarm-engine", &["swarm-disk", "swarm-image"]),
    ("swarm-supervisor", &[]),
    ("swarm-logging", &[]),
    ("swarm-wireguard", &["swarm-logging", "swarm-supervisor"]),
    ("swarm-overlay-net", &["swarm-supervisor", "swarm-wireguard", "swarm-disk"]),
    ("swarm-proxy", &[]),
    ("swarm-confine", &[]),
    (
        "swarm-http-proxy",
        &["swarm-api", "swarm-budget", "swarm-confine", "swarm-logging", "swarm-supervisor"],
    ),
    ("swarm-volume", &["swarm-confine"]),
    ("swarm-stack-source", STACK_SOURCE_DEPS),
    ("swarm-gitops", &["swarm-api", "swarm-client", "swarm-raft-store", "swarm-stack-source"]),
    ("swarm-dns", &["swarm-logging", "swarm-proxy", "swarm-supervisor"]),
    ("swarm-ca", &["swarm-api", "swarm-disk"]),
    ("swarm-acme", &["swarm-api"]),
    ("swarm-scheduler", &["swarm-api"]),
    ("swarm-raft-store", &["swarm-api", "swarm-disk"]),
    ("swarm-compose", &["swarm-api", "swarm-reference"]),
    ("swarm-docker-types", &["swarm-api", "swarm-reference"]),
    ("swarm-dockerfile", &[]),
    ("swarm-sops", &[]),
    ("swarm-signature", &["swarm-api", "swarm-budget", "swarm-image", "swarm-reference"]),
    ("swarm-builder", BUILDER_DEPS),
    ("swarm-sandbox", &["swarm-overlay-net", "swarm-dns", "swarm-disk"]),
    (
        "swarm-standalone",
        &["swarm-api", "swarm-engine", "swarm-overlay-net", "swarm-dns", "swarm-sandbox"],
    ),
    ("swarm-log-forwarder", &["swarm-api", "swarm-disk", "swarm-engine"]),
    (
        "swarm-registry-storage",
        &["swarm-api", "swarm-dockerfile", "swarm-image", "swarm-reference"],
    ),
    ("swarm-plugin", PLUGIN_DEPS),
    ("swarm-scan", &["swarm-api", "swarm-disk", "swarm-engine", "swarm-image"]),
    ("swarm-docker-api", DOCKER_API_DEPS),
    ("swarm-tui", &["swarm-api", "swarm-client", "swarm-docker-types"]),
    (
        "swarm-web-ui",
        &["swarm-api", "swarm-budget", "swarm-client", "swarm-docker-types", "swarm-stack-source"],
    ),
    ("swarm-gitops", &["swarm-api", "swarm-client", "swarm-raft-store", "swarm-stack-source"]),
    ("swarm-manager", MANAGER_DEPS),
    ("swarm-agent", AGENT_DEPS),
    ("swarm-lab", &[]),
    ("swarm-ctl", CTL_DEPS),
    ("swarm-node", NODE_DEPS),
    ("swarm-tests", E2E_DEPS),
    ("swarm-conformance", E2E_DEPS),
    ("swarm-test-features", &["swarm-disk", "swarm-fuzz", "swarm-tests"]),
    ("swarm-sim", &["swarm-api", "swarm-ca", "swarm-raft-store", "swarm-manager"]),
    (
        "swarm-fleet",
        &["swarm-api", "swarm-ca", "swarm-client", "swarm-raft-store", "swarm-manager"],
    ),
    ("swarm-fuzz", FUZZ_DEPS),
    ("base2histogram", &[]),
    ("rustic_cdc", &[]),
    ("demo-web", &[]),
    ("xtask", &[]),
];

const CLIENT_DEPS: &[&str] =
    &["swarm-api", "swarm-ca", "swarm-docker-types", "swarm-dockerfile", "swarm-reference"];

const STACK_SOURCE_DEPS: &[&str] =
    &["swarm-api", "swarm-client", "swarm-compose", "swarm-confine", "swarm-sops"];

const BUILDER_DEPS: &[&str] = &[
    "swarm-disk",
    "swarm-dockerfile",
    "swarm-engine",
    "swarm-image",
    "swarm-reference",
    "swarm-standalone",
];

const PLUGIN_DEPS: &[&str] =
    &["swarm-disk", "swarm-docker-types", "swarm-engine", "swarm-image", "swarm-reference"];

const DOCKER_API_DEPS: &[&str] = &[
    "swarm-plugin",
    "swarm-api",
    "swarm-image",
    "swarm-reference",
    "swarm-budget",
    "swarm-builder",
    "swarm-client",
    "swarm-sandbox",
    "swarm-standalone",
    "swarm-docker-types",
    "swarm-dockerfile",
    "swarm-engine",
];

const CTL_DEPS: &[&str] = &[
    "swarm-api",
    "swarm-reference",
    "swarm-ca",
    "swarm-client",
    "swarm-compose",
    "swarm-docker-types",
    "swarm-lab",
    "swarm-stack-source",
    "swarm-tui",
    "swarm-web-ui",
];

const MANAGER_DEPS: &[&str] = &[
    "swarm-acme",
    "swarm-api",
    "swarm-reference",
    "swarm-budget",
    "swarm-ca",
    "swarm-raft-store",
    "swarm-scheduler",
    "swarm-disk",
];

const AGENT_DEPS: &[&str] = &[
    "swarm-http-proxy",
    "swarm-volume",
    "swarm-api",
    "swarm-image",
    "swarm-proxy",
    "swarm-reference",
    "swarm-ca",
    "swarm-engine",
    "swarm-overlay-net",
    "swarm-dns",
    "swarm-disk",
    "swarm-sandbox",
];

/// Crates that parse untrusted input.
const FUZZ_DEPS: &[&str] = &[
    "swarm-api",
    "swarm-compose",
    "swarm-ctl",
    "swarm-disk",
    "swarm-dns",
    "swarm-docker-api",
    "swarm-docker-types",
    "swarm-dockerfile",
    "swarm-engine",
    "swarm-http-proxy",
    "swarm-image",
    "swarm-reference",
    "swarm-signature",
    "swarm-sops",
    "swarm-wireguard",
];

/// The daemon crate assembles all components, so it may use every crate except the client-side ones.
const NODE_DEPS: &[&str] = &[
    "swarm-logging",
    "swarm-reference",
    "swarm-scan",
    "swarm-signature",
    "swarm-registry-storage",
    "swarm-http-proxy",
    "swarm-gitops",
    "swarm-log-forwarder",
    "swarm-volume",
    "swarm-api",
    "swarm-image",
    "swarm-budget",
    "swarm-client",
    "swarm-ca",
    "swarm-raft-store",
    "swarm-scheduler",
    "swarm-manager",
    "swarm-agent",
    "swarm-sandbox",
    "swarm-standalone",
    "swarm-engine",
    "swarm-overlay-net",
    "swarm-dns",
    "swarm-compose",
    "swarm-docker-types",
    "swarm-docker-api",
    "swarm-disk",
    "swarm-plugin",
    "swarm-gitops",
    "swarm-stack-source",
    "swarm-supervisor",
    "swarm-web-ui",
];

const E2E_DEPS: &[&str] = &[
    "swarm-sops",
    "swarm-api",
    "swarm-reference",
    "swarm-budget",
    "swarm-client",
    "swarm-ca",
    "swarm-raft-store",
    "swarm-scheduler",
    "swarm-manager",
    "swarm-agent",
    "swarm-standalone",
    "swarm-engine",
    "swarm-overlay-net",
    "swarm-dns",
    "swarm-compose",
    "swarm-docker-types",
    "swarm-dockerfile",
    "swarm-docker-api",
    "swarm-lab",
    "swarm-ctl",
    "swarm-node",
    "swarm-disk",
];

pub fn check(packages: &[Package]) -> Vec<Violation> {
    packages.iter().flat_map(|package| check_package(package, packages)).collect()
}

fn check_package(package: &Package, packages: &[Package]) -> Vec<Violation> {
    let name = package.name.as_str();
    let report =
        |message| Violation { path: manifest_path(package), line: 0, rule: "imports", message };
    let Some((_, allowed)) = ALLOWED_DEPENDENCIES.iter().find(|(entry, _)| *entry == name) else {
        return vec![report(format!("{name} is missing from the import table"))];
    };
    let internal =
        package.dependencies.iter().filter(|d| packages.iter().any(|p| p.name == d.name));
    let forbidden = internal.filter(|d| !allowed.contains(&d.name.as_str()) && d.name != name);
    let list = if allowed.is_empty() { "none".to_owned() } else { allowed.join(", ") };
    let message = |d: &crate::workspace::Dependency| {
        format!("{name} may not use {}; allowed: {list}", d.name)
    };
    forbidden.map(|dependency| report(message(dependency))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixture::package;
    use super::*;

    fn messages(packages: &[Package]) -> Vec<String> {
        check(packages).into_iter().map(|violation| violation.message).collect()
    }

    #[test]
    fn reports_forbidden_dependency() {
        let packages = [
            package("swarm-api", &["serde"]),
            package("swarm-scheduler", &["swarm-api", "+swarm-scheduler"]),
            package("swarm-raft-store", &["swarm-api", "+swarm-scheduler"]),
        ];
        assert_eq!(
            messages(&packages),
            ["swarm-raft-store may not use swarm-scheduler; allowed: swarm-api, swarm-disk"]
        );
    }

    #[test]
    fn reports_crate_missing_from_table() {
        let violations = messages(&[package("swarm-extra", &[])]);
        assert_eq!(violations, ["swarm-extra is missing from the import table"]);
    }
}
