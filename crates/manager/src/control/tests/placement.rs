//! Questions about placement: answered as the passes would decide, and nothing is written.

use tokio_util::sync::CancellationToken;

use super::services::{make, spec, update_of};
use super::*;
use crate::reconcile;

/// The API of a swarm whose nodes are ready and have this much memory.
pub async fn with_nodes(nodes: &[(&str, i64)]) -> ControlContext {
    let context = context().await;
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

/// A service whose tasks each reserve so much memory.
fn reserving(name: &str, replicas: u64, memory_bytes: i64) -> ServiceSpec {
    let mut wanted = spec(name);
    wanted.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));
    let resources = wanted.task.get_or_insert_default().resources.get_or_insert_default();
    resources.reservations = Some(Resources { memory_bytes, ..Resources::default() });
    wanted
}

async fn ask(
    context: &ControlContext,
    change: simulate_change_request::Change,
) -> SimulateChangeResponse {
    let before = context.store.view().version();
    let request = SimulateChangeRequest { change: Some(change), validate_only: false };
    let answer = dry_run::simulate(context, request).await.unwrap();
    assert_eq!(context.store.view().version(), before, "it wrote something");
    assert!(!answer.unfinished);
    answer
}

fn places(answer: &SimulateChangeResponse) -> Vec<(&str, &str, &str)> {
    let slots = answer.slots.iter();
    slots.map(|s| (s.name.as_str(), s.node_before.as_str(), s.node_after.as_str())).collect()
}

/// As time goes by in the real swarm.
pub async fn live(context: &ControlContext) {
    let (now, cancel) = (context.clock.now_nanos(), CancellationToken::new());
    assert!(reconcile::simulate(&context.store, now, &cancel).await.unwrap());
}

#[tokio::test]
async fn a_cancelled_simulation_stops_before_it_comes_to_rest() {
    let (store, cancel) = (swarm_raft_store::Store::standalone(), CancellationToken::new());
    assert!(reconcile::simulate(&store, 0, &cancel).await.unwrap());
    cancel.cancel();
    assert!(!reconcile::simulate(&store, 0, &cancel).await.unwrap());
}

#[tokio::test]
async fn a_service_that_is_not_made_shows_where_its_tasks_would_go_and_which_would_not_fit() {
    use simulate_change_request::Change;
    let context = with_nodes(&[("n1", 100 << 20), ("n2", 100 << 20)]).await;
    let wanted = reserving("web", 3, 60 << 20);
    let request = CreateServiceRequest { spec: Some(wanted), ..CreateServiceRequest::default() };
    let answer = ask(&context, Change::CreateService(request)).await;
    let expected = [("web.1", "", "n1-host"), ("web.2", "", "n2-host"), ("web.3", "", "")];
    assert_eq!(places(&answer), expected);
    let why = "no suitable node (insufficient resources on 2 nodes)";
    assert_eq!(answer.slots[2].reason, why);
}

#[tokio::test]
async fn what_the_door_refuses_it_also_refuses_when_it_is_only_asked() {
    let context = with_nodes(&[("n1", 0)]).await;
    make(&context, spec("web")).await.unwrap();
    let request = CreateServiceRequest { spec: Some(spec("web")), ..Default::default() };
    let change = Some(simulate_change_request::Change::CreateService(request));
    let refused =
        dry_run::simulate(&context, SimulateChangeRequest { change, validate_only: true })
            .await
            .unwrap_err();
    assert_eq!(refused.to_string(), "service web already exists");
}

