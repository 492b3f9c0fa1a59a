//! Restricts third-party dependencies to specific crates, so that they remain replaceable.

use super::manifest_path;
use crate::tidy::violation::Violation;
use crate::workspace::Package;

/// Dependency names or prefixes (`x*`), and the packages that may use them.
const RESTRICTED: &[(&str, &[&str])] = &[
    ("openraft*", &["swarm-raft-store"]),
    ("redb", &["swarm-history", "swarm-raft-store"]),
    ("sled", &["swarm-raft-store"]),
    ("rtnetlink", &["swarm-overlay-net"]),
    ("netlink-*", &["swarm-overlay-net"]),
    ("boringtun", &["swarm-wireguard"]),
    ("granit*", &["swarm-compose", "swarm-sops"]),
    ("encoding_rs", &["swarm-text"]),
    ("age", &["swarm-sops"]),
    ("sigstore*", &["swarm-signature"]),
    ("reqwest", &["swarm-http-client"]),
    ("rustls-platform-verifier", &["swarm-http-client"]),
    ("instant-acme", &["swarm-acme"]),
    ("hickory-*", &["swarm-acme", "swarm-dns", "swarm-fuzz"]),
    ("rcgen", &["swarm-ca", "swarm-http-client", "swarm-http-proxy", "swarm-sim", "swarm-tests"]),
    ("ratatui", &["swarm-tui"]),
    ("clap", &["swarm-ctl", "swarm-node"]),
    ("anyhow", &["swarm-ctl", "swarm-node", "swarm-tests", "xtask"]),
    ("axum", &["swarm-docker-api", "swarm-gitops", "swarm-web-ui"]),
    ("bollard*", &["swarm-builder"]),
    // The scheduler and the Compose parser are pure and must not use async code.
    ("tokio*", ASYNC_PACKAGES),
    ("futures", ASYNC_PACKAGES),
];

const ASYNC_PACKAGES: &[&str] = &[
    "demo-web",
    "swarm",
    "swarm-access",
    "swarm-acme",
    "swarm-agent",
    "swarm-budget",
    "swarm-builder",
    "swarm-ca",
    "swarm-catalog",
    "swarm-client",
    "swarm-conformance",
    "swarm-controller",
    "swarm-ctl",
    "swarm-dispatcher",
    "swarm-dns",
    "swarm-docker-api",
    "swarm-docker-source",
    "swarm-engine",
    "swarm-fleet",
    "swarm-fuzz",
    "swarm-git",
    "swarm-gitops",
    "swarm-history",
    "swarm-http-client",
    "swarm-http-proxy",
    "swarm-identity",
    "swarm-image",
    "swarm-lab",
    "swarm-log-forwarder",
    "swarm-manager",
    "swarm-control",
    "swarm-ingress",
    "swarm-backup",
    "swarm-platform",
    "swarm-trust",
    "swarm-registry",
    "swarm-notifications",
    "swarm-migration",
    "swarm-node",
    "swarm-orchestrator",
    "swarm-overlay-net",
    "swarm-plugin",
    "swarm-problem",
    "swarm-provision",
    "swarm-proxy-protocol",
    "swarm-raft-store",
    "swarm-request-target",
    "swarm-rpc",
    "swarm-sandbox",
    "swarm-scan",
    "swarm-signature",
    "swarm-sim",
    "swarm-stack-source",
    "swarm-standalone",
    "swarm-support-bundle",
    "swarm-tests",
    "swarm-traces",
    "swarm-tui",
    "swarm-upgrade",
    "swarm-volume",
    "swarm-web-ui",
];

pub fn check(packages: &[Package]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for package in packages {
        for dependency in &package.dependencies {
            let Some(owners) = owners(&dependency.name) else { continue };
            if !owners.contains(&package.name.as_str()) {
                violations.push(Violation {
                    path: manifest_path(package),
                    line: 0,
                    rule: "third-party",
                    message: format!(
                        "{} may not use {}: restricted to {}",
                        package.name,
                        dependency.name,
                        owners.join(", ")
                    ),
                });
            }
        }
    }
    violations
}

fn owners(dependency: &str) -> Option<&'static [&'static str]> {
    let is_match = |pattern: &str| match pattern.strip_suffix('*') {
        Some(prefix) => dependency.starts_with(prefix),
        None => dependency == pattern,
    };
    RESTRICTED.iter().find(|(pattern, _)| is_match(pattern)).map(|(_, owners)| *owners)
}

#[cfg(test)]
mod tests {
    use super::super::fixture::package;
    use super::*;

    #[test]
    fn reports_restricted_dependency() {
        let packages = [
            package("swarm-raft-store", &["openraft", "redb"]),
            package("swarm-manager", &["openraft-memstore", "serde"]),
        ];
        let violations = check(&packages);
        assert_eq!(violations.len(), 1);
        assert_eq!(
            violations[0].message,
            "swarm-manager may not use openraft-memstore: restricted to swarm-raft-store"
        );
    }
}
