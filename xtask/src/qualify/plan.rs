//! When each suite runs. A suite that this module does not name runs every week.

use std::path::Path;

use anyhow::Result;

use super::sources;
use super::suite::SUITES;
use crate::process;

/// The name that stands for all of [`GATE_SUITES`].
pub const GATE: &str = "gate";

/// The suites that a release must pass, in the order in which they run.
pub const GATE_SUITES: &[&str] = &[
    "e2e-all",
    "docker-py",
    "differential",
    "recipes",
    "upgrade",
    "last-release",
    "crash-short",
    "chaos",
    "standby-short",
    "migration-short",
    "cgroup-v2",
    "hosts",
    "distributions",
    "hosts-upgrade-short",
    "soak-short",
];

/// The suite that contacts the internet. It runs only if it is named.
const ONLINE: &str = "online";

/// Suites that also run as soon as their subject changes, with the Git pathspecs of that subject.
const SUBJECTS: &[(&str, &[&str])] = &[
    ("kernels", &["crates/overlay-net/bpf/*", "crates/overlay-net/src/fast_path*"]),
    ("arm64", &["xtask/src/architecture.rs", "xtask/src/release*", "xtask/src/vm/arm64.rs"]),
    ("clients", &["crates/*windows*", "tests/e2e/windows*", "xtask/src/release/clients.rs"]),
    ("docker-lab", &["crates/lab/src/docker*", "deploy/image", "tests/e2e/docker_lab*"]),
    ("online-stand-ins", &["tests/e2e/online*", "tests/images/stand-ins.sh"]),
    ("postgres-ha", &["deploy/templates/postgres-ha", "tests/*/postgres_ha*"]),
    ("repositories", &["tests/e2e/package*", "xtask/src/package*", "xtask/src/release*"]),
];

/// Returns the jobs of the weekly run. The gate is a single job, so that its suites share a package.
pub fn weekly() -> Vec<&'static str> {
    let mut names = vec![GATE];
    for suite in SUITES {
        if suite.name != ONLINE && !GATE_SUITES.contains(&suite.name) {
            names.push(suite.name);
        }
    }
    names
}

/// Returns the suites whose subject differs between `commit` and `HEAD`.
pub fn changed_since(root: &Path, commit: &str) -> Result<Vec<&'static str>> {
    let mut names = Vec::new();
    for (name, pathspecs) in SUBJECTS {
        let mut diff = sources::git(root);
        diff.args(["diff", "--name-only", "--end-of-options", commit, "HEAD", "--"]);
        if !process::capture(diff.args(*pathspecs))?.is_empty() {
            names.push(*name);
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace;

    #[test]
    fn only_the_online_suite_is_never_scheduled() {
        let scheduled = [GATE_SUITES, &weekly()[..]].concat();
        let names = SUITES.iter().map(|suite| suite.name);

        let unscheduled: Vec<&str> = names.filter(|name| !scheduled.contains(name)).collect();
        assert_eq!(unscheduled, ["online"]);
    }

    #[test]
    #[ignore = "needs git"]
    fn every_subject_has_a_suite_and_files() {
        for (name, pathspecs) in SUBJECTS {
            assert!(weekly().contains(name), "{name}");

            let mut list = sources::git(&workspace::root());
            list.args(["-c", "safe.directory=*", "ls-files", "--error-unmatch", "--"]);
            process::capture(list.args(*pathspecs)).unwrap();
        }
    }
}
