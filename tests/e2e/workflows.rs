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
