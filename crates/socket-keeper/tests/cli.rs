//! Tests for the `swarmd-sockets` binary.

use std::process::Command;

#[test]
fn prints_usage_without_arguments() {
    let output = Command::new(env!("CARGO_BIN_EXE_swarmd-sockets")).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("started by swarmd"), "{stderr}");
    assert_eq!(output.status.code(), Some(64));
}
