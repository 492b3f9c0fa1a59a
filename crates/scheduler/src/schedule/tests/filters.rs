//! Table-driven tests for each filter.

use swarm_api::{
    ContainerSpec, EngineDescription, LogDriver, Mount, Node, NodeState, Protocol,
    ResourceRequirements,
};

use super::*;

/// Spec and published ports of a task to schedule.
#[derive(Default)]
struct TaskInput {
    spec: TaskSpec,
    ports: Vec<PortConfig>,
}

/// Case name, node edit, task edit and the expected failure message.
type TestCase = (&'static str, fn(&mut Node), fn(&mut TaskInput), &'static str);

const NOT_AVAILABLE: &str = "1 node not available for new tasks";
const NO_RESOURCES: &str = "insufficient resources on 1 node";
const UNMET_CONSTRAINT: &str = "scheduling constraints not satisfied on 1 node";
const BAD_PLATFORM: &str = "unsupported platform on 1 node";
const NO_PLUGIN: &str = "missing plugin on 1 node";
const PORT_IN_USE: &str = "host-mode port already in use on 1 node";
const MAX_REPLICAS: &str = "max replicas per node limit exceed on 1 node";
const HAS_WRITER: &str = "single-writer volume already in use on 1 node";
const PLACED: &str = "";

const CASES: [TestCase; 25] = [
    ("idle node", |_| {}, |_| {}, PLACED),
    ("paused node", |n| set_availability(n, NodeAvailability::Pause), |_| {}, NOT_AVAILABLE),
    ("drained node", |n| set_availability(n, NodeAvailability::Drain), |_| {}, NOT_AVAILABLE),
    ("down node", |n| set_state(n, NodeState::NodeDown), |_| {}, NOT_AVAILABLE),
    ("unknown node", |n| set_state(n, NodeState::NodeUnknown), |_| {}, NOT_AVAILABLE),
    ("enough memory", |_| {}, |w| w.spec = spec_reserving(100), PLACED),
    ("too little memory", |_| {}, |w| w.spec = spec_reserving(101), NO_RESOURCES),
    (
        "too few CPUs",
        |_| {},
        |w| reserve(w, Resources { nano_cpus: 3, ..no_resources() }),
        NO_RESOURCES,
    ),
    (
        "too few SSDs",
        |_| {},
        |w| reserve(w, Resources { generic: ssd(2), ..no_resources() }),
        NO_RESOURCES,
    ),
    ("limits without reservations", |_| {}, set_limits, PLACED),
    ("missing volume driver", |_| {}, |w| mount_volume(w, "nfs", ""), NO_PLUGIN),
    ("missing log driver", |_| {}, |w| set_log_driver(w, "syslog"), NO_PLUGIN),
    ("no plugins reported", |n| engine(n).plugins.clear(), |w| set_log_driver(w, "syslog"), PLACED),
    ("matching constraint", |_| {}, |w| constrain(w, "node.id==a"), PLACED),
    ("failing constraint", |_| {}, |w| constrain(w, "node.id!=a"), UNMET_CONSTRAINT),
    ("matching platform", |_| {}, |w| require_platform(w, "linux", "aarch64"), PLACED),
    ("any architecture", |_| {}, |w| require_platform(w, "linux", ""), PLACED),
    ("another architecture", |_| {}, |w| require_platform(w, "linux", "amd64"), BAD_PLATFORM),
    ("port in use", |_| {}, |w| publish(w, 8080, Protocol::Tcp), PORT_IN_USE),
    ("same port, other protocol", |_| {}, |w| publish(w, 8080, Protocol::Udp), PLACED),
    ("dynamic port", |_| {}, |w| publish(w, 0, Protocol::Tcp), PLACED),
    ("below max replicas", |_| {}, |w| limit_replicas(w, 2), PLACED),
    ("at max replicas", |_| {}, |w| limit_replicas(w, 1), MAX_REPLICAS),
    ("shared volume", |_| {}, |w| mount_volume(w, "local", "all"), PLACED),
    ("single-writer volume", |_| {}, |w| mount_volume(w, "", "onewriter"), HAS_WRITER),
];

