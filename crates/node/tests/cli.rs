//! Tests for the `swarmd` binary.

use std::process::Command;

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
