//! Placement explanations and dry runs, which must match the orchestrator and perform no writes.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use tokio_util::sync::CancellationToken;

use super::*;

/// Returns a context with ready nodes that have the given memory in bytes.
pub async fn context_with_nodes(nodes: &[(&str, i64)]) -> ControlContext {
    let context = test_context().await;
    for (id, memory_bytes) in nodes {
        let resources = Resources { memory_bytes: *memory_bytes, ..Resources::default() };
        let node = Node {
            id: (*id).into(),
            spec: Some(NodeSpec { annotations: annotations(id), ..NodeSpec::default() }),
            description: Some(NodeDescription {
                hostname: format!("{id}-host"),
                resources: Some(resources),
                ..NodeDescription::default()
            }),
            status: Some(NodeStatus { state: NodeState::NodeReady.into(), ..Default::default() }),
            ..Node::default()
        };
        context.write(|tx| Ok(tx.create(node.clone())?)).await.unwrap();
    }
    context
}

/// Returns a service spec that reserves `memory_bytes` per task.
fn spec_with_reservation(name: &str, replicas: u64, memory_bytes: i64) -> ServiceSpec {
    let mut desired = spec(name);
    desired.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));
    let resources = desired.task.get_or_insert_default().resources.get_or_insert_default();
    resources.reservations = Some(Resources { memory_bytes, ..Resources::default() });
    desired
}

async fn simulate(
    context: &ControlContext,
    change: simulate_change_request::Change,
) -> SimulateChangeResponse {
    let before = context.store.view().version();
    let request = SimulateChangeRequest { change: Some(change), validate_only: false };
    let response = dry_run::simulate(context, request).await.unwrap();
    assert_eq!(context.store.view().version(), before, "dry run should not write to the store");
    assert!(!response.incomplete);
    response
}

fn placements(response: &SimulateChangeResponse) -> Vec<(&str, &str, &str)> {
    let slots = response.slots.iter();
    slots.map(|s| (s.name.as_str(), s.node_before.as_str(), s.node_after.as_str())).collect()
}

/// Runs the orchestrator on the real store until it converges.
pub async fn converge(context: &ControlContext) {
    let (now, cancel) = (context.clock.now(), CancellationToken::new());
    assert!(swarm_orchestrator::simulate(&context.store, now, &cancel).await.unwrap());
}

#[tokio::test]
async fn canceled_simulation_stops_before_convergence() {
    let (store, cancel) = (swarm_raft_store::Store::standalone(), CancellationToken::new());
    assert!(swarm_orchestrator::simulate(&store, UnixTime::EPOCH, &cancel).await.unwrap());
    cancel.cancel();
    assert!(!swarm_orchestrator::simulate(&store, UnixTime::EPOCH, &cancel).await.unwrap());
}

#[tokio::test]
async fn dry_run_create_reports_placement() {
    use simulate_change_request::Change;
    let context = context_with_nodes(&[("n1", 100 << 20), ("n2", 100 << 20)]).await;
    let desired = spec_with_reservation("web", 3, 60 << 20);
    let request = CreateServiceRequest { spec: Some(desired), ..CreateServiceRequest::default() };
    let response = simulate(&context, Change::CreateService(request)).await;
    let expected = [("web.1", "", "n1-host"), ("web.2", "", "n2-host"), ("web.3", "", "")];
    assert_eq!(placements(&response), expected);
    let expected = "no suitable node (insufficient resources on 2 nodes)";
    assert_eq!(response.slots[2].reason, expected);
}

#[tokio::test]
async fn dry_run_applies_regular_validation() {
    let context = context_with_nodes(&[("n1", 0)]).await;
    create_service(&context, spec("web")).await.unwrap();
    let request = CreateServiceRequest { spec: Some(spec("web")), ..Default::default() };
    let change = Some(simulate_change_request::Change::CreateService(request));
    let error = dry_run::simulate(&context, SimulateChangeRequest { change, validate_only: true })
        .await
        .unwrap_err();
    assert_eq!(error.to_string(), "service web already exists");
}

#[tokio::test]
async fn dry_run_update_reports_only_changed_tasks() {
    use simulate_change_request::Change;
    let context = context_with_nodes(&[("n1", 100 << 20), ("n2", 100 << 20)]).await;
    let created =
        create_service(&context, spec_with_reservation("web", 2, 60 << 20)).await.unwrap();
    converge(&context).await;
    let service: Service = context.read_back(created.id()).unwrap();
    let scale_up = update_request(&service, spec_with_reservation("web", 3, 60 << 20));
    let response = simulate(&context, Change::UpdateService(scale_up)).await;
    assert_eq!((placements(&response), response.unchanged), (vec![("web.3", "", "")], 2));
    let smaller = update_request(&service, spec_with_reservation("web", 2, 10 << 20));
    let response = simulate(&context, Change::UpdateService(smaller)).await;
    assert_eq!((response.slots.len(), response.unchanged), (2, 0));
}

