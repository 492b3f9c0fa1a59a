//! Generates the reference page of problem codes.

use std::collections::BTreeMap;

use expect_test::expect_file;
use swarm_agent::doctor::PEER_KINDS;
use swarm_api::EventType;
use swarm_problem::node::{CLUSTER_REVERTED, NODE_CLONED, NODE_NOT_REPORTING};
use swarm_problem::{CHECK_FAILED, Depth, Kind};

use crate::features::tests::TestManager;

const HEADER: &str = "\
# Problems

This page is generated from the registered checks. `swarmctl doctor`, the web UI, the metric
`swarm_problems` and [notifications](../how-to/notifications.md) show these problems.

The severities `error`, `warning` and `unknown` make `doctor` fail, and a `note` does not. An
`event` may be over, so only notifications report it. A problem that is checked on demand needs
probes, which only `doctor` and the web UI run. All other problems except notes are notified, and
`--event` selects those of a group.

| Code | Severity | Checked | Event group | Description |
|---|---|---|---|---|
";

#[tokio::test]
async fn page_lists_each_code_once() {
    let mut kinds = vec![(CHECK_FAILED, Depth::Checks), (NODE_NOT_REPORTING, Depth::Checks)];
    kinds.extend([(NODE_CLONED, Depth::Checks), (CLUSTER_REVERTED, Depth::Checks)]);
    kinds.extend(PEER_KINDS.map(|kind| (kind, Depth::ChecksAndProbes)));
    kinds.extend(super::node_kinds());

    let fixture = TestManager::start().await;
    kinds.extend(fixture.manager.problem_kinds());
    fixture.stop().await;

    let mut rows = BTreeMap::new();
    for (kind, depth) in kinds {
        let code = kind.code;
        assert!(code.chars().all(|c| c.is_ascii_lowercase() || c == '-'), "invalid code {code}");
        assert!(rows.insert(code, row(kind, depth)).is_none(), "duplicate code {code}");
    }

    for code in EventType::GROUPS.into_iter().flat_map(|(_, codes)| codes) {
        assert!(rows.contains_key(code), "an event selects the unknown code {code}");
    }

    let page = HEADER.to_owned() + &rows.into_values().collect::<String>();
    expect_file!["../../../../docs/reference/problems.md"].assert_eq(&page);
}

fn row(kind: Kind, depth: Depth) -> String {
    let Kind { code, severity, description } = kind;
    let checked = if depth == Depth::Checks { "always" } else { "on demand" };
    let event = EventType::group_of(code).map_or("", EventType::name);
    format!("| `{code}` | {} | {checked} | {event} | {description} |\n", severity.name())
}
