//! The GitHub workflows only call xtask, with the Rust release that `.ci/run` names. A developer can
//! then reproduce every step, with the same compiler.

use crate::tidy::tree::{TextFile, Tree};
use crate::tidy::violation::Violation;

const CI_SCRIPT: &str = ".ci/run";

pub fn check(tree: &Tree) -> Vec<Violation> {
    let script = tree.file(CI_SCRIPT).map_or("", |file| &file.text);
    let Some(version) = script.lines().find_map(|line| line.strip_prefix("rust_version=")) else {
        return vec![violation(CI_SCRIPT, "the script must set rust_version".into())];
    };

    let workflows = tree.files.iter().filter(|file| file.path.starts_with(".github/workflows/"));
    workflows.flat_map(|workflow| check_workflow(workflow, version)).collect()
}

fn check_workflow(workflow: &TextFile, version: &str) -> Vec<Violation> {
    let TextFile { path, text } = workflow;
    let mut violations = Vec::new();

    if !text.contains(" run: ") {
        violations.push(violation(path, "the workflow runs nothing".into()));
    }

    for rest in text.split(" run: ").skip(1) {
        let command = rest.trim_start_matches(">-").trim_start();
        if !command.starts_with("cargo xtask ") && !command.starts_with(".ci/run\n") {
            violations.push(violation(path, "a step does not call xtask".into()));
        }
    }

    let expected_tag = format!("{version}-bookworm");
    for tag in text.split(" rust:").skip(1) {
        if !tag.starts_with(&expected_tag) {
            violations.push(violation(path, format!("expected the image rust:{expected_tag}")));
        }
    }
    violations
}

fn violation(path: &str, message: String) -> Violation {
    Violation { path: path.into(), line: 0, rule: "workflows", message }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_violations(text: &str) -> usize {
        check_workflow(&TextFile { path: "ci.yml".into(), text: text.into() }, "1.100.1").len()
    }

    #[test]
    fn reports_other_commands_and_compilers() {
        assert_eq!(count_violations("image: rust:1.100.1-bookworm\n- run: .ci/run\n"), 0);
        assert_eq!(count_violations("image: rust:1.94.0-bookworm\n- run: make\n"), 2);
        assert_eq!(count_violations("image: rust:1.100.1-bookworm\n"), 1);
    }
}
