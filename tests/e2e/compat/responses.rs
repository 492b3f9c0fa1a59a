//! Compares Docker API responses with recordings from a real Docker Engine in
//! `tests/docker-engine`, captured for the same requests against the same small swarm. Run
//! `cargo run --example record_docker` to update the recordings.

use serde::Deserialize;
use serde_json::Value;
use support::Cluster;
use support::docker::{Docker, scenario, shape};

const SCENARIO: &str = include_str!("../../docker-engine/scenario.jsonl");
const RECORDED: &str = include_str!("../../docker-engine/recorded.jsonl");
const INTENDED_DIFFERENCES: &str = include_str!("../../docker-engine/differences.md");

/// A recorded request and its response.
#[derive(Debug, Deserialize)]
struct RecordedResponse {
    get: String,
    status: u16,
    shape: Value,
}

/// Returns the known differences as pairs of request prefix and difference.
fn intended_differences() -> Vec<(&'static str, &'static str)> {
    let rows = INTENDED_DIFFERENCES.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.filter_map(|row| {
        let (request, rest) = row.split_once("` | `")?;
        Some((request, rest.split_once("` | ")?.0))
    })
    .collect()
}

#[test]
#[ignore = "needs root"]
fn response_shapes_match_docker_engine() {
    let cluster = Cluster::with_busybox(1, 0);
    let responses = scenario::run(&Docker::new(&cluster.docker_socket("m1")), SCENARIO);
    let (intended, mut mismatches) = (intended_differences(), Vec::new());
    for (line, (request, response)) in RECORDED.lines().zip(responses) {
        let recorded: RecordedResponse =
            serde_json::from_str(line).expect("recorded response should be valid JSON");
        assert_eq!(recorded.get, request, "the scenario has changed; record it again");
        let mut diffs = shape::differences(&recorded.shape, &shape::shape(&response.body));
        if response.status != recorded.status {
            diffs = vec![format!("status {} instead of {}", response.status, recorded.status)];
        }
        let is_intended = |difference: &String| {
            let mut rows = intended.iter();
            rows.any(|(path_prefix, pattern)| {
                request.starts_with(path_prefix) && difference.contains(pattern)
            })
        };
        diffs.retain(|difference| !is_intended(difference));
        // The proxy settings come from the environment of the test.
        diffs.retain(|difference| !(request == "/info" && difference.contains("Proxy")));
        mismatches.extend(diffs.into_iter().map(|difference| format!("{request}: {difference}")));
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