#[tokio::test]
async fn an_update_shows_only_the_tasks_that_it_would_replace() {
    use simulate_change_request::Change;
    let context = with_nodes(&[("n1", 100 << 20), ("n2", 100 << 20)]).await;
    let made = make(&context, reserving("web", 2, 60 << 20)).await.unwrap();
    live(&context).await;
    let service: Service = context.written(&made.id).unwrap();
    let more = update_of(&service, reserving("web", 3, 60 << 20));
    let answer = ask(&context, Change::UpdateService(more)).await;
    assert_eq!((places(&answer), answer.unchanged), (vec![("web.3", "", "")], 2));
    let smaller = update_of(&service, reserving("web", 2, 10 << 20));
    let answer = ask(&context, Change::UpdateService(smaller)).await;
    assert_eq!((answer.slots.len(), answer.unchanged), (2, 0));
}

#[tokio::test]
async fn a_lost_node_shows_where_its_tasks_would_go() {
    use simulate_change_request::Change;
    let context = with_nodes(&[("n1", 130 << 20), ("n2", 130 << 20)]).await;
    make(&context, reserving("web", 4, 40 << 20)).await.unwrap();
    let mut everywhere = spec("agent");
    everywhere.mode = Some(service_spec::Mode::Global(GlobalMode {}));
    make(&context, everywhere).await.unwrap();
    // Its tasks have done their work on both nodes.
    let work = ReplicatedJobMode { max_concurrent: 2, total_completions: 2 };
    let mut done = spec("done");
    done.mode = Some(service_spec::Mode::ReplicatedJob(work));
    make(&context, done).await.unwrap();
    live(&context).await;
    let answer = ask(&context, Change::NodeDown("n1-host".into())).await;
    let homes: Vec<&str> = answer.slots.iter().map(|s| s.node_after.as_str()).collect();
    let reasons: Vec<&str> = answer.slots.iter().map(|s| s.reason.as_str()).collect();
    assert_eq!(answer.slots.len(), 3, "{answer:?}");
    assert_eq!(homes.iter().filter(|home| **home == "n2-host").count(), 1, "{answer:?}");
    assert!(reasons.contains(&"it belongs to this node, and returns with it"), "{answer:?}");
    assert!(reasons.iter().any(|why| why.starts_with("no suitable node")), "{answer:?}");
}

#[tokio::test]
async fn changes_that_belong_together_are_tried_in_their_order_and_refused_as_a_whole() {
    use simulate_change_request::Change;
    let context = with_nodes(&[("n1", 100 << 20)]).await;
    let wrapped = |change| SimulateChangeRequest { change: Some(change), validate_only: false };
    let network = NetworkSpec { annotations: annotations("front"), ..NetworkSpec::default() };
    let network = CreateNetworkRequest { spec: Some(network) };
    let mut web = spec("web");
    let target = "front".to_owned();
    web.task.as_mut().unwrap().networks =
        vec![NetworkAttachmentConfig { target, ..Default::default() }];
    let web = CreateServiceRequest { spec: Some(web), ..Default::default() };
    let mut changes =
        vec![wrapped(Change::CreateNetwork(network)), wrapped(Change::CreateService(web))];
    let answer = ask(&context, Change::All(SimulatedChanges { changes: changes.clone() })).await;
    assert_eq!(places(&answer), [("web.1", "", "n1-host")]);
    let mut job = spec("job");
    job.mode = Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default()));
    job.schedule = Some(Schedule { cron: "61 * * * *".into(), ..Schedule::default() });
    let job = CreateServiceRequest { spec: Some(job), ..Default::default() };
    changes.push(wrapped(Change::CreateService(job)));
    let change = Some(Change::All(SimulatedChanges { changes }));
    let request = SimulateChangeRequest { change, validate_only: true };
    let refused = dry_run::simulate(&context, request).await.unwrap_err().to_string();
    assert!(refused.starts_with("service job: invalid schedule \"61 * * * *\""), "{refused}");
    assert!(context.store.view().by_name::<Network>("front").is_none());
}

