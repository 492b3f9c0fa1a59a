//! Repeats the core tests of this program with Debian's runc instead of the built-in runtime.

use std::path::Path;
use std::process::Command;

use swarm_engine::{OciRuntime, RuntimeConfig};

/// Variable with the path of the runtime that the tests use.
const RUNTIME_VARIABLE: &str = "SWARM_TEST_RUNTIME";

const CORE_TESTS: [&str; 6] =
    ["confinement::", "exec::", "files::", "lifecycle::", "restore::", "standalone::"];

/// Tests of `--init`, and of the messages, the reaper and the privileged `exec` of the built-in
/// runtime.
const BUILT_IN_ONLY: [&str; 7] = [
    "background_process_of_an_exec_never_becomes_a_child_of_pid_1",
    "exec_in_frozen_container_does_not_block_shim",
    "failed_create_reports_error_and_cleans_up",
    "failed_exec_reports_reason_and_shell_exit_code",
    "init_reaps_orphans_and_forwards_signals",
    "main_process_tty_has_name_size_and_signals",
    "only_privileged_exec_gains_capabilities",
];

const NAME: &str = "external";

/// Returns the settings of a test node.
pub fn runtime_config() -> RuntimeConfig {
    let Some(path) = std::env::var_os(RUNTIME_VARIABLE) else { return RuntimeConfig::default() };
    let runtime = OciRuntime { name: NAME.into(), path: path.into(), args: Vec::new() };
    RuntimeConfig { runtimes: vec![runtime], ..RuntimeConfig::default() }
}

/// Returns the name of the runtime that the tests use, or an empty one for the built-in runtime.
pub fn selected() -> String {
    std::env::var_os(RUNTIME_VARIABLE).map(|_| NAME.to_owned()).unwrap_or_default()
}

#[test]
#[ignore = "needs root, runc"]
fn core_tests_pass_with_runc() {
    let runc =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/clients/runc/usr/sbin/runc");

    let mut tests = Command::new(std::env::current_exe().unwrap());
    tests.env(RUNTIME_VARIABLE, runc).arg("--ignored").args(CORE_TESTS);
    for name in BUILT_IN_ONLY {
        tests.args(["--skip", name]);
    }

    let output = tests.output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !report.contains(" 0 passed"), "{report}");
}
