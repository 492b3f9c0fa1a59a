//! Decides what to build and install for the tests that match a filter.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::catalog::Test;
use crate::setup::tools::QUALIFICATION_ONLY;
use crate::workspace::{Target, TargetKind};

/// The target whose tests run the binaries of other packages, which Cargo cannot express.
const END_TO_END_TARGET: &str = "e2e";
/// The target whose tests need only `swarmd-shim` from another package.
const ENGINE_TARGET: &str = "engine";

/// The requirements of a set of tests.
#[derive(Debug, Default)]
pub struct Selection {
    pub needs_root: bool,
    pub needs_binaries: bool,
    pub needs_shim: bool,
    pub tools: BTreeSet<&'static str>,
    /// The flags that make Cargo build the targets of the tests.
    pub cargo_flags: BTreeSet<String>,
    /// The names of tests that are left to `cargo xtask qualify`.
    pub deferred: Vec<String>,
}

/// Selects the tests whose name contains a filter or whose package equals one. Without filters,
/// selects all tests. Fails if a filter matches nothing, since it is probably misspelled.
pub fn select(tests: &[Test<'_>], filters: &[String]) -> Result<Selection> {
    for filter in filters {
        ensure!(
            tests.iter().any(|test| matches(test, filter)),
            "no test matches {filter:?}: expected a part of a test's name, such as \
             volumes::adoption, or a package, such as swarm-scheduler"
        );
    }

    let mut selection = Selection::default();
    for test in tests {
        if filters.is_empty() && is_for_qualification(test) {
            selection.deferred.push(test.name.clone());
        } else if filters.is_empty() || filters.iter().any(|filter| matches(test, filter)) {
            selection.add(test);
        }
    }
    Ok(selection)
}

/// Returns whether a test is too slow for CI, which its module says, or needs a tool that CI lacks.
fn is_for_qualification(test: &Test<'_>) -> bool {
    test.name.contains("::qualification::")
        || test.needs.tools.iter().any(|tool| QUALIFICATION_ONLY.contains(tool))
}

fn matches(test: &Test<'_>, filter: &str) -> bool {
    test.name.contains(filter) || test.target.package == filter
}

impl Selection {
    fn add(&mut self, test: &Test<'_>) {
        let Target { package, name, kind, .. } = test.target;
        self.cargo_flags.insert(format!("--package={package}"));
        self.cargo_flags.insert(match kind {
            TargetKind::Library => "--lib".to_owned(),
            TargetKind::Binary => format!("--bin={name}"),
            TargetKind::Test => format!("--test={name}"),
        });

        self.needs_binaries |= name == END_TO_END_TARGET;
        self.needs_shim |= name == ENGINE_TARGET;
        self.tools.extend(&test.needs.tools);
        if test.needs.root {
            self.needs_root = true;
            self.tools.insert("busybox");
        }
    }
}

/// Returns the flags that give a partial build the features of the whole workspace; see
/// `tests/features`. They select packages without a library, to which `--lib` does not apply.
pub fn feature_flags(targets: &[Target]) -> BTreeSet<String> {
    let mut packages: BTreeSet<&str> = targets.iter().map(|t| t.package.as_str()).collect();
    for library in targets.iter().filter(|target| target.kind == TargetKind::Library) {
        packages.remove(library.package.as_str());
    }
    packages.iter().map(|package| format!("--package={package}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::catalog;
    use crate::{process, workspace};

    fn select_in_workspace(filters: &[&str]) -> Result<Selection> {
        let targets = workspace::metadata()?.targets;
        let filters: Vec<String> = filters.iter().map(ToString::to_string).collect();
        select(&catalog::read(&targets)?, &filters)
    }

    #[test]
    fn unit_tests_need_only_their_library() {
        let selection = select_in_workspace(&["volumes::adoption"]).unwrap();

        assert!(!selection.needs_root && !selection.needs_binaries && selection.tools.is_empty());
        assert_eq!(
            Vec::from_iter(selection.cargo_flags),
            ["--lib", "--package=swarm-orchestrator"]
        );
    }

    #[test]
    fn end_to_end_tests_need_only_their_tools() {
        let selection = select_in_workspace(&["ansible::"]).unwrap();

        assert!(selection.needs_root && selection.needs_binaries);
        assert!(selection.tools.contains("ansible") && !selection.tools.contains("chromium"));
    }

    #[test]
    fn whole_suite_defers_tests_with_unstable_tools() {
        let mut selection = select_in_workspace(&[]).unwrap();
        selection.deferred.sort();

        assert!(!selection.tools.contains("docker-engine"));
        let expected = [
            "differential::generated_configurations_match_docker",
            "differential::generated_images_have_the_same_files_as_in_docker",
            "differential::pulls_survive_the_registry_faults_that_docker_survives",
            "differential::routes_forward_what_nginx_or_traefik_forwards",
            "differential::services_that_docker_rejects_are_rejected",
            "docker_lab::user_without_root_runs_a_cluster_in_docker",
            "migration::crashes::of_dockerd_on_the_node_of_the_volume_lose_no_row",
            "migration::crashes::of_swarmd_on_the_node_of_the_volume_lose_no_row",
            "migration::crashes::of_the_docker_manager_lose_no_row",
            "migration::crashes::of_the_leader_lose_no_row",
            "migration::database::two_gigabytes_move_within_ten_seconds_of_downtime",
            "migration::installation::hosts_are_added_next_to_docker",
            "migration::ports::move_without_a_failed_request",
            "migration::rejections::leave_the_stack_running_on_docker",
            "migration::round_trip::from_the_classic_image_store",
            "migration::round_trip::from_the_containerd_image_store",
            "package::repositories::package_managers_install_only_signed_releases",
            "upgrade::qualification::failed_checks_change_nothing",
            "upgrade::qualification::node_that_cannot_start_containers_reinstalls_the_old_version",
            "upgrade::qualification::node_that_crashes_or_has_no_traffic_reinstalls_the_old_version",
            "upgrade::qualification::rollback_continues_past_a_worker_that_rejects_it",
            "upgrade::qualification::ten_nodes_upgrade_without_disruption",
            "upgrade::qualification::upgrade_resumes_after_a_leader_change_and_a_power_failure",
            "upgrade::qualification::upgrade_rollback_upgrade_and_finalize_lose_no_request",
            "volumes::recipes::documented_recipes_restore_a_consistent_database",
            "volumes::recipes::etcd::keeps_its_quorum_through_backups_and_drains",
            "volumes::standby::qualification::databases_fail_over_on_ext4",
            "volumes::standby::qualification::databases_fail_over_on_xfs",
            "volumes::standby::qualification::pass_sends_only_changes_on_ext4",
            "volumes::standby::qualification::pass_sends_only_changes_on_xfs",
            "windows::client_adds_a_node_over_ssh",
            "windows::client_manages_a_cluster",
        ];
        assert_eq!(selection.deferred, expected);
    }

    #[test]
    fn rejects_filter_without_tests() {
        assert!(select_in_workspace(&["swarm-scheduler", "no such test"]).is_err());
    }

    /// Returns each package of a build with its features.
    fn features(flags: impl IntoIterator<Item = String>) -> BTreeSet<String> {
        let mut tree = workspace::cargo();
        tree.args(["tree", "--frozen", "--prefix=none", "--format={p} {f}"]).args(flags);
        let output = process::capture(&mut tree).unwrap();
        output.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    #[test]
    fn partial_builds_have_the_features_of_the_workspace() {
        let mut flags = feature_flags(&workspace::metadata().unwrap().targets);
        flags.insert("--edges=no-dev".into());

        let partial = features(flags);
        let complete = features(["--workspace".to_owned()]);

        let missing: Vec<_> = complete.difference(&partial).collect();
        assert!(missing.is_empty(), "add to tests/features/Cargo.toml: {missing:#?}");
    }
}
