//! Checks what `doctor` reports while faults are active.

use std::time::Duration;

use serde::Deserialize;

use crate::report::Invariant;
use crate::run::Run;
use crate::scenario::Expected;

/// Time within which `doctor` must name a fault.
const DETECTION_LIMIT: Duration = Duration::from_secs(30);
/// Time within which each call must return.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The output of `doctor --format json`, or its part about one node.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Section {
    hostname: String,
    findings: Vec<Finding>,
    nodes: Vec<Section>,
    notes: Vec<String>,
}

/// The result of one call, with the findings of all sections.
#[derive(Debug, Default)]
struct Diagnosis {
    findings: Vec<Finding>,
    notes: Vec<String>,
}

impl Diagnosis {
    fn has_note(&self, node: &str, text: &str) -> bool {
        self.notes.iter().any(|note| mentions(note, node) && note.contains(text))
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Finding {
    code: String,
    subject: String,
    problem: String,
    /// The node in whose section it is listed, if any.
    #[serde(skip)]
    reporter: String,
}

impl Finding {
    fn is_about(&self, node: &str) -> bool {
        self.reporter == node || mentions(&self.subject, node) || mentions(&self.problem, node)
    }

    /// Returns whether its subject is a healthy node, and nothing in it points to a faulty one.
    fn blames_healthy_node(&self, all: &[&str], faulty: &[&str]) -> bool {
        all.iter().any(|node| mentions(&self.subject, node))
            && !faulty.iter().any(|node| self.is_about(node))
    }
}

fn mentions(text: &str, node: &str) -> bool {
    text.split(|c: char| !c.is_alphanumeric()).any(|word| word == node)
}

/// Calls `doctor` on a healthy manager until it names the fault of `nodes`, which was injected at
/// `since`. `faulty` lists the nodes of all active faults. Returns the codes that name the fault.
pub fn check(
    run: &Run,
    fault: &str,
    expected: Expected,
    nodes: &[String],
    faulty: &[&str],
    since: Duration,
) -> Vec<String> {
    let all = run.nodes();
    let Some(observer) = all.iter().find(|node| !faulty.contains(node)) else { return Vec::new() };

    loop {
        let is_last_chance = run.now() >= since + DETECTION_LIMIT;
        let diagnosis = call(run, observer);

        let mut codes = Vec::new();
        for finding in &diagnosis.findings {
            if finding.blames_healthy_node(&all, faulty) {
                let detail = format!("during {fault}, doctor blames a healthy node: {finding:?}");
                run.violate(Invariant::Diagnosis, detail);
            }
            if nodes.iter().any(|node| finding.is_about(node)) && !codes.contains(&finding.code) {
                codes.push(finding.code.clone());
            }
        }

        let is_named = match expected {
            Expected::OneOf(accepted) => codes.iter().any(|code| accepted.contains(&code.as_str())),
            Expected::Note(text) => nodes.iter().any(|node| diagnosis.has_note(node, text)),
            Expected::Optional => true,
        };
        if is_named {
            return codes;
        }
        if is_last_chance {
            let detail = format!("during {fault}, expected {expected:?}: {diagnosis:?}");
            run.violate(Invariant::Diagnosis, detail);
            return codes;
        }

        // The last call starts at the limit, not after it.
        let remaining = (since + DETECTION_LIMIT).saturating_sub(run.now());
        std::thread::sleep(POLL_INTERVAL.min(remaining));
    }
}

fn call(run: &Run, observer: &str) -> Diagnosis {
    let start = run.now();
    let outcome = run.cluster.shell(observer, "timeout 60 swarmctl doctor --format json");
    let elapsed = run.now() - start;
    run.log(&format!("doctor on {observer} responded after {elapsed:.1?}"));
    if elapsed > RESPONSE_LIMIT {
        run.violate(Invariant::Diagnosis, format!("doctor on {observer} took {elapsed:.1?}"));
    }

    parse(&outcome.stdout).unwrap_or_else(|error| {
        let detail =
            format!("doctor on {observer} printed no report ({error}): {}", outcome.stderr);
        run.violate(Invariant::Diagnosis, detail);
        Diagnosis::default()
    })
}

fn parse(json: &str) -> serde_json::Result<Diagnosis> {
    let report: Section = serde_json::from_str(json)?;

    let mut findings = report.findings;
    for node in report.nodes {
        for finding in node.findings {
            findings.push(Finding { reporter: node.hostname.clone(), ..finding });
        }
    }
    Ok(Diagnosis { findings, notes: report.notes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blame_requires_a_healthy_subject_and_no_link_to_the_fault() {
        let json = r#"{
            "Findings": [{"Subject": "node w1"}, {"Subject": "node w10"}, {"Subject": "service a"}],
            "Nodes": [{"Hostname": "w1", "Findings": [{"Subject": "path to m1"}]}]
        }"#;
        let findings = parse(json).unwrap().findings;
        let blames = |finding: &Finding| finding.blames_healthy_node(&["m1", "w1", "w10"], &["w1"]);
        assert_eq!(findings.iter().map(blames).collect::<Vec<_>>(), [false, true, false, false]);
    }
}
