//! Scheduling cases.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{
    GenericResource, Node, NodeState, Placement, PlacementPreference, Platform, Resources, Task,
    TaskSpec, TaskState,
};
use swarm_scheduler::{Candidate, ClusterView, Outcome, TaskGroup, schedule};

use crate::case::{Case, CaseResult};

/// Arbitrary timestamp. The value is irrelevant because cases contain no failed tasks.
const NOW: UnixTime = UnixTime::from_nanos(1_000_000_000);

pub fn evaluate(case: &Case) -> CaseResult {
    match case.op.as_str() {
        "generic.fits" => check_generic_resources(case).unwrap_or(CaseResult::Unsupported),
        "schedule" => match ScheduleCase::deserialize(&case.input) {
            Ok(cluster) => CaseResult::Value(cluster.schedule()),
            Err(_) => CaseResult::Unsupported,
        },
        _ => CaseResult::Unsupported,
    }
}

/// Returns whether the scheduler places a task with the case's reservations on its only node.
fn check_generic_resources(case: &Case) -> Option<CaseResult> {
    let attributes = Map::from_iter([("generic".to_owned(), case.input.get("node")?.clone())]);
    let mut cluster = ClusterView::default();
    cluster.put_node(ready_node("node", &attributes));

    let generic = parse_generic_resources(case.input.get("reserve")?.as_object()?);
    let mut spec = TaskSpec::default();
    spec.resources.get_or_insert_default().reservations =
        Some(Resources { generic, ..Resources::default() });
    let group = TaskGroup {
        service_id: Id::new("service"),
        spec_version: 1,
        spec: &spec,
        ports: &[],
        network_drivers: Vec::new(),
        tasks: vec![Candidate::new(Id::new("task"))],
    };

    let decisions = schedule(&mut cluster, &[group], NOW);
    let fits = decisions.iter().any(|decision| matches!(decision.outcome, Outcome::Assigned(_)));
    Some(CaseResult::Value(json!(fits)))
}

