//! Tests that run the `swarmctl` binary.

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
