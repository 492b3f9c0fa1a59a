//! Tests that run a program directly, without a cluster.

use std::process::Command;

#[test]
fn unreachable_daemon_error_is_one_line() {
    let binary = env!("CARGO_BIN_EXE_swarmctl");
    let output =
        Command::new(binary).args(["-H", "unix:///no/such.sock", "info"]).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("unix:///no/such.sock") && stderr.lines().count() == 1, "{stderr}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn stack_config_prints_merged_files_without_daemon() {
    let base = r#"
services:
  web:
    image: busybox
    environment:
      GREETING: ${GREETING:-hello}
    ports: ["8090:80"]
    secrets: [token]
    deploy: {replicas: 2}
secrets:
  token: {file: ./token.txt}
"#;
    let more = "services:\n  web:\n    environment: {EXTRA: \"1\"}\n";
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [("compose.yaml", base), ("more.yaml", more), ("token.txt", "open-sesame")]
    {
        std::fs::write(dir.path().join(name), text).unwrap();
    }

    let mut command = Command::new(env!("CARGO_BIN_EXE_swarmctl"));
    command.args(["-H", "unix:///nowhere", "stack", "config"]);
    command.args(["-c", "compose.yaml", "-c", "more.yaml"]).env("GREETING", "hi");
    let output = command.current_dir(dir.path()).output().unwrap();

    assert!(output.status.success(), "{output:?}");
    let stdout = String::from_utf8(output.stdout).unwrap();
    for expected in ["GREETING: hi", "EXTRA: \"1\"", "replicas: 2", "8090"] {
        assert!(stdout.contains(expected), "{expected}: {stdout}");
    }
    assert!(!stdout.contains("open-sesame"), "{stdout}");
}

#[test]
fn invalid_flag_exits_with_single_line_error() {
    let binary = env!("CARGO_BIN_EXE_swarmd");
    let output = Command::new(binary)
        .args(["--config", "/dev/null", "--log-level", "swarmd=loud"])
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(
        stderr.starts_with("swarmd: invalid --log-level") && stderr.lines().count() == 1,
        "{stderr}"
    );
    assert_eq!(output.status.code(), Some(64));
}

#[test]
fn helpers_print_usage_when_run_directly() {
    for binary in [env!("CARGO_BIN_EXE_swarmd-dns"), env!("CARGO_BIN_EXE_swarmd-wireguard")] {
        let output = Command::new(binary).output().unwrap();

        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(stderr.contains("started by swarmd"), "{binary}: {stderr}");
        assert_eq!(output.status.code(), Some(64), "{binary}");
    }
}

#[test]
fn daemon_has_its_allocator_options() {
    let mut daemon = Command::new(env!("CARGO_BIN_EXE_swarmd"));
    let output = daemon.arg("--version").env("MALLOC_CONF", "confirm_conf:true").output().unwrap();

    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("Set conf value: narenas:1"), "{stderr}");
    assert!(!stderr.contains("Invalid conf"), "{stderr}");
}
