use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::*;

/// Returns the names of all exported metrics as used in queries.
fn exported_names() -> BTreeSet<String> {
    let mut metrics = NodeMetrics::default().metrics();
    metrics.extend(cluster::metrics(&Metrics::default()));
    metrics.iter().map(|metric| metric.name().to_owned()).collect()
}

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let path: PathBuf = root.join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn is_metric(token: &&str) -> bool {
    token.starts_with("swarm_") || token.starts_with("process_")
}

/// Extracts the tokens in `text` that have a metric name prefix.
fn extract_names(text: &str) -> BTreeSet<String> {
    let tokens = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    tokens.filter(is_metric).map(|name| name.trim_end_matches("_bucket").to_owned()).collect()
}

#[test]
fn guide_matches_exported_metrics() {
    let guide = read("docs/guide/monitoring.md");
    let rows = guide.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let documented: BTreeSet<String> = rows.filter(is_metric).map(str::to_owned).collect();
    assert_eq!(documented, exported_names());
}

#[test]
fn rules_and_dashboard_use_only_exported_metrics() {
    for file in ["rules.yml", "rules.test.yml", "dashboard.json"] {
        let text = read(&format!("deploy/monitoring/{file}"));
        let referenced = extract_names(&text);
        assert!(referenced.len() > 3, "{file}: {referenced:?}");
        let unknown: Vec<_> = referenced.difference(&exported_names()).cloned().collect();
        assert!(unknown.is_empty(), "{file}: {unknown:?}");
    }
}

#[test]
fn names_follow_prometheus_conventions() {
    let text = render(&NodeMetrics::default(), Some(&Metrics::default())).unwrap();
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let types: Vec<(&str, &str)> = types.filter_map(|line| line.split_once(' ')).collect();
    assert_eq!(types.len(), exported_names().len());
    for (name, kind) in types {
        assert!(["counter", "gauge", "histogram"].contains(&kind), "{name}");
        assert!(!name.ends_with("_total"), "{name}");
        assert_eq!(
            kind == "counter",
            exported_names().contains(&format!("{name}_total")),
            "{name}"
        );
        assert!(text.contains(&format!("# HELP {name} ")), "{name}");
    }
}
