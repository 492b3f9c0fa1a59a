//! Conformance test runner. Checks that this project parses and validates inputs the same way as
//! Docker.
//!
//! `conformance FILE…` prints one line per failure followed by a summary, and exits with an error
//! if any case fails. Unknown operations and cases listed in `deviations.md` are skipped. An
//! argument may also be a stack file or a directory of stack files; the runner reports whether each
//! stack is deployable, or the reason it was rejected. The sample cases and stacks in this
//! directory also run as unit tests. Invoked by `cargo xtask conformance`.
//!
//! - [`case`]: case format and result comparison.
//! - [`value`]: flag values (sizes, durations, names, ports, mounts, images, tokens).
//! - [`compose`]: Compose file fragments.
//! - [`stack`]: complete stack files.
//! - [`constraint`], [`schedule`]: task placement.
//! - [`allocation`]: published port allocation.
//! - [`spec`]: spec validation in the control API.
//! - [`world`], [`lifecycle`]: orchestration over simulated time.
#![forbid(unsafe_code)]
// Malformed cases must be reported as failures instead of panicking, so `unwrap` is only allowed in
// unit tests.

mod allocation;
mod case;
mod compose;
mod constraint;
mod lifecycle;
mod schedule;
mod spec;
mod stack;
mod value;
mod world;

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use case::{Case, CaseResult};

/// Intentional deviations from Docker, one list item per case: `- id: reason`.
const DEVIATIONS: &str = include_str!("deviations.md");

fn main() -> ExitCode {
    let files: Vec<String> = std::env::args().skip(1).collect();
    if files.is_empty() {
        return fail("usage: conformance FILE|DIR…");
    }

    let mut report = Report::default();
    for file in files {
        match report.run_stacks(Path::new(&file)) {
            Ok(0) if Path::new(&file).is_dir() => return fail(&format!("{file}: no stack files")),
            // Not a stack file, so it is a file of cases.
            Ok(0) => {}
            Ok(_) => continue,
            Err(error) => return fail(&error),
        }
        let text = match std::fs::read_to_string(&file) {
            Ok(text) => text,
            Err(error) => return fail(&format!("failed to read {file}: {error}")),
        };
        if let Err(error) = report.run(&text) {
            return fail(&format!("{file}: {error}"));
        }
    }

    let mut out = std::io::stdout().lock();
    let mut lines = report.stack_results.iter().chain(&report.failures);
    let printed = lines.try_for_each(|line| writeln!(out, "{line}"));
    if printed.and_then(|()| writeln!(out, "{}", report.summary())).is_err() {
        return ExitCode::FAILURE;
    }
    if report.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn fail(reason: &str) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "conformance: {reason}");
    ExitCode::FAILURE
}

/// Accumulated results.
#[derive(Default)]
struct Report {
    passed: usize,
    skipped: usize,
    failures: Vec<String>,
    /// Result line for each stack file.
    stack_results: Vec<String>,
}

impl Report {
    /// Runs each line of `text` as a case. Fails with the line number if a line is not a valid
    /// case.
    fn run(&mut self, text: &str) -> Result<(), String> {
        let deviations = deviation_ids();
        for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            let case: Case =
                serde_json::from_str(line).map_err(|e| format!("line {}: {e}", number + 1))?;
            if deviations.contains(case.id.as_str()) {
                self.skipped += 1;
                continue;
            }
            match case.check(evaluate(&case)) {
                None => self.skipped += 1,
                Some(Ok(())) => self.passed += 1,
                Some(Err(line)) => self.failures.push(line),
            }
        }
        Ok(())
    }

    /// Checks the stack files at `path` and returns their count.
    fn run_stacks(&mut self, path: &Path) -> Result<usize, String> {
        let with_path = |file: &Path, error: String| format!("{}: {error}", file.display());
        let files = stack::files(path).map_err(|error| with_path(path, error.to_string()))?;
        for file in &files {
            let outcome = stack::check(file).map_err(|error| with_path(file, error))?;
            self.stack_results.push(outcome.summary);
            match outcome.verdict {
                None => self.skipped += 1,
                Some(Ok(())) => self.passed += 1,
                Some(Err(line)) => self.failures.push(line),
            }
        }
        Ok(files.len())
    }

    fn summary(&self) -> String {
        let passed = self.passed;
        let failed = self.failures.len();
        format!("conformance: {passed} passed, {failed} failed, {} skipped", self.skipped)
    }
}

fn deviation_ids() -> BTreeSet<&'static str> {
    let items = DEVIATIONS.lines().filter_map(|line| line.strip_prefix("- "));
    items.filter_map(|item| item.split_once(':')).map(|(id, _)| id.trim()).collect()
}

/// Dispatches a case to the handler for its operation.
fn evaluate(case: &Case) -> CaseResult {
    let (family, _) = case.op.split_once('.').unwrap_or((&case.op, ""));
    match family {
        "constraint" => constraint::evaluate(case),
        "generic" | "schedule" => schedule::evaluate(case),
        "compose" | "volume" => compose::evaluate(case),
        "ports" => allocation::evaluate(case),
        "service" | "raft" => spec::evaluate(case),
        "restart" | "update" | "global" | "history" => lifecycle::evaluate(case),
        _ => value::evaluate(case),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_cases_pass() {
        let mut report = Report::default();
        report.run(include_str!("cases.jsonl")).unwrap();
        assert_eq!(report.failures, Vec::<String>::new());
        assert!(report.passed > 0);
    }

    #[test]
    fn sample_stacks_match_expectations() {
        let mut report = Report::default();
        let stacks = Path::new(env!("CARGO_MANIFEST_DIR")).join("stacks");
        assert!(report.run_stacks(&stacks).unwrap() > 0);
        assert_eq!(report.failures, Vec::<String>::new());
        assert_eq!(report.skipped, 0, "every sample stack should declare an expectation");
    }

    #[test]
    fn every_deviation_has_reason() {
        for item in DEVIATIONS.lines().filter_map(|line| line.strip_prefix("- ")) {
            let reason = item.split_once(": ").map(|(_, reason)| reason.trim());
            assert!(reason.is_some_and(|reason| reason.len() > 20), "{item}");
        }
    }

    #[test]
    fn fails_wrong_result_and_skips_unknown_operation() {
        let mut report = Report::default();
        let mismatch =
            r#"{"id":"a","op":"duration.parse","input":"10s","expect":{"ok":true,"ns":1}}"#;
        let unknown = r#"{"id":"b","op":"no.such","input":1,"expect":2}"#;
        report.run(&format!("{mismatch}\n{unknown}\n")).unwrap();
        assert_eq!(
            report.failures,
            ["a: expected {\"ns\":1,\"ok\":true}, got {\"ns\":10000000000,\"ok\":true}"]
        );
        assert_eq!(report.summary(), "conformance: 0 passed, 1 failed, 1 skipped");
    }
}
