use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::*;
use crate::features::tests::TestManager;

async fn cluster_metrics() -> Vec<Metric> {
    let fixture = TestManager::start().await;
    let mut metrics = cluster::metrics(&Metrics::default());
    metrics.extend(fixture.manager.feature_metrics());
    fixture.stop().await;
    metrics
}

/// Returns the names of all exported metrics as used in queries.
async fn exported_names() -> BTreeSet<String> {
    let mut metrics = NodeMetrics::default().metrics();
    metrics.extend(cluster_metrics().await);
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

#[tokio::test]
async fn guide_matches_exported_metrics() {
    let exported = exported_names().await;
    let guide = read("docs/reference/metrics.md");
    let rows = guide.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let documented: BTreeSet<String> = rows.filter(is_metric).map(str::to_owned).collect();
    assert_eq!(documented, exported);
}

#[tokio::test]
async fn rules_and_dashboard_use_only_exported_metrics() {
    let exported = exported_names().await;
    for file in ["rules.yml", "rules.test.yml", "dashboard.json"] {
        let text = read(&format!("deploy/monitoring/{file}"));
        let referenced = extract_names(&text);
        assert!(referenced.len() > 3, "{file}: {referenced:?}");
        let unknown: Vec<_> = referenced.difference(&exported).cloned().collect();
        assert!(unknown.is_empty(), "{file}: {unknown:?}");
    }
}

#[tokio::test]
async fn names_follow_prometheus_conventions() {
    let exported = exported_names().await;
    let text = render(&NodeMetrics::default(), cluster_metrics().await).unwrap();
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let types: Vec<(&str, &str)> = types.filter_map(|line| line.split_once(' ')).collect();
    assert_eq!(types.len(), exported.len());
    for (name, kind) in types {
        assert!(["counter", "gauge", "histogram"].contains(&kind), "{name}");
        assert!(!name.ends_with("_total"), "{name}");
        assert_eq!(kind == "counter", exported.contains(&format!("{name}_total")), "{name}");
        assert!(text.contains(&format!("# HELP {name} ")), "{name}");
    }
}