/// Parses generic resources such as `{"gpu": 2}` or `{"gpu": ["g0", "g1"]}`.
fn parse_generic_resources(kinds: &Map<String, Value>) -> Vec<GenericResource> {
    let mut resources = Vec::new();
    for (kind, amount) in kinds {
        let names = amount.as_array().into_iter().flatten();
        resources.push(GenericResource {
            kind: kind.clone(),
            count: amount.as_i64().unwrap_or(0),
            names: names.filter_map(Value::as_str).map(str::to_owned).collect(),
        });
    }
    resources
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScheduleCase {
    nodes: Nodes,
    /// Number of running tasks by service and node.
    #[serde(default)]
    running: BTreeMap<String, BTreeMap<String, usize>>,
    /// Memory reservation of each running task, in bytes.
    #[serde(default)]
    reserve_memory: i64,
    place: Vec<PlacementRequest>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Nodes {
    Names(Vec<String>),
    Described(BTreeMap<String, Map<String, Value>>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PlacementRequest {
    service: String,
    replicas: usize,
    #[serde(default)]
    spread: Vec<String>,
    #[serde(default)]
    reserve_memory: i64,
    #[serde(default)]
    reserve_cpus: f64,
    #[serde(default)]
    platforms: Vec<String>,
    #[serde(default)]
    constraints: Vec<String>,
    #[serde(default)]
    max_replicas: u64,
}

impl ScheduleCase {
    /// Schedules the requested tasks. The result contains per-node task counts for each service
    /// (`s1`) and for its new tasks (`s1_added`), the node if only one was selected (`on`), and the
    /// number of unscheduled tasks (`pending`).
    fn schedule(&self) -> Value {
        let mut cluster = self.build_view();
        let mut result = Map::new();
        let mut pending = 0;
        for request in &self.place {
            let mut added: BTreeMap<String, usize> = BTreeMap::new();
            for outcome in request.schedule(&mut cluster) {
                match outcome {
                    Outcome::Assigned(node) | Outcome::StopFirst { node_id: node, .. } => {
                        *added.entry(node.into()).or_default() += 1;
                    }
                    Outcome::Unschedulable(_) | Outcome::Preempt(_) => pending += 1,
                }
            }

            let mut total = self.running.get(&request.service).cloned().unwrap_or_default();
            total.retain(|_, count| *count > 0);
            for (node, count) in &added {
                *total.entry(node.clone()).or_default() += count;
            }

            if let (1, Some(node)) = (added.len(), added.keys().next()) {
                result.insert("on".into(), json!(node));
            }
            result.insert(request.service.clone(), json!(total));
            result.insert(format!("{}_added", request.service), json!(added));
        }
        result.insert("pending".into(), json!(pending));
        Value::Object(result)
    }

    fn build_view(&self) -> ClusterView {
        let mut view = ClusterView::default();
        match &self.nodes {
            Nodes::Names(names) => {
                for name in names {
                    view.put_node(ready_node(name, &Map::new()));
                }
            }
            Nodes::Described(nodes) => {
                for (name, attrs) in nodes {
                    view.put_node(ready_node(name, attrs));
                }
            }
        }

        let spec = spec_with_reservations(self.reserve_memory, 0);
        for (service, nodes) in &self.running {
            for (node, count) in nodes {
                for n in 0..*count {
                    view.put_task(&running_task(service, node, n, &spec));
                }
            }
        }
        view
    }
}

impl PlacementRequest {
    fn schedule(&self, cluster: &mut ClusterView) -> Vec<Outcome> {
        let mut spec =
            spec_with_reservations(self.reserve_memory, (self.reserve_cpus * 1e9) as i64);
        spec.placement = Some(Placement {
            preferences: self
                .spread
                .iter()
                .map(|spread| PlacementPreference { spread: spread.clone() })
                .collect(),
            platforms: self.platforms.iter().map(|text| parse_platform(text)).collect(),
            constraints: self.constraints.clone(),
            max_replicas: self.max_replicas,
        });

        let ids: Vec<String> =
            (0..self.replicas).map(|n| format!("new-{}-{n:04}", self.service)).collect();
        let tasks = ids.iter().map(|id| Candidate::new(Id::new(id))).collect();
        let group = TaskGroup {
            service_id: Id::new(&self.service),
            spec_version: 1,
            spec: &spec,
            ports: &[],
            network_drivers: Vec::new(),
            tasks,
        };
        schedule(cluster, &[group], NOW).into_iter().map(|decision| decision.outcome).collect()
    }
}

fn spec_with_reservations(memory_bytes: i64, nano_cpus: i64) -> TaskSpec {
    let mut spec = TaskSpec::default();
    let reserved = Resources { memory_bytes, nano_cpus, ..Resources::default() };
    spec.resources.get_or_insert_default().reservations = Some(reserved);
    spec
}

/// Builds a ready node. Unspecified resources are effectively unlimited, and unrecognized keys
/// become labels.
fn ready_node(name: &str, attrs: &Map<String, Value>) -> Node {
    let mut node = Node { id: name.to_owned(), ..Node::default() };
    node.status.get_or_insert_default().set_state(NodeState::NodeReady);
    let labels = &mut node.spec.get_or_insert_default().annotations.get_or_insert_default().labels;
    let description = node.description.get_or_insert_default();
    name.clone_into(&mut description.hostname);
    let resources = description.resources.get_or_insert_default();
    resources.memory_bytes = i64::MAX / 2;
    resources.nano_cpus = i64::MAX / 2;

    for (key, value) in attrs {
        match (key.as_str(), value) {
            ("memory", Value::Number(bytes)) => {
                resources.memory_bytes = bytes.as_i64().unwrap_or(0);
            }
            ("cpus", Value::Number(cpus)) => {
                resources.nano_cpus = (cpus.as_f64().unwrap_or(0.0) * 1e9) as i64;
            }
            ("generic", Value::Object(kinds)) => resources.generic = parse_generic_resources(kinds),
            ("platform", Value::String(text)) => description.platform = Some(parse_platform(text)),
            (label, Value::String(text)) => {
                labels.insert(label.to_owned(), text.clone());
            }
            _ => {}
        }
    }
    node
}

/// Parses a platform such as `linux/amd64`.
fn parse_platform(text: &str) -> Platform {
    let (os, architecture) = text.split_once('/').unwrap_or((text, ""));
    Platform { os: os.to_owned(), architecture: architecture.to_owned() }
}

fn running_task(service: &str, node: &str, number: usize, spec: &TaskSpec) -> Task {
    let mut task = Task {
        id: format!("{service}-{node}-{number:04}"),
        service_id: service.to_owned(),
        node_id: node.to_owned(),
        spec: Some(spec.clone().into()),
        spec_version: 1,
        ..Task::default()
    };
    task.set_desired_state(TaskState::Running);
    task.status.get_or_insert_default().set_state(TaskState::Running);
    task
}
