//! Publishes results in `docs/benchmarks.md`. Only the text between two markers is generated.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::chart;
use super::metric::{FLOOR, SUBJECT, format_number};
use super::report::{Report, Series};

const PAGE: &str = "docs/benchmarks.md";
/// The published results, which also serve as a baseline.
const RESULTS: &str = "docs/benchmarks.jsonl";
const BEGIN_MARKER: &str = "<!-- begin results -->\n";
const END_MARKER: &str = "<!-- end results -->\n";

/// Sections as (title, chart name, units of their metrics). The last one has all other units.
const SECTIONS: [(&str, Option<&str>, &[&str]); 6] = [
    ("Requests between services (higher is better)", None, &["requests/s"]),
    ("Latency of those requests (lower is better)", None, &["µs"]),
    ("Latency (lower is better)", Some("latency"), &["ms", "s"]),
    ("Memory (lower is better)", Some("memory"), &["MB"]),
    ("Throughput (higher is better)", Some("throughput"), &["MB/s", "Gbit/s"]),
    ("Other", None, &[]),
];

const OVERVIEW_CHART: &str = "docs/images/benchmark-overview.svg";
/// The cases of the README's chart, as (label, title). They include those that Docker wins.
const OVERVIEW: [(&str, &str); 9] = [
    ("create to running: 100 on one node", "Start 100 tasks"),
    ("docker run --rm … true", "Run a container"),
    ("pull and run at 200 Mbit/s", "Pull an image at 200 Mbit/s, and run it"),
    ("changed source until three nodes serve it", "Build a change, and deploy it to three nodes"),
    ("build without cache", "Build an image without the cache"),
    ("rebuild after changing one file", "Build it again after changing one file"),
    ("Redis, 1 client, plain network, task address", "Redis on another node, unencrypted"),
    ("Redis, 1 client, inline network, task address", "The same with inline encryption"),
    ("Redis, 1 client, default network, task address", "The same with the default encryption"),
];

/// The project's targets for the lead over Docker.
const TARGETS: &[(&str, f64)] = &[
    ("container start through the API", 14.0),
    ("create to running: 1 on one node", 10.0),
    ("create to running: 10 on one node", 10.0),
    ("create to running: 100 on one node", 10.0),
    ("create to running: 30 on 3 nodes", 8.0),
    ("memory of the daemon with 0 tasks", 4.0),
    ("memory of the daemon with 100 tasks", 5.0),
    ("Redis, 1 client, default network, task address", 0.6),
    ("Redis, 50 clients, default network, task address", 1.0),
    ("Redis, a connection per request, default network, task address", 0.75),
    ("PostgreSQL, 1 client, default network, task address", 0.6),
    ("PostgreSQL, 16 clients, default network, task address", 1.0),
    ("Redis, 1 client, plain network, task address", 1.25),
    ("Redis, 50 clients, plain network, task address", 1.25),
    ("Redis, 8 kB values, plain network, task address", 1.25),
    ("Redis, a connection per request, plain network, task address", 1.1),
    ("PostgreSQL, 1 client, plain network, task address", 1.15),
    ("PostgreSQL, 16 clients, plain network, task address", 1.1),
    ("Redis, 1 client, inline network, task address", 1.1),
    ("Redis, 50 clients, inline network, task address", 1.1),
    ("PostgreSQL, 1 client, inline network, task address", 1.0),
    ("build without cache", 2.0),
    ("rebuild after changing one file", 1.5),
    ("pull and run at 200 Mbit/s", 4.5),
    ("changed source until three nodes serve it", 4.0),
    // These may lose at most a tenth of the lead that they had at commit f99113e4.
    ("pull and run, unlimited", 4.95),
    ("write a million log lines", 4.05),
    ("read a million log lines", 2.25),
    ("CPU time of 100 health checks", 9.45),
];

/// Writes the page, its charts and the results beneath the repository root.
pub fn publish(report: &Report, root: &Path) -> Result<()> {
    for (path, content) in render(report, root)? {
        fs::write(root.join(&path), content).with_context(|| format!("failed to write {path}"))?;
    }
    report.save(&root.join(RESULTS))?;
    println!("\nupdated {PAGE} and {RESULTS}");
    Ok(())
}

