//! Publishes results in `docs/benchmarks.md`. Only the text between two markers is generated.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::chart;
use super::metric::{SUBJECT, format_number};
use super::report::Report;

const PAGE: &str = "docs/benchmarks.md";
/// The published results, which also serve as a baseline.
const RESULTS: &str = "docs/benchmarks.jsonl";
const BEGIN_MARKER: &str = "<!-- begin results -->\n";
const END_MARKER: &str = "<!-- end results -->\n";

const CHART: &str = "docs/images/benchmark-overview.svg";

/// A published metric.
struct Row {
    label: &'static str,
    title: &'static str,
    /// Whether the README's chart also shows the metric.
    is_charted: bool,
}

const fn listed(label: &'static str, title: &'static str) -> Row {
    Row { label, title, is_charted: false }
}

const fn charted(label: &'static str, title: &'static str) -> Row {
    Row { label, title, is_charted: true }
}

/// The rows of the table. Both the table and the chart include cases that Docker wins.
const ROWS: &[Row] = &[
    charted("docker run --rm … true", "Run a container"),
    charted("create to running: 100 on one node", "Start 100 tasks"),
    listed("update of one service, 100 stacks", "Update one service among 100 stacks"),
    listed("reboot until 100 stacks are healthy", "Reboot a node with 100 stacks"),
    charted("pull and run at 200 Mbit/s", "Pull an image at 200 Mbit/s, and run it"),
    charted(
        "changed source until three nodes serve it",
        "Build a change, and deploy it to three nodes",
    ),
    charted("build without cache", "Build an image without the cache"),
    charted("rebuild after changing one file", "Build it again after changing one file"),
    listed(
        "rebuild after changing one file, with the own client",
        "The same with `swarmctl build`",
    ),
    listed("memory of the daemon with 0 tasks", "Memory of the idle daemon"),
    listed("memory of all processes with 100 tasks", "Memory of all processes with 100 tasks"),
    listed("idle CPU, 100 stacks", "Idle CPU usage with 100 stacks"),
    charted("Redis, 1 client, default network, task address", "Redis, 1 client"),
    listed("Redis, 50 clients, default network, task address", "Redis, 50 clients"),
    listed("Redis, 1.3 kB values, default network, task address", "Redis, 1.3 kB values"),
    charted("Redis, 8 kB values, default network, task address", "Redis, 8 kB values"),
    listed("PostgreSQL, 1 client, default network, task address", "PostgreSQL, 1 client"),
    listed("PostgreSQL, 16 clients, default network, task address", "PostgreSQL, 16 clients"),
];

/// Writes the page, its chart and the results beneath the repository root.
pub fn publish(report: &Report, root: &Path) -> Result<()> {
    for (path, content) in render(report, root)? {
        fs::write(root.join(path), content).with_context(|| format!("failed to write {path}"))?;
    }
    report.save(&root.join(RESULTS))?;
    println!("\nupdated {PAGE} and {RESULTS}");
    Ok(())
}

/// Returns the path and content of the page and of the chart. Fails if a row was not measured.
fn render(report: &Report, root: &Path) -> Result<[(&'static str, String); 2]> {
    let peer = report.peer().context("only a comparison with a peer can be published")?;
    let page = fs::read_to_string(root.join(PAGE));
    let page = page.with_context(|| format!("failed to read {PAGE}"))?;

    let missing_marker = || format!("{PAGE} must contain {BEGIN_MARKER:?} and {END_MARKER:?}");
    let (head, rest) = page.split_once(BEGIN_MARKER).with_context(missing_marker)?;
    let (_, tail) = rest.split_once(END_MARKER).with_context(missing_marker)?;

    let mut lines =
        vec![format!("| Case | `swarmd` | {peer} | Lead |"), "|---|--:|--:|--:|".to_owned()];
    let mut leads = Vec::new();
    for &Row { label, title, is_charted } in ROWS {
        let missing = || format!("the results lack the metric {label:?}");
        let ours = report.series(label, SUBJECT).with_context(missing)?;
        let theirs = report.series(label, peer).with_context(missing)?;
        let lead = ours.lead_over(&theirs);

        let cells = [ours.summary(), theirs.summary(), format_number(lead)].join(" | ");
        lines.push(format!("| {title} | {cells}× |"));
        if is_charted {
            leads.push((title, lead));
        }
    }

    let table = lines.join("\n");
    let page = format!("{head}{BEGIN_MARKER}{table}\n{END_MARKER}{tail}");
    Ok([(PAGE, page), (CHART, chart::render(peer, &leads))])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_matches_published_results() {
        let (root, mut report) = (crate::workspace::root(), Report::default());
        report.load(&root.join(RESULTS)).unwrap();
        for (path, content) in render(&report, &root).unwrap() {
            let is_current = fs::read_to_string(root.join(path)).unwrap() == content;
            assert!(is_current, "{path} is outdated: run cargo xtask bench --results {RESULTS}");
        }
    }
}