#[tokio::test]
async fn without_a_majority_of_managers_the_tasks_of_a_lost_node_start_nowhere_else() {
    use simulate_change_request::Change;
    for (managers, moves) in [(1, false), (2, false), (3, true)] {
        let context = with_nodes(&[("n1", 0), ("n2", 0), ("n3", 0)]).await;
        for id in ["n1", "n2", "n3"].iter().take(managers) {
            let promote = |tx: &mut Transaction| {
                let mut node = tx.view().get::<Node>(id).cloned().unwrap();
                node.set_role(NodeRole::Manager);
                Ok(tx.update(node)?)
            };
            context.write(promote).await.unwrap();
        }
        make(&context, reserving("web", 3, 0)).await.unwrap();
        live(&context).await;
        let answer = ask(&context, Change::NodeDown("n1-host".into())).await;
        assert_eq!(answer.slots.len(), 1, "{answer:?}");
        assert_eq!(!answer.slots[0].node_after.is_empty(), moves, "{managers}: {answer:?}");
        assert_eq!(answer.slots[0].reason.starts_with("too few managers"), !moves);
    }
}

#[tokio::test]
async fn the_first_choice_of_a_task_that_writes_to_a_volume_is_where_it_is() {
    let context = with_nodes(&[("n1", 0), ("n2", 0)]).await;
    let mut wanted = spec("db");
    let mount = Mount { source: "data".into(), target: "/data".into(), ..Mount::default() };
    wanted.task.as_mut().unwrap().container.as_mut().unwrap().mounts.push(mount);
    make(&context, wanted).await.unwrap();
    live(&context).await;
    make(&context, reserving("web", 5, 0)).await.unwrap();
    live(&context).await;
    let request = ExplainPlacementRequest { reference: "db.1".into() };
    let answer = dry_run::explain(&context, request).await.unwrap();
    let verdicts: Vec<_> = answer
        .nodes
        .iter()
        .map(|n| (n.node_id == answer.tasks[0].node_id, n.home, n.choice))
        .collect();
    assert_eq!(verdicts, [(true, true, 1), (false, false, 2)]);
}

#[tokio::test]
async fn a_service_without_tasks_says_why() {
    let context = with_nodes(&[("n1", 0)]).await;
    let mode = |mode| ServiceSpec { mode: Some(mode), ..spec("web") };
    let job = service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default());
    let schedule = Some(Schedule { cron: "30 2 * * *".into(), ..Schedule::default() });
    let mut picky = mode(service_spec::Mode::Global(GlobalMode {}));
    let placement = picky.task.as_mut().unwrap().placement.get_or_insert_default();
    placement.constraints = vec!["node.labels.disk==ssd".into()];
    for (wanted, why) in [
        (ServiceSpec { schedule, ..mode(job) }, "it runs next at 1970-01-13 02:30 UTC"),
        (picky, "no node that takes tasks satisfies its constraints"),
        (reserving("web", 0, 0), "it is to have 0 replicas"),
    ] {
        let request = CreateServiceRequest { spec: Some(wanted.clone()), ..Default::default() };
        let change = simulate_change_request::Change::CreateService(request);
        assert_eq!(ask(&context, change).await.slots[0].reason, why);
        let made = make(&context, wanted).await.unwrap();
        let request = ExplainPlacementRequest { reference: "web".into() };
        assert_eq!(dry_run::explain(&context, request).await.unwrap().idle, why);
        service::remove(&context, RemoveServiceRequest { service: made.id }).await.unwrap();
    }
}

#[tokio::test]
async fn a_task_that_waits_for_its_restart_says_why_the_one_before_it_failed() {
    let context = with_nodes(&[("n1", 0)]).await;
    make(&context, reserving("web", 1, 0)).await.unwrap();
    live(&context).await;
    let first = context.store.view().all::<Task>().next().unwrap().clone();
    let status = |state: TaskState, err: &str| {
        Some(TaskStatus { state: state.into(), err: err.into(), ..TaskStatus::default() })
    };
    let waiting = status(TaskState::Ready, "");
    let next = Task { id: "next".into(), status: waiting, crashes: 1, ..first.clone() };
    let failed = Task { status: status(TaskState::Failed, "unhealthy container"), ..first };
    context.write(|tx| Ok(tx.update(failed.clone())?)).await.unwrap();
    context.write(|tx| Ok(tx.create(next.clone())?)).await.unwrap();
    let request = ExplainPlacementRequest { reference: "web".into() };
    let answer = dry_run::explain(&context, request).await.unwrap();
    assert_eq!(answer.last_failure, "unhealthy container");
}

