//! The crates of the project that each crate may use. This is the architecture.

use super::manifest;
use crate::tidy::violation::Violation;
use crate::workspace::Package;

/// Every package with the packages of the project that it may use.
const TABLE: &[(&str, &[&str])] = &[
    ("swarm-api", &[]),
    ("swarm-budget", &[]),
    ("swarm-client", &["swarm-api"]),
    ("swarm-room", &[]),
    ("swarm-engine", &["swarm-room"]),
    ("swarm-ipc", &[]),
    ("swarm-tunnel", &["swarm-ipc"]),
    ("swarm-sockets", &["swarm-ipc"]),
    ("swarm-overlay-net", &["swarm-tunnel", "swarm-room"]),
    ("swarm-dns", &["swarm-ipc"]),
    ("swarm-ca", &["swarm-api", "swarm-room"]),
    ("swarm-scheduler", &["swarm-api"]),
    ("swarm-raft-store", &["swarm-api", "swarm-room"]),
    ("swarm-compose", &["swarm-api"]),
    ("swarm-docker-json", &["swarm-api"]),
    ("swarm-dockerfile", &[]),
    ("swarm-containers", &["swarm-engine", "swarm-overlay-net", "swarm-dns", "swarm-room"]),
    ("swarm-build", &["swarm-containers", "swarm-dockerfile", "swarm-engine"]),
    ("swarm-buildkit", &["swarm-build", "swarm-containers", "swarm-dockerfile", "swarm-engine"]),
    ("swarm-docker-api", DOCKER_API),
    ("swarm-ui", &["swarm-api", "swarm-budget", "swarm-client", "swarm-docker-json"]),
    ("swarm-manager", MANAGER),
    ("swarm-agent", AGENT),
    ("swarm-lab", &[]),
    ("swarm-ctl", CTL),
    ("swarm-node", NODE),
    ("swarm-tests", ALL),
    ("swarm-sim", &["swarm-api", "swarm-ca", "swarm-raft-store", "swarm-manager"]),
    ("swarm-fuzz", FUZZ),
    ("base2histogram", &[]),
    ("demo-web", &[]),
    ("xtask", &[]),
];

const DOCKER_API: &[&str] = &[
    "swarm-api",
    "swarm-budget",
    "swarm-build",
    "swarm-buildkit",
    "swarm-client",
    "swarm-containers",
    "swarm-docker-json",
    "swarm-dockerfile",
    "swarm-engine",
];

const CTL: &[&str] = &[
    "swarm-api",
    "swarm-ca",
    "swarm-client",
    "swarm-compose",
    "swarm-docker-json",
    "swarm-dockerfile",
    "swarm-lab",
    "swarm-ui",
];

const MANAGER: &[&str] =
    &["swarm-api", "swarm-budget", "swarm-ca", "swarm-raft-store", "swarm-scheduler", "swarm-room"];

const AGENT: &[&str] =
    &["swarm-api", "swarm-ca", "swarm-engine", "swarm-overlay-net", "swarm-dns", "swarm-room"];

/// Whatever reads what strangers write.
const FUZZ: &[&str] = &[
    "swarm-api",
    "swarm-budget",
    "swarm-client",
    "swarm-compose",
    "swarm-containers",
    "swarm-dns",
    "swarm-docker-json",
    "swarm-dockerfile",
    "swarm-engine",
    "swarm-tunnel",
];

/// The composition root: all but the client's side.
const NODE: &[&str] = &[
    "swarm-api",
    "swarm-budget",
    "swarm-client",
    "swarm-ca",
    "swarm-raft-store",
    "swarm-scheduler",
    "swarm-manager",
    "swarm-agent",
    "swarm-containers",
    "swarm-engine",
    "swarm-overlay-net",
    "swarm-dns",
    "swarm-compose",
    "swarm-docker-json",
    "swarm-docker-api",
    "swarm-room",
    "swarm-sockets",
    "swarm-ui",
];

const ALL: &[&str] = &[
    "swarm-api",
    "swarm-budget",
    "swarm-client",
    "swarm-ca",
    "swarm-raft-store",
    "swarm-scheduler",
    "swarm-manager",
    "swarm-agent",
    "swarm-containers",
    "swarm-engine",
    "swarm-overlay-net",
    "swarm-dns",
    "swarm-compose",
    "swarm-docker-json",
    "swarm-dockerfile",
    "swarm-docker-api",
    "swarm-lab",
    "swarm-ctl",
    "swarm-node",
    "swarm-room",
];

pub fn check(packages: &[Package]) -> Vec<Violation> {
    packages.iter().flat_map(|package| check_one(package, packages)).collect()
}

fn check_one(package: &Package, packages: &[Package]) -> Vec<Violation> {
    let name = package.name.as_str();
    let note = |message| Violation { path: manifest(package), line: 0, rule: "imports", message };
    let Some((_, allowed)) = TABLE.iter().find(|(known, _)| *known == name) else {
        return vec![note(format!("{name} has no row in the table of imports"))];
    };
    let ours = package.dependencies.iter().filter(|d| packages.iter().any(|p| p.name == d.name));
    let wrong = ours.filter(|d| !allowed.contains(&d.name.as_str()) && d.name != name);
    let list = if allowed.is_empty() { "none of ours".to_owned() } else { allowed.join(", ") };
    let message = |d: &crate::workspace::Dependency| {
        format!("{name} may not use {}: allowed are {list}", d.name)
    };
    wrong.map(|dependency| note(message(dependency))).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixture::package;
    use super::*;

    fn messages(packages: &[Package]) -> Vec<String> {
        check(packages).into_iter().map(|violation| violation.message).collect()
    }

    #[test]
    fn a_crate_uses_only_what_the_table_allows() {
        let packages = [
            package("swarm-api", &["serde"]),
            package("swarm-scheduler", &["swarm-api", "+swarm-scheduler"]),
            package("swarm-raft-store", &["swarm-api", "+swarm-scheduler"]),
        ];
        assert_eq!(
            messages(&packages),
            ["swarm-raft-store may not use swarm-scheduler: allowed are swarm-api, swarm-room"]
        );
    }

    #[test]
    fn a_crate_that_nobody_placed_is_told() {
        let found = messages(&[package("swarm-extra", &[])]);
        assert_eq!(found, ["swarm-extra has no row in the table of imports"]);
    }
}
