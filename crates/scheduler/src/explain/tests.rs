use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;

use super::*;
use crate::fixture::*;
use crate::{Candidate, Outcome, schedule};

fn explain_spec(cluster: &ClusterView, spec: &swarm_api::TaskSpec) -> Vec<NodeFit> {
    let group = TaskGroup {
        service_id: Id::new("s1"),
        spec_version: 1,
        spec,
        ports: &[],
        network_drivers: vec![],
        tasks: vec![],
    };
    explain(cluster, &group, UnixTime::EPOCH + 10 * SECOND)
}

#[test]
fn reports_all_failed_filters() {
    let mut drained = node_with_memory("a", 4 << 20);
    drained.spec.as_mut().unwrap().set_availability(NodeAvailability::Drain);
    let mut spec = spec_reserving(6 << 20);
    spec.placement.get_or_insert_default().constraints = vec!["node.labels.disk == ssd".into()];
    let fits = explain_spec(&cluster([drained]), &spec);
    let expected = [
        "node is drained",
        "6MiB memory requested, 4MiB of 4MiB available",
        "constraint node.labels.disk==ssd is not satisfied",
    ];
    assert_eq!(
        (fits[0].rank, fits[0].failed_filters.as_slice()),
        (0, &expected.map(String::from)[..])
    );
}

#[test]
fn top_ranked_node_matches_scheduling_decision() {
    let mut cluster = cluster([node("a"), node("b"), node("c")]);
    add_running_tasks(&mut cluster, "s1", "a", 2);
    add_running_tasks(&mut cluster, "s2", "b", 1);
    let spec = swarm_api::TaskSpec::default();
    let fits = explain_spec(&cluster, &spec);
    let order: Vec<&str> = fits.iter().map(|v| v.node_id.as_str()).collect();
    assert_eq!(order, ["c", "b", "a"]);
    let tasks = vec![Candidate::new(Id::new("new"))];
    let group = TaskGroup {
        service_id: Id::new("s1"),
        spec_version: 1,
        spec: &spec,
        ports: &[],
        network_drivers: vec![],
        tasks,
    };
    let placed = schedule(&mut cluster, &[group], UnixTime::EPOCH + 10 * SECOND);
    assert_eq!(placed[0].outcome, Outcome::Assigned(IdBuf::new("c")));
}