#[tokio::test]
async fn a_task_is_explained_by_its_name_and_as_if_it_were_not_placed_yet() {
    let context = with_nodes(&[("n1", 100 << 20), ("n2", 10 << 20)]).await;
    make(&context, reserving("web", 1, 60 << 20)).await.unwrap();
    live(&context).await;
    let ask = async |reference: &str| {
        let request = ExplainPlacementRequest { reference: reference.into() };
        dry_run::explain(&context, request).await
    };
    let answer = ask("web.1").await.unwrap();
    assert_eq!(answer.tasks[0].node_id, "n1");
    let verdicts: Vec<_> = answer.nodes.iter().map(|n| (n.hostname.as_str(), n.choice)).collect();
    assert_eq!(verdicts, [("n1-host", 1), ("n2-host", 0)]);
    assert_eq!(answer.nodes[1].obstacles, ["60MiB memory wanted, 10MiB of 10MiB free"]);
    assert!(answer.nodes.iter().all(|node| !node.home));
    // One more of it would fit nowhere.
    let answer = ask("web").await.unwrap();
    assert!(answer.nodes.iter().all(|node| node.choice == 0));
    for nobody in ["web.2", "other", "other.1"] {
        let refused = ask(nobody).await.unwrap_err().to_string();
        assert_eq!(refused, format!("no such task or service: {nobody}"));
    }
}

#[tokio::test]
async fn a_global_service_is_to_have_a_task_on_every_node_whatever_became_of_the_last() {
    let context = with_nodes(&[("n1", 1 << 30), ("n2", 1 << 30)]).await;
    let mut wanted = spec("agent");
    wanted.mode = Some(service_spec::Mode::Global(GlobalMode {}));
    let service = make(&context, wanted).await.unwrap();
    let counts = || async {
        let request = GetServiceRequest { service: service.id.clone() };
        let counts = service::get(&context, request).await.unwrap().counts.unwrap();
        (counts.running, counts.desired)
    };
    assert_eq!(counts().await, (0, 2), "before there are any");
    live(&context).await;
    assert_eq!(counts().await, (2, 2));
    let tasks: Vec<Task> = context.store.view().tasks_of_service(&service.id).cloned().collect();
    for mut task in tasks {
        task.status.get_or_insert_default().set_state(TaskState::Rejected);
        context.write(|tx| Ok(tx.update(task.clone())?)).await.unwrap();
    }
    assert_eq!(counts().await, (0, 2), "while the next ones are still to come");
}

#[tokio::test]
async fn what_no_node_has_is_told_and_not_refused() {
    let context = with_nodes(&[("n1", 1 << 30)]).await;
    let placed = |constraints: &[&str], spread: &str| {
        let mut wanted = spec("web");
        let preference = PlacementPreference { spread: spread.into() };
        wanted.task.as_mut().unwrap().placement = Some(Placement {
            constraints: constraints.iter().map(|c| (*c).to_owned()).collect(),
            preferences: if spread.is_empty() { vec![] } else { vec![preference] },
            ..Placement::default()
        });
        wanted
    };
    for (constraints, spread, told) in [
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
        let made = service::create(&context, request).await.unwrap();
        match told {
            Some(text) => assert!(made.warnings[0].contains(text), "{:?}", made.warnings),
            None => assert!(made.warnings.is_empty(), "{:?}", made.warnings),
        }
        let service = made.service.unwrap().id;
        service::remove(&context, RemoveServiceRequest { service }).await.unwrap();
    }
}
