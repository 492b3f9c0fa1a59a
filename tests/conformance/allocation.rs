//! Published port allocation cases.

use futures::executor::block_on;
use serde_json::{Value, json};
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, ClusterSpec, Network, NetworkSpec, Service, ServiceSpec, Task};
use swarm_orchestrator::compute_plan;
use swarm_raft_store::{Store, StoreError};

use crate::case::{Case, CaseResult};
use crate::spec::{annotations_named, minimal_spec, parse_port};

/// Arbitrary timestamp.
const NOW: UnixTime = UnixTime::from_nanos(1_000_000_000);
/// Number of orchestration passes needed to complete allocation.
const ALLOCATION_PASSES: usize = 5;
const NEW_SERVICE_ID: &str = "new";

pub fn evaluate(case: &Case) -> CaseResult {
    match case.op.as_str() {
        "ports.alloc" => allocate_ports(case).unwrap_or(CaseResult::Unsupported),
        _ => CaseResult::Unsupported,
    }
}

fn allocate_ports(case: &Case) -> Option<CaseResult> {
    let store = Store::standalone();
    block_on(store.transact(NOW, init_cluster)).ok()?;

    for (number, existing) in case.input.get("existing")?.as_array()?.iter().enumerate() {
        let name = existing.get("service").and_then(Value::as_str).unwrap_or("other");
        // Create one service per entry. The case only requires that they are distinct from the new
        // service.
        let mut spec = minimal_spec(&format!("{name}-{number}"));
        spec.endpoint.get_or_insert_default().ports.push(parse_port(existing)?);
        add_service(&store, &format!("old-{number}"), spec)?;
    }

    let mut spec = minimal_spec(case.input_field("service")?);
    let ports: Option<Vec<_>> =
        case.input.get("publish")?.as_array()?.iter().map(parse_port).collect();
    spec.endpoint.get_or_insert_default().ports = ports?;
    add_service(&store, NEW_SERVICE_ID, spec)?;

    let view = store.view();
    let ports = view
        .get::<Service>(Id::new(NEW_SERVICE_ID))?
        .endpoint
        .as_ref()
        .map_or(&[][..], |e| &e.ports);
    if !ports.is_empty() {
        let published: Vec<u32> = ports.iter().map(|port| port.published).collect();
        return Some(CaseResult::Value(json!({"ok": true, "published": published})));
    }

    let reason = view
        .tasks_by_service(Id::new(NEW_SERVICE_ID))
        .find_map(status_message)
        .unwrap_or("no port was allocated");
    Some(CaseResult::rejected(reason))
}

fn init_cluster(tx: &mut swarm_raft_store::Transaction) -> Result<(), StoreError> {
    let spec = ClusterSpec { annotations: annotations_named("default"), ..ClusterSpec::default() };
    tx.create(Cluster { id: "cluster".into(), spec: Some(spec), ..Cluster::default() })?;
    let spec = NetworkSpec {
        annotations: annotations_named("ingress"),
        driver: "overlay".into(),
        ingress: true,
        ..NetworkSpec::default()
    };
    tx.create(Network { id: "ingress".into(), spec: Some(spec), ..Network::default() })
}

/// Creates a service and runs orchestration passes to allocate its resources.
fn add_service(store: &Store, id: &str, spec: ServiceSpec) -> Option<()> {
    let service =
        Service { id: id.to_owned(), spec: Some(spec), spec_version: 1, ..Service::default() };
    block_on(store.transact(NOW, |tx| tx.create(service.clone()))).ok()?;

    let mut counter = 0;
    for _ in 0..ALLOCATION_PASSES {
        let pass = store.transact(NOW, |tx| {
            let mut generate_id = || {
                counter += 1;
                format!("{id}-{counter}")
            };
            compute_plan(tx.view(), NOW, &mut generate_id).apply(tx).map(|_| ())
        });
        block_on(pass).ok()?;
    }
    Some(())
}

fn status_message(task: &Task) -> Option<&str> {
    task.status.as_ref().map(|status| status.message.as_str()).filter(|text| !text.is_empty())
}
