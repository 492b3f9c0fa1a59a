//! Confirmed changes of the trust level.

use swarm_controller::Controller;
use swarm_orchestrator::testing::World;
use swarm_problem::Check;

use super::*;
use crate::policy::transitions::{PendingPolicies, PolicyTransitions};
use crate::tests::placement::context_with_nodes;

/// Runs each job of the controller once.
async fn run_controller(root: &ControlContext) {
    let controller = PolicyTransitions { context: root.clone() };
    for (key, input) in controller.inputs(&root.store.view()).into_inputs() {
        controller.run(&key, input).await.unwrap();
    }
}

fn policy_of(root: &ControlContext, stack: &str) -> Option<StackPolicy> {
    policy::stored(&root.store.view(), stack).cloned()
}

fn stored_service(root: &ControlContext, name: &str) -> Service {
    root.store.view().resolve::<Service>(name).unwrap().clone()
}

fn pending_causes(root: &ControlContext) -> Vec<String> {
    let problems = PendingPolicies.problems(&root.store.view(), root.clock.now());
    problems.into_iter().map(|problem| problem.cause).collect()
}

/// Returns a cluster in which the operator of `shop` has done everything to keep its tasks running.
/// Nodes report only if the test lets them.
async fn with_stubborn_tasks() -> (ControlContext, World) {
    let root = context_with_nodes(&[("n1", 0)]).await;
    let ci = add_operator(&root, &["shop"]).await;
    let mut world = World::new(&[]);
    world.store = root.store.clone();
    world.now = root.clock.now();

    let day = Some(prost_types::Duration { seconds: 86_400, nanos: 0 });
    let mut web = ServiceSpec { mode: replicas(3), ..stack_service("shop_web", "shop") };
    web.update = Some(UpdateConfig { parallelism: 1, delay: day, ..Default::default() });
    container_mut(&mut web).stop_grace_period = day;
    let restart = web.task.as_mut().unwrap().restart.get_or_insert_default();
    restart.set_condition(RestartCondition::None);

    let job = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
    let mode = Some(service_spec::Mode::ReplicatedJob(job));
    let job = ServiceSpec { mode, ..stack_service("shop_job", "shop") };
    for spec in [web, job, stack_service("shop_removed", "shop")] {
        create_service(&ci, spec).await.unwrap();
    }
    world.converge();

    remove_service(&ci, "shop_removed").await.unwrap();
    world.run_passes();
    (root, world)
}

#[tokio::test]
async fn host_access_takes_effect_only_after_the_tasks_of_operators_have_stopped() {
    let (root, mut world) = with_stubborn_tasks().await;
    let stale_operator = current_operator(&root);
    let old_ids: Vec<String> = root.store.view().all::<Task>().map(|t| t.id.clone()).collect();
    assert_eq!(old_ids.len(), 5);

    allow(&root, "shop", "host-access").await;
    world.run_passes();
    run_controller(&root).await;
    for id in &old_ids {
        let task = root.store.view().resolve::<Task>(id).unwrap().clone();
        assert!(task.force_stop && !task.should_run(), "{}", task.slot_name());
    }

    // The node has not reported yet. Nobody has the old rights or the new ones.
    assert!(!current_operator(&root).client.unwrap().may_change("shop"));
    assert!(create_service(&stale_operator, stack_service("shop_new", "shop")).await.is_err());
    assert!(create_service(&root, host_service("shop_agent", "shop")).await.is_err());
    let mut outside = host_service("infra_agent", "infra");
    container_mut(&mut outside).mounts.push(parse_mount("source=shop_data,target=/d"));
    assert_denied(create_service(&root, outside.clone()).await, "operators of stack shop");
    assert!(!stored_service(&root, "shop_web").may_reach_node_network());
    assert!(pending_causes(&root)[0].contains("on node n1"), "{:?}", pending_causes(&root));

    world.converge();
    run_controller(&root).await;
    assert!(pending_causes(&root).is_empty());
    assert_eq!(world.running_count(&stored_service(&root, "shop_web").id), 3);
    create_service(&root, host_service("shop_agent", "shop")).await.unwrap();
    create_service(&root, outside).await.unwrap();
}

#[tokio::test]
async fn confirmed_change_can_be_canceled_and_removal_waits_too() {
    let (root, mut world) = with_stubborn_tasks().await;
    allow(&root, "shop", "host-access").await;
    let revoke = vec!["host-access".to_owned()];
    update_policy(&root, UpdateStackPolicyRequest { revoke, ..allow_request("shop", "") })
        .await
        .unwrap();
    assert!(current_operator(&root).client.unwrap().may_change("shop"));

    // The operator was admitted again, so the earlier confirmation no longer counts.
    assert_denied(update_policy(&root, allow_request("shop", "host-access")).await, "--confirm");

    api_client::remove(&root, RemoveApiClientRequest { client: "ci".into() }).await.unwrap();
    let request = RemoveStackPolicyRequest { stack: "shop".into(), confirm: true };
    policy::handlers::remove(&root, request).await.unwrap();
    run_controller(&root).await;
    assert!(create_service(&root, host_service("shop_agent", "shop")).await.is_err());

    world.converge();
    run_controller(&root).await;
    assert_eq!(policy_of(&root, "shop"), None);
}