#[test]
fn each_filter_reports_its_message() {
    for (name, edit_node, edit_input, reason) in CASES {
        let mut node = node_with_memory("a", 100);
        let description = node.description.as_mut().unwrap();
        description.platform = Some(Platform { os: "linux".into(), architecture: "arm64".into() });
        let resources = description.resources.as_mut().unwrap();
        (resources.nano_cpus, resources.generic) = (2, ssd(1));
        let plugin = |kind: &str| Plugin { kind: kind.into(), name: "local".into() };
        engine(&mut node).plugins = vec![plugin("Volume"), plugin("Log")];
        edit_node(&mut node);
        let mut cluster = cluster([node]);
        let mut input = TaskInput::default();
        publish(&mut input, 8080, Protocol::Tcp);
        let endpoint = Some(Endpoint { ports: input.ports, ..Endpoint::default() });
        cluster.put_task(&Task { endpoint, ..task("old", "s1", "a", TaskState::Running) });
        let mut input = TaskInput::default();
        edit_input(&mut input);
        let actual = schedule_tasks(&mut cluster, &input.spec, &input.ports, 1).remove(0);
        let expected =
            if reason.is_empty() { "a".to_owned() } else { format!("no suitable node ({reason})") };
        assert_eq!(actual, expected, "{name}");
    }
}

#[test]
fn stopping_tasks_are_not_counted() {
    let mut cluster = cluster([node("a"), node("b")]);
    add_running_tasks(&mut cluster, "s1", "b", 1);
    for id in ["x", "y"] {
        let mut stopping = task(id, "s1", "a", TaskState::Running);
        stopping.set_desired_state(TaskState::Shutdown);
        cluster.put_task(&stopping);
    }
    assert_eq!(schedule_tasks(&mut cluster, &TaskSpec::default(), &[], 1), ["a"]);
}

#[test]
fn unlabeled_nodes_form_one_branch() {
    let preferences = vec![PlacementPreference { spread: "node.labels.az".into() }];
    let spec = spec_with_placement(Placement { preferences, ..Default::default() });
    let nodes = [labeled_node("a", "az", "1"), node("b"), node("c")];
    let actual = schedule_tasks(&mut cluster(nodes), &spec, &[], 4);
    assert_eq!(count_per_node(&actual), BTreeMap::from([("a", 2), ("b", 1), ("c", 1)]));
}

fn set_availability(node: &mut Node, availability: NodeAvailability) {
    node.spec.get_or_insert_default().set_availability(availability);
}

fn set_state(node: &mut Node, state: NodeState) {
    node.status.get_or_insert_default().set_state(state);
}

fn engine(node: &mut Node) -> &mut EngineDescription {
    node.description.get_or_insert_default().engine.get_or_insert_default()
}

fn no_resources() -> Resources {
    Resources::default()
}

fn ssd(count: i64) -> Vec<GenericResource> {
    vec![GenericResource { kind: "ssd".into(), count, names: vec![] }]
}

fn reserve(input: &mut TaskInput, amount: Resources) {
    let reservations = Some(amount);
    input.spec.resources = Some(ResourceRequirements { reservations, ..Default::default() });
}

fn set_limits(input: &mut TaskInput) {
    let limits = Some(Resources { memory_bytes: 1 << 40, nano_cpus: 1 << 40, ..no_resources() });
    input.spec.resources = Some(ResourceRequirements { limits, ..Default::default() });
}

fn mount_volume(input: &mut TaskInput, driver: &str, sharing: &str) {
    let sharing = Some(sharing).filter(|sharing| !sharing.is_empty());
    let labels = sharing.map(|sharing| ("swarm.sharing".to_owned(), sharing.to_owned()));
    let volume_labels = labels.into_iter().collect();
    let mount = Mount { volume_driver: driver.into(), volume_labels, ..Mount::default() };
    let container = ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() };
    input.spec.container = Some(container);
}

fn set_log_driver(input: &mut TaskInput, driver: &str) {
    input.spec.log_driver = Some(LogDriver { name: driver.into(), ..LogDriver::default() });
}

fn constrain(input: &mut TaskInput, constraint: &str) {
    input.spec = spec_with_placement(Placement {
        constraints: vec![constraint.into()],
        ..Default::default()
    });
}

fn require_platform(input: &mut TaskInput, os: &str, architecture: &str) {
    let platforms = vec![Platform { os: os.into(), architecture: architecture.into() }];
    input.spec = spec_with_placement(Placement { platforms, ..Default::default() });
}

fn publish(input: &mut TaskInput, published: u32, protocol: Protocol) {
    let mode = PublishMode::Host.into();
    let protocol = protocol.into();
    input.ports = vec![PortConfig { published, protocol, mode, ..PortConfig::default() }];
}

fn limit_replicas(input: &mut TaskInput, max_replicas: u64) {
    input.spec = spec_with_placement(Placement { max_replicas, ..Default::default() });
}
