//! The template `postgres-ha`. CI checks its files, and [`qualification`] runs it.

mod qualification;

use std::process::Command;

use support::{Outcome, binary, find_on_path, find_tool, workspace};

const TEMPLATE: &str = "deploy/templates/postgres-ha";
const PYTHON_SOURCES: [&str; 3] =
    [TEMPLATE, "tests/e2e/postgres_ha/test_decisions.py", "tests/support/postgres_ha/writer.py"];

#[test]
#[ignore = "needs psycopg2, python3, python-linters, shellcheck"]
fn scripts_pass_their_linters_and_unit_tests() {
    let run = |command: &mut Command| {
        command.current_dir(workspace()).env("PYTHONDONTWRITEBYTECODE", "1");
        Outcome::run(command.env("PYTHONPATH", TEMPLATE).env("MYPYPATH", TEMPLATE)).ok();
    };
    let ruff = || Command::new(find_tool("python-linters/bin/ruff"));
    let settings = ["--no-cache", "--config", "tests/e2e/postgres_ha/ruff.toml"];
    run(ruff().arg("check").args(settings).args(PYTHON_SOURCES));
    run(ruff().args(["format", "--check"]).args(settings).args(PYTHON_SOURCES));

    let mut mypy = Command::new(find_tool("python-linters/bin/python"));
    run(mypy.args(["-m", "mypy", "--strict", "--cache-dir=/dev/null"]).args(PYTHON_SOURCES));

    let scripts = ["patroni-status", "postgres-ha"].map(|name| format!("{TEMPLATE}/{name}"));
    run(Command::new(find_on_path("shellcheck")).args(scripts).arg("tests/images/debian.sh"));

    run(Command::new("/usr/bin/python3").arg(PYTHON_SOURCES[1]));
}

#[test]
fn compose_file_loads_and_names_a_missing_setting() {
    let config = |variables: &[&str]| {
        let mut command = Command::new(binary("swarmctl"));
        command.args(["stack", "config", "-c", &format!("{TEMPLATE}/compose.yaml")]);
        command.current_dir(workspace()).env_clear();
        Outcome::run(command.envs(variables.iter().map(|name| (name, "x"))))
    };
    let required = ["ARCHIVE_URL", "ARCHIVE_KEY_ID", "ARCHIVE_KEY", "ARCHIVE_PASSWORD"];

    let complete = config(&required);
    assert_eq!(complete.stderr, "");
    assert!(complete.ok().contains("x-checks"));

    let incomplete = config(&required[1..]);
    assert!(incomplete.stderr.contains("https://HOST/BUCKET"), "{incomplete:?}");
}
