//! Allowed dependencies between the top-level directories of `crates/`. This table defines the
//! architecture. Crates in the same directory may depend on each other.

use super::manifest_path;
use crate::tidy::violation::Violation;
use crate::workspace::Package;

/// Each directory and the directories that it may depend on, which must be listed before it.
const LAYERS: &[(&str, &[&str])] = &[
    ("api", &[]),
    ("support", &["api"]),
    ("scheduler", &["api"]),
    ("raft-store", &["api", "support"]),
    ("manager", &["api", "support", "scheduler", "raft-store"]),
    ("dns", &["support"]),
    ("overlay-net", &["support", "dns"]),
    ("engine", &["api", "support", "dns", "overlay-net"]),
    ("agent", &["api", "support", "dns", "overlay-net", "engine"]),
    ("client", &["api", "support"]),
    ("docker-api", &["api", "support", "overlay-net", "engine", "client"]),
    ("web-ui", &["api", "support", "client"]),
    ("docker-source", &["api", "support", "client"]),
    ("lab", &["support"]),
    ("ctl", &["api", "support", "client", "web-ui", "docker-source", "lab"]),
    (
        "features",
        &[
            "api",
            "support",
            "raft-store",
            "manager",
            "overlay-net",
            "dns",
            "engine",
            "agent",
            "client",
            "docker-source",
        ],
    ),
    (
        "node",
        &[
            "api",
            "support",
            "raft-store",
            "manager",
            "overlay-net",
            "engine",
            "agent",
            "client",
            "docker-api",
            "web-ui",
            "features",
        ],
    ),
    ("programs", &["support", "dns", "overlay-net", "engine", "agent", "client", "ctl", "node"]),
];

pub fn check(packages: &[Package]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for package in packages {
        for message in check_package(package, packages) {
            let path = manifest_path(package);
            violations.push(Violation { path, line: 0, rule: "imports", message });
        }
    }
    violations
}

fn check_package(package: &Package, packages: &[Package]) -> Vec<String> {
    // Tests and tools may use any crate.
    let Some(layer) = directory_in("crates/", package) else { return Vec::new() };
    let Some((_, allowed)) = LAYERS.iter().find(|(name, _)| *name == layer) else {
        return vec![format!("crates/{layer} is not part of the architecture; nest the crate")];
    };

    let mut messages = Vec::new();
    for dependency in &package.dependencies {
        let Some(target) = packages.iter().find(|p| p.name == dependency.name) else { continue };

        let is_allowed = match directory_in("crates/", target) {
            Some(other) if other == layer => feature_of(package) == feature_of(target),
            Some(other) => allowed.contains(&other),
            None => false,
        };
        if !is_allowed {
            messages.push(format!("{} may not depend on {}", package.dir, target.dir));
        }
    }
    messages
}

/// Returns the feature that a package belongs to. Each can be removed, so none may use another.
fn feature_of(package: &Package) -> Option<&str> {
    directory_in("crates/features/", package)
}

/// Returns the entry of `parent` that contains the package.
fn directory_in<'a>(parent: &str, package: &'a Package) -> Option<&'a str> {
    package.dir.strip_prefix(parent)?.split('/').next()
}

#[cfg(test)]
mod tests {
    use super::super::fixture::package;
    use super::*;

    fn messages(packages: &[Package]) -> Vec<String> {
        check(packages).into_iter().map(|violation| violation.message).collect()
    }

    #[test]
    fn layers_have_no_cycle() {
        let mut lower = Vec::new();
        for (layer, allowed) in LAYERS {
            assert!(allowed.iter().all(|other| lower.contains(&other)), "{layer}");
            lower.push(layer);
        }
    }

    #[test]
    fn core_cannot_import_a_feature() {
        let packages = [
            package("api", &["serde"]),
            package("features/trust", &["manager"]),
            package("manager", &["api", "manager/control"]),
            package("manager/control", &["+features/trust"]),
        ];
        let expected = "crates/manager/control may not depend on crates/features/trust";
        assert_eq!(messages(&packages), [expected]);
    }

    #[test]
    fn feature_can_import_only_its_own_crates() {
        let packages = [
            package("features/trust", &["features/trust/scan"]),
            package("features/trust/scan", &[]),
            package("features/registry", &["features/trust/scan"]),
        ];
        let expected = "crates/features/registry may not depend on crates/features/trust/scan";
        assert_eq!(messages(&packages), [expected]);
    }

    #[test]
    fn reports_unknown_directory() {
        let expected = "crates/extra is not part of the architecture; nest the crate";
        assert_eq!(messages(&[package("extra", &[])]), [expected]);
    }
}