#[tokio::test]
async fn dry_run_node_failure_reports_rescheduling() {
    use simulate_change_request::Change;
    let context = context_with_nodes(&[("n1", 130 << 20), ("n2", 130 << 20)]).await;
    create_service(&context, spec_with_reservation("web", 4, 40 << 20)).await.unwrap();
    let mut global = spec("agent");
    global.mode = Some(service_spec::Mode::Global(GlobalMode {}));
    create_service(&context, global).await.unwrap();
    // This job completes on both nodes.
    let job_mode = ReplicatedJobMode { max_concurrent: 2, total_completions: 2 };
    let mut job = spec("done");
    job.mode = Some(service_spec::Mode::ReplicatedJob(job_mode));
    create_service(&context, job).await.unwrap();
    converge(&context).await;
    let response = simulate(&context, Change::NodeDown("n1-host".into())).await;
    let targets: Vec<&str> = response.slots.iter().map(|s| s.node_after.as_str()).collect();
    let reasons: Vec<&str> = response.slots.iter().map(|s| s.reason.as_str()).collect();
    assert_eq!(response.slots.len(), 3, "{response:?}");
    assert_eq!(targets.iter().filter(|target| **target == "n2-host").count(), 1, "{response:?}");
    assert!(
        reasons.contains(&"bound to this node; resumes when the node recovers"),
        "{response:?}"
    );
    assert!(reasons.iter().any(|reason| reason.starts_with("no suitable node")), "{response:?}");
}

#[tokio::test]
async fn dry_run_batch_is_atomic() {
    use simulate_change_request::Change;
    let context = context_with_nodes(&[("n1", 100 << 20)]).await;
    let wrapped = |change| SimulateChangeRequest { change: Some(change), validate_only: false };
    let web = CreateServiceRequest { spec: Some(spec("web")), ..Default::default() };
    let mut changes = vec![wrapped(Change::CreateService(web))];
    let response =
        simulate(&context, Change::Batch(SimulatedChanges { changes: changes.clone() })).await;
    assert_eq!(placements(&response), [("web.1", "", "n1-host")]);
    let mut job = spec("job");
    job.mode = Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default()));
    job.schedule = Some(Schedule { cron: "61 * * * *".into(), ..Schedule::default() });
    let job = CreateServiceRequest { spec: Some(job), ..Default::default() };
    changes.push(wrapped(Change::CreateService(job)));
    let change = Some(Change::Batch(SimulatedChanges { changes }));
    let request = SimulateChangeRequest { change, validate_only: true };
    let error = dry_run::simulate(&context, request).await.unwrap_err().to_string();
    assert!(error.starts_with("invalid schedule \"61 * * * *\""), "{error}");
    assert!(context.store.view().by_name::<Service>("web").is_none());
}

#[tokio::test]
async fn quorum_loss_prevents_rescheduling() {
    use simulate_change_request::Change;
    for (managers, is_rescheduled) in [(1, false), (2, false), (3, true)] {
        let context = context_with_nodes(&[("n1", 0), ("n2", 0), ("n3", 0)]).await;
        for id in ["n1", "n2", "n3"].iter().take(managers) {
            let promote = |tx: &mut Transaction| {
                let mut node = tx.view().get::<Node>(Id::new(id)).cloned().unwrap();
                node.set_role(NodeRole::Manager);
                Ok(tx.update(node)?)
            };
            context.write(promote).await.unwrap();
        }
        create_service(&context, spec_with_reservation("web", 3, 0)).await.unwrap();
        converge(&context).await;
        let response = simulate(&context, Change::NodeDown("n1-host".into())).await;
        assert_eq!(response.slots.len(), 1, "{response:?}");
        assert_eq!(
            !response.slots[0].node_after.is_empty(),
            is_rescheduled,
            "{managers}: {response:?}"
        );
        assert_eq!(response.slots[0].reason.starts_with("too few managers"), !is_rescheduled);
    }
}