/// Returns the path and content of the page and of each chart.
fn render(report: &Report, root: &Path) -> Result<Vec<(String, String)>> {
    let peer = report.peer().context("only a comparison with a peer can be published")?;
    let page = fs::read_to_string(root.join(PAGE));
    let page = page.with_context(|| format!("failed to read {PAGE}"))?;

    let missing_marker = || format!("{PAGE} must contain {BEGIN_MARKER:?} and {END_MARKER:?}");
    let (head, rest) = page.split_once(BEGIN_MARKER).with_context(missing_marker)?;
    let (_, tail) = rest.split_once(END_MARKER).with_context(missing_marker)?;

    let mut files = vec![(OVERVIEW_CHART.to_owned(), overview(report, peer))];
    let mut body = String::new();
    let mut remaining = report.labels();
    remaining.retain(|label| report.series(label, SUBJECT).is_some());
    for (title, chart_name, units) in SECTIONS {
        let has_unit = |label: &&str| {
            report.series(label, SUBJECT).is_some_and(|series| units.contains(&series.unit))
        };
        let labels: Vec<&str> =
            remaining.extract_if(.., |label| units.is_empty() || has_unit(label)).collect();
        if labels.is_empty() {
            continue;
        }

        body += &format!("### {title}\n\n");
        if let Some(name) = chart_name {
            let image = format!("images/benchmark-{name}.svg");
            files.push((format!("docs/{image}"), chart::render(report, peer, &labels)));
            body += &format!("![{title}]({image})\n\n");
        }

        body += &format!("| Case | `swarmd` | {peer} | Floor | Lead | Target |\n");
        body += "|---|--:|--:|--:|--:|--:|\n";
        body.extend(labels.iter().map(|label| table_row(report, peer, label)));
        body.push('\n');
    }

    body += &shortfalls(report, peer);
    files.push((PAGE.to_owned(), format!("{head}{BEGIN_MARKER}{body}{END_MARKER}{tail}")));
    Ok(files)
}

fn overview(report: &Report, peer: &str) -> String {
    let mut leads = Vec::new();
    for (label, title) in OVERVIEW {
        leads.extend(report.lead(label).map(|lead| (title, lead)));
    }
    chart::render_leads(peer, &leads)
}

fn table_row(report: &Report, peer: &str, label: &str) -> String {
    let [ours, theirs] =
        [SUBJECT, peer].map(|system| report.series(label, system).map_or("-".into(), cell));
    let floor = report.series(label, FLOOR).map_or("-".into(), |series| series.summary());
    let lead = report.lead(label).map_or("-".into(), |lead| format!("{}×", format_number(lead)));
    let target = target(label).map_or(String::new(), |target| format!("{target}×"));
    format!("| {label} | {ours} | {theirs} | {floor} | {lead} | {target} |\n")
}

/// Formats the median, followed by the result of each run.
fn cell(series: Series<'_>) -> String {
    let runs: Vec<String> = series.runs.iter().copied().map(format_number).collect();
    format!("**{}** ({})", series.summary(), runs.join(", "))
}

fn target(label: &str) -> Option<f64> {
    TARGETS.iter().find(|(name, _)| *name == label).map(|(_, target)| *target)
}

/// Lists the cases in which the peer is better or a target is missed or not measured.
fn shortfalls(report: &Report, peer: &str) -> String {
    let mut items = String::new();
    for label in report.labels() {
        let Some(lead) = report.lead(label) else { continue };
        // A percentile would only repeat the loss of its rate.
        if report.series(label, SUBJECT).is_some_and(|series| series.unit == "µs") {
            continue;
        }

        if lead < 1.0 {
            items += &format!("- {label}: {peer} is {:.2} times better.\n", 1.0 / lead);
        } else if let Some(target) = target(label)
            && lead < target
        {
            items += &format!("- {label}: the lead is {lead:.2}×, and the target is {target}×.\n");
        }
    }

    for (label, target) in TARGETS.iter().filter(|(label, _)| report.lead(label).is_none()) {
        items += &format!("- {label}: not measured, and the target is {target}×.\n");
    }

    let items = if items.is_empty() { "None in this comparison.\n" } else { &items };
    format!("### Losses and missed targets\n\n{items}")
}

#[cfg(test)]
mod tests {
    use super::super::report::Metric;
    use super::*;

    #[test]
    fn lists_losses_and_missed_targets() {
        let cases = [("won", 1.0), ("lost", 200.0), (TARGETS[0].0, 10.0), (TARGETS[1].0, 10.0)];
        let metrics = cases.into_iter().flat_map(|(label, ms)| {
            [Metric::new(label, "ms", vec![ms]), Metric::for_system("D", label, "ms", vec![100.0])]
        });
        let text = shortfalls(&metrics.collect(), "D");
        let expected = [
            "- lost: D is 2.00 times better.",
            "- container start through the API: the lead is 10.00×, and the target is 14×.",
            "- create to running: 10 on one node: not measured, and the target is 10×.",
        ];
        assert_eq!(text.lines().skip(2).take(3).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn page_matches_published_results() {
        let (root, mut report) = (crate::workspace::root(), Report::default());
        report.load(&root.join(RESULTS)).unwrap();
        for (path, content) in render(&report, &root).unwrap() {
            let is_current = fs::read_to_string(root.join(&path)).unwrap() == content;
            assert!(is_current, "{path} is outdated: run cargo xtask bench --results {RESULTS}");
        }
    }
}
