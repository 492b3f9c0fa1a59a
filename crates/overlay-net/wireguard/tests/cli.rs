//! Tests invoking the binary directly.

use std::process::Command;

#[test]
fn direct_invocation_prints_usage() {
    let output = Command::new(env!("CARGO_BIN_EXE_swarmd-wireguard")).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("started by swarmd"), "{stderr}");
    assert_eq!(output.status.code(), Some(64));
}