#[tokio::test]
async fn explains_and_simulates_volume_placement() {
    let context = context_with_nodes(&[("n1", 0), ("n2", 0)]).await;
    let mut desired = spec("db");
    let mount = Mount { source: "data".into(), target: "/data".into(), ..Mount::default() };
    desired.task.as_mut().unwrap().container.as_mut().unwrap().mounts.push(mount);
    create_service(&context, desired).await.unwrap();
    converge(&context).await;
    create_service(&context, spec_with_reservation("web", 5, 0)).await.unwrap();
    converge(&context).await;
    let request = ExplainPlacementRequest { reference: "db.1".into() };
    let response = dry_run::explain(&context, request).await.unwrap();
    let fits: Vec<_> = response
        .nodes
        .iter()
        .map(|n| (n.node_id == response.tasks[0].node_id, n.has_volumes, n.rank))
        .collect();
    assert_eq!(fits, [(true, true, 1), (false, false, 0)]);
    assert_eq!(response.nodes[1].failed_filters, ["volume data is on node n1-host"]);

    let down = simulate(&context, simulate_change_request::Change::NodeDown("n1".into())).await;
    let slot = down.slots.iter().find(|slot| slot.name == "db.1").unwrap();
    assert!(
        slot.node_after.is_empty() && slot.reason.contains("n1-host, which is down"),
        "{slot:?}"
    );

    let db = context.store.view().resolve::<Service>("db").unwrap().clone();
    let mut changed = db.spec.clone().unwrap();
    let task = changed.task.as_mut().unwrap();
    task.placement.get_or_insert_default().constraints = vec!["node.id==n2".into()];
    let mount = Mount { source: "logs".into(), target: "/logs".into(), ..Mount::default() };
    task.container.as_mut().unwrap().mounts.push(mount);
    let change = simulate_change_request::Change::UpdateService(update_request(&db, changed));
    let moved = simulate(&context, change).await;
    assert_eq!(placements(&moved), [("db.1", "n1-host", "n2-host")]);
    assert_eq!(
        moved.slots[0].volume_note,
        "moves volume data (0B) from n1-host to n2-host; starts with a new, empty volume logs"
    );
}

#[tokio::test]
async fn explains_service_without_tasks() {
    let context = context_with_nodes(&[("n1", 0)]).await;
    let mode = |mode| ServiceSpec { mode: Some(mode), ..spec("web") };
    let job = service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default());
    let schedule = Some(Schedule { cron: "30 2 * * *".into(), ..Schedule::default() });
    let mut constrained = mode(service_spec::Mode::Global(GlobalMode {}));
    let placement = constrained.task.as_mut().unwrap().placement.get_or_insert_default();
    placement.constraints = vec!["node.labels.disk==ssd".into()];
    for (desired, expected) in [
        (ServiceSpec { schedule, ..mode(job) }, "next run is at 1970-01-13 02:30 UTC"),
        (constrained, "no available node satisfies the placement constraints"),
        (spec_with_reservation("web", 0, 0), "the service is scaled to 0 replicas"),
    ] {
        let request = CreateServiceRequest { spec: Some(desired.clone()), ..Default::default() };
        let change = simulate_change_request::Change::CreateService(request);
        assert_eq!(simulate(&context, change).await.slots[0].reason, expected);
        let created = create_service(&context, desired).await.unwrap();
        let request = ExplainPlacementRequest { reference: "web".into() };
        assert_eq!(dry_run::explain(&context, request).await.unwrap().no_tasks_reason, expected);
        service::remove(&context, RemoveServiceRequest { service: created.id }).await.unwrap();
    }
}

#[tokio::test]
async fn explains_last_failure_of_restarting_task() {
    let context = context_with_nodes(&[("n1", 0)]).await;
    create_service(&context, spec_with_reservation("web", 1, 0)).await.unwrap();
    converge(&context).await;
    let first = context.store.view().all::<Task>().next().unwrap().clone();
    let status = |state: TaskState, err: &str| {
        Some(TaskStatus { state: state.into(), err: err.into(), ..TaskStatus::default() })
    };
    let waiting = status(TaskState::Ready, "");
    let next =
        Task { id: "next".into(), status: waiting, consecutive_failures: 1, ..first.clone() };
    let failed = Task { status: status(TaskState::Failed, "unhealthy container"), ..first };
    context.write(|tx| Ok(tx.update(failed.clone())?)).await.unwrap();
    context.write(|tx| Ok(tx.create(next.clone())?)).await.unwrap();
    let request = ExplainPlacementRequest { reference: "web".into() };
    let response = dry_run::explain(&context, request).await.unwrap();
    assert_eq!(response.last_failure, "unhealthy container");
}

#[tokio::test]
async fn explains_task_by_name_as_if_unplaced() {
    let context = context_with_nodes(&[("n1", 100 << 20), ("n2", 10 << 20)]).await;
    create_service(&context, spec_with_reservation("web", 1, 60 << 20)).await.unwrap();
    converge(&context).await;
    let explain = async |reference: &str| {
        let request = ExplainPlacementRequest { reference: reference.into() };
        dry_run::explain(&context, request).await
    };
    let response = explain("web.1").await.unwrap();
    assert_eq!(response.tasks[0].node_id, "n1");
    let fits: Vec<_> = response.nodes.iter().map(|n| (n.hostname.as_str(), n.rank)).collect();
    assert_eq!(fits, [("n1-host", 1), ("n2-host", 0)]);
    assert_eq!(
        response.nodes[1].failed_filters,
        ["60MiB memory requested, 10MiB of 10MiB available"]
    );
    assert!(response.nodes.iter().all(|node| !node.has_volumes));
    // An additional replica would not fit on any node.
    let response = explain("web").await.unwrap();
    assert!(response.nodes.iter().all(|node| node.rank == 0));
    for reference in ["web.2", "other", "other.1"] {
        let error = explain(reference).await.unwrap_err().to_string();
        assert_eq!(error, format!("no such task or service: {reference}"));
    }
}

