//! Decides which tests run, and what to build and install for them.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::catalog::Test;
use crate::setup::tools::QUALIFICATION_ONLY;
use crate::workspace::{Target, TargetKind};

/// The target whose tests run the binaries of other packages, which Cargo cannot express.
const END_TO_END_TARGET: &str = "e2e";
/// The target whose tests need only `swarmd-shim` from another package.
const ENGINE_TARGET: &str = "engine";

/// The modules of the end-to-end tests that run by default.
const CORE_MODULES: [&str; 14] = [
    "cluster",
    "dns",
    "failover",
    "http",
    "ingress",
    "network",
    "rolling",
    "secrets",
    "service",
    "service_discovery",
    "stack",
    "stack_atomicity",
    "update",
    "volumes",
];

/// The tools that the default run may install. Each is a small Debian package.
const CORE_TOOLS: [&str; 10] = [
    "busybox",
    "curl",
    "docker-registry",
    "ethtool",
    "git",
    "iptables",
    "mkfs.xfs",
    "python3",
    "ssh",
    "sshd",
];

/// The tests that a command asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope<'a> {
    /// The tests that need no cluster, and those of [`CORE_MODULES`], unless they need other tools
    /// than [`CORE_TOOLS`].
    Core,
    /// All tests except those that `cargo xtask qualify` runs.
    All,
    /// The end-to-end tests of [`Self::All`].
    EndToEnd,
    /// The tests whose name contains one of the filters, or whose package equals one.
    Matching(&'a [String]),
}

impl<'a> Scope<'a> {
    /// Parses the arguments of `cargo xtask test`.
    pub fn parse(args: &'a [String]) -> Result<Self> {
        match args {
            [] => Ok(Self::Core),
            [flag] if flag == "--all" => Ok(Self::All),
            filters => {
                ensure!(
                    !filters.iter().any(|filter| filter.starts_with('-')),
                    "expected either --all or filters, which already select from all tests"
                );
                Ok(Self::Matching(filters))
            }
        }
    }
}

/// The requirements of a set of tests.
#[derive(Debug, Default)]
pub struct Selection {
    pub needs_root: bool,
    pub needs_binaries: bool,
    pub needs_shim: bool,
    pub tools: BTreeSet<&'static str>,
    /// The flags that make Cargo build the targets of the tests.
    pub cargo_flags: BTreeSet<String>,
    /// The names of tests that are left to `cargo xtask test --all`.
    pub not_core: Vec<String>,
    /// The names of tests that are left to `cargo xtask qualify`.
    pub deferred: Vec<String>,
}

/// Selects the tests of a scope. Fails if a filter matches nothing, since it is probably misspelled.
pub fn select(tests: &[Test<'_>], scope: Scope<'_>) -> Result<Selection> {
    if let Scope::Matching(filters) = scope {
        return select_matching(tests, filters);
    }

    let mut selection = Selection::default();
    for test in tests {
        if scope == Scope::EndToEnd && test.target.name != END_TO_END_TARGET {
            continue;
        }

        if is_for_qualification(test) {
            selection.deferred.push(test.name.clone());
        } else if scope == Scope::Core && !is_core(test) {
            selection.not_core.push(test.name.clone());
        } else {
            selection.add(test);
        }
    }
    Ok(selection)
}

fn select_matching(tests: &[Test<'_>], filters: &[String]) -> Result<Selection> {
    let mut selection = Selection::default();
    for filter in filters {
        let matching: Vec<&Test<'_>> = tests.iter().filter(|test| matches(test, filter)).collect();
        ensure!(
            !matching.is_empty(),
            "no test matches {filter:?}: expected a part of a test's name, such as \
             volumes::adoption, or a package, such as swarm-scheduler"
        );

        for test in matching {
            selection.add(test);
        }
    }
    Ok(selection)
}

fn is_core(test: &Test<'_>) -> bool {
    let needs_cluster = test.target.name == END_TO_END_TARGET && test.needs.root;
    if needs_cluster && !CORE_MODULES.contains(&top_module(&test.name)) {
        return false;
    }

    test.needs.tools.iter().all(|tool| CORE_TOOLS.contains(tool))
}

/// Returns the first part of a test's name, such as `volumes` for `volumes::moves::drain`.
pub fn top_module(name: &str) -> &str {
    name.split_once("::").map_or(name, |(module, _)| module)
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

    fn select_in_workspace(args: &[&str]) -> Result<Selection> {
        let targets = workspace::metadata()?.targets;
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        select(&catalog::read(&targets)?, Scope::parse(&args)?)
    }

    #[test]
    fn default_run_leaves_out_other_clusters_and_large_tools() {
        let selection = select_in_workspace(&[]).unwrap();
        let is_left_out = |module| selection.not_core.iter().any(|name| top_module(name) == module);

        assert!(is_left_out("ui") && is_left_out("recovery"));
        assert!(!is_left_out("failover"));
        assert!(selection.tools.iter().all(|tool| CORE_TOOLS.contains(tool)));
    }

    #[test]
    fn every_core_module_has_a_test_in_the_default_run() {
        let targets = workspace::metadata().unwrap().targets;
        let mut tests = catalog::read(&targets).unwrap();
        tests.retain(|test| test.target.name == END_TO_END_TARGET && is_core(test));

        for module in CORE_MODULES {
            assert!(tests.iter().any(|test| top_module(&test.name) == module), "{module}");
        }
    }

    #[test]
    fn rejects_all_with_a_filter() {
        assert!(select_in_workspace(&["--all", "swarm-scheduler"]).is_err());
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
    fn all_leaves_out_only_qualification_tests() {
        let selection = select_in_workspace(&["--all"]).unwrap();
        let modules: BTreeSet<&str> = selection.deferred.iter().map(|n| top_module(n)).collect();

        assert!(selection.not_core.is_empty());
        assert!(selection.tools.contains("chromium") && !selection.tools.contains("docker-engine"));
        assert_eq!(
            Vec::from_iter(modules),
            [
                "differential",
                "docker_lab",
                "last_release",
                "migration",
                "online",
                "package",
                "postgres_ha",
                "retention",
                "ui",
                "upgrade",
                "volumes",
                "windows"
            ]
        );
    }

    #[test]
    fn end_to_end_scope_builds_one_target() {
        let targets = workspace::metadata().unwrap().targets;
        let selection = select(&catalog::read(&targets).unwrap(), Scope::EndToEnd).unwrap();

        assert!(selection.not_core.is_empty() && !selection.deferred.is_empty());
        assert_eq!(Vec::from_iter(selection.cargo_flags), ["--package=swarm-tests", "--test=e2e"]);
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
