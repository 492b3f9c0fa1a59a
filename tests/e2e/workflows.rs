//! The GitHub workflows, which cannot be run locally.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use support::{Outcome, find_tool, workspace};

fn workflows() -> Vec<PathBuf> {
    let dir = workspace().join(".github/workflows");
    let entries = fs::read_dir(dir).expect("failed to list the workflows");
    entries.map(|entry| entry.expect("failed to list the workflows").path()).collect()
}

#[test]
#[ignore = "needs actionlint"]
fn workflows_pass_actionlint() {
    let mut actionlint = Command::new(find_tool("actionlint"));
    // Otherwise the result would depend on whether these programs are installed.
    actionlint.args(["-shellcheck=", "-pyflakes="]);
    Outcome::run(actionlint.args(workflows())).ok();
}

/// A developer can then reproduce every step, with the same compiler.
#[test]
fn workflows_only_call_xtask_with_pinned_rust() {
    let script = fs::read_to_string(workspace().join(".ci/run")).unwrap();
    let version = script.lines().find_map(|line| line.strip_prefix("rust_version=")).unwrap();

    for path in workflows() {
        let text = fs::read_to_string(&path).unwrap();
        let name = path.display();

        assert!(text.contains(" run: "), "{name} runs nothing");
        for rest in text.split(" run: ").skip(1) {
            let command = rest.trim_start_matches(">-").trim_start();
            let is_xtask = command.starts_with("cargo xtask ") || command.starts_with(".ci/run\n");
            assert!(is_xtask, "{name} has a step that does not call xtask");
        }
        for tag in text.split(" rust:").skip(1) {
            assert!(tag.starts_with(&format!("{version}-bookworm")), "{name} needs Rust {version}");
        }
    }
}