#[tokio::test]
async fn global_desired_count_ignores_task_failures() {
    let context = context_with_nodes(&[("n1", 1 << 30), ("n2", 1 << 30)]).await;
    let mut desired = spec("agent");
    desired.mode = Some(service_spec::Mode::Global(GlobalMode {}));
    let service = create_service(&context, desired).await.unwrap();
    let counts = || async {
        let request = GetServiceRequest { service: service.id.clone() };
        let counts = service::get(&context, request).await.unwrap().counts.unwrap();
        (counts.running, counts.desired)
    };
    assert_eq!(counts().await, (0, 2), "before tasks are created");
    converge(&context).await;
    assert_eq!(counts().await, (2, 2));
    let tasks: Vec<Task> = context.store.view().tasks_by_service(service.id()).cloned().collect();
    for mut task in tasks {
        task.status.get_or_insert_default().set_state(TaskState::Rejected);
        context.write(|tx| Ok(tx.update(task.clone())?)).await.unwrap();
    }
    assert_eq!(counts().await, (0, 2), "before replacements are created");
}

#[tokio::test]
async fn unsatisfiable_placement_only_warns() {
    let context = context_with_nodes(&[("n1", 1 << 30)]).await;
    let placed = |constraints: &[&str], spread: &str| {
        let mut desired = spec("web");
        let preference = PlacementPreference { spread: spread.into() };
        desired.task.as_mut().unwrap().placement = Some(Placement {
            constraints: constraints.iter().map(|c| (*c).to_owned()).collect(),
            preferences: if spread.is_empty() { vec![] } else { vec![preference] },
            ..Placement::default()
        });
        desired
    };
    for (constraints, spread, expected) in [
        (&["node.hostname==n1-host"][..], "", None),
        (&["node.labels.disk==ssd"], "", Some("satisfies the constraint node.labels.disk==ssd")),
        (
            &["node.hostname==n1-host", "node.hostname!=N1-host"],
            "",
            Some("no node satisfies the constraint node.hostname!=N1-host"),
        ),
        (&[], "node.labels.az", Some("no node has node.labels.az")),
    ] {
        let request =
            CreateServiceRequest { spec: Some(placed(constraints, spread)), ..Default::default() };
        let created = service::create(&context, request).await.unwrap();
        match expected {
            Some(warning) => {
                assert!(created.warnings[0].contains(warning), "{:?}", created.warnings)
            }
            None => assert!(created.warnings.is_empty(), "{:?}", created.warnings),
        }
        let service = created.service.unwrap().id;
        service::remove(&context, RemoveServiceRequest { service }).await.unwrap();
    }
}

#[tokio::test]
async fn node_failure_reports_the_images_that_are_lost_with_the_registry() {
    use crate::testing::volumes::{edit, with_mounts};

    let context = context_with_nodes(&[("n1", 0)]).await;
    let cluster_id = context.store.view().cluster().unwrap().id.clone();
    let mut web = spec("web");
    web.task.as_mut().unwrap().container.as_mut().unwrap().image = "localhost:5000/web:1".into();
    for spec in [web.clone(), with_mounts("registry", 1, &["src=registry"])] {
        create_service(&context, spec).await.unwrap();
    }
    converge(&context).await;

    let registry = ClusterRegistry { hosts: vec!["localhost:5000".into()], ..Default::default() };
    edit::<Cluster>(&context, &cluster_id, |c| c.registry = Some(registry.clone())).await;
    crate::testing::volumes::add_nodes(&context).await;
    let web_slot = async || {
        let change = simulate_change_request::Change::NodeDown("n1-host".into());
        simulate(&context, change).await.slots.into_iter().find(|s| s.name == "web.1").unwrap()
    };
    let slot = web_slot().await;
    assert!(slot.node_after.is_empty() && slot.reason.contains("cluster registry"), "{slot:?}");

    // Once every node has pulled the image, the registry is not needed.
    web.annotations = annotations("agent");
    web.mode = Some(service_spec::Mode::Global(GlobalMode {}));
    create_service(&context, web).await.unwrap();
    converge(&context).await;
    assert!(!web_slot().await.node_after.is_empty());
}
