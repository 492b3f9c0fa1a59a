//! The problems that a healthy cluster reports: findings of `doctor`, and warnings in the daemons'
//! logs.

use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::Value;

use super::add;
use crate::bench::report::Report;
use crate::bench::system::System;
use crate::lab::Lab;

/// Number of findings and warnings that are printed.
const MAX_EXAMPLES: usize = 5;

/// Runs `doctor` and reports its duration and number of findings.
pub fn measure_doctor(system: &dyn System, report: &mut Report) -> Result<()> {
    let mut command = system.cli_command(&["doctor", "--format", "json"])?;
    let start = Instant::now();
    // The exit status is ignored, because findings make it non-zero.
    let output = command.output().context("failed to run swarmctl doctor")?;
    add(report, "doctor: duration", "s", start.elapsed().as_secs_f64());

    let diagnosis: Value = serde_json::from_slice(&output.stdout).with_context(|| {
        format!("swarmctl doctor failed: {}", String::from_utf8_lossy(&output.stderr).trim())
    })?;

    // Each node has a list of findings, and so does the cluster as a whole.
    let nodes = diagnosis["Nodes"].as_array().into_iter().flatten();
    let mut findings = Vec::new();
    for part in nodes.chain([&diagnosis]) {
        if let Some(list) = part["Findings"].as_array() {
            findings.extend(list.iter().map(Value::to_string));
        }
    }

    summarize(report, "doctor: findings", &findings);
    Ok(())
}

/// Reports the number of warnings and errors that the daemons have logged since they started.
pub fn count_warnings(lab: &Lab, report: &mut Report) -> Result<()> {
    let mut warnings = Vec::new();
    for host in lab.hosts()? {
        let pid = host.pid.with_context(|| format!("swarmd is not running on {}", host.name))?;
        // In a lab, the daemon's stderr is its log file.
        let log = std::fs::read(format!("/proc/{pid}/fd/2"))
            .with_context(|| format!("failed to read the log of {}", host.name))?;
        let log = String::from_utf8_lossy(&log);
        let lines = log.lines().filter(|line| is_warning(line));
        warnings.extend(lines.map(|line| format!("{}: {line}", host.name)));
    }
    summarize(report, "logged warnings and errors", &warnings);
    Ok(())
}

fn is_warning(line: &str) -> bool {
    matches!(line.split_whitespace().nth(1), Some("WARN" | "ERROR"))
}

fn summarize(report: &mut Report, label: &str, problems: &[String]) {
    add(report, label, "", problems.len() as f64);
    for problem in problems.iter().take(MAX_EXAMPLES) {
        eprintln!("  {problem}");
    }
}
