//! Stack quotas.

use swarm_api::quota::{Resource, UNLIMITED};
use swarm_api::service_spec::Mode;

use super::*;

async fn set(root: &ControlContext, stack: &str, resource: Resource, limit: u64) {
    let quota = Some(StackQuota::from_fn(|other| (other == resource).then_some(limit)));
    stack_quota::set(root, SetStackQuotaRequest { stack: stack.into(), quota }).await.unwrap();
}

fn scaled(name: &str, stack: &str, count: u64) -> ServiceSpec {
    ServiceSpec { mode: replicas(count), ..service_of(name, stack) }
}

fn assert_exceeds<T: std::fmt::Debug>(result: Result<T, String>, resource: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(&format!("would be exceeded: {resource}")), "{error}");
}

#[tokio::test]
async fn the_default_quota_limits_operators_but_not_admins() {
    let (root, ci) = contexts(&["shop"]).await;
    assert_exceeds(make(&ci, scaled("shop_web", "shop", 1_000_000)).await, "replicas");
    make(&root, scaled("shop_web", "shop", 2000)).await.unwrap();
    // Reducing usage is allowed even while the stack stays above its quota.
    edit(&ci, "shop_web", |spec| spec.mode = replicas(1500)).await.unwrap();
    assert_exceeds(roll_back(&ci, "shop_web").await, "replicas");
    set(&root, "shop", Resource::Replicas, UNLIMITED).await;
    roll_back(&ci, "shop_web").await.unwrap();
    stack_quota::remove(&root, RemoveStackQuotaRequest { stack: "shop".into() }).await.unwrap();
    let listed = stack_quota::list(&ci, ListStackQuotasRequest {}).await.unwrap().quotas;
    let shop = listed.iter().find(|quota| quota.stack == "shop").unwrap();
    assert_eq!((shop.usage(Resource::Replicas), shop.limit(Resource::Replicas)), (2000, 500));
}

#[tokio::test]
async fn every_mode_counts_its_largest_number_of_tasks() {
    let (root, ci) = contexts(&["shop"]).await;
    set(&root, "shop", Resource::Replicas, 3).await;
    for id in ["n1", "n2", "n3"] {
        root.write(|tx| Ok(tx.create(Node { id: id.into(), ..Node::default() })?)).await.unwrap();
    }
    make(&ci, scaled("shop_web", "shop", 1)).await.unwrap();
    let base = || service_of("shop_more", "shop");
    let job = ReplicatedJobMode { max_concurrent: 1, total_completions: 3 };
    let autoscale = Some(Autoscale { min: 1, max: 3, cpu_percent: 50, cooldown: None });
    for spec in [
        ServiceSpec { mode: replicas(3), ..base() },
        ServiceSpec { autoscale, ..base() },
        ServiceSpec { mode: Some(Mode::Global(GlobalMode {})), ..base() },
        ServiceSpec { mode: Some(Mode::GlobalJob(GlobalJobMode {})), ..base() },
        ServiceSpec { mode: Some(Mode::ReplicatedJob(job)), ..base() },
    ] {
        assert_exceeds(make(&ci, spec).await, "replicas 4, limit 3");
    }
}

#[tokio::test]
async fn a_pending_automatic_rollback_keeps_its_share() {
    let (root, ci) = contexts(&["shop"]).await;
    set(&root, "shop", Resource::Replicas, 3).await;
    make(&ci, scaled("shop_web", "shop", 3)).await.unwrap();
    let failing = |spec: &mut ServiceSpec| {
        spec.mode = replicas(1);
        spec.update.as_mut().unwrap().set_failure_action(FailureAction::FailureRollback);
        container(spec).args = vec!["false".into()];
    };
    edit(&ci, "shop_web", failing).await.unwrap();
    assert_exceeds(make(&ci, scaled("shop_api", "shop", 2)).await, "replicas");
}

#[tokio::test]
async fn a_cpu_or_memory_quota_requires_limits_and_sums_them() {
    let (root, ci) = contexts(&["shop"]).await;
    set(&root, "", Resource::Memory, 1 << 30).await;
    set(&root, "shop", Resource::Cpu, 2_000_000_000).await;
    let limited = |nano_cpus, memory_bytes| {
        let mut spec = scaled("shop_web", "shop", 2);
        let limits = Some(Resources { nano_cpus, memory_bytes, ..Resources::default() });
        spec.task.as_mut().unwrap().resources.get_or_insert_default().limits = limits;
        spec
    };
    let error = make(&ci, limited(1_000_000_000, 0)).await.unwrap_err();
    assert!(error.ends_with("set a limit for memory on each service"), "{error}");
    assert_exceeds(make(&ci, limited(1_500_000_000, 1 << 29)).await, "cpus 3, limit 2");
    assert_exceeds(make(&ci, limited(1_000_000_000, i64::MAX)).await, "memory");
    make(&ci, limited(1_000_000_000, 1 << 29)).await.unwrap();
}

#[tokio::test]
async fn objects_and_their_copies_in_tasks_are_limited() {
    let (root, ci) = contexts(&["shop"]).await;
    let mut large = scaled("shop_web", "shop", 400);
    labels(&mut large).insert("large".into(), "x".repeat(500 << 10));
    assert_exceeds(make(&ci, large).await, "size");
    set(&root, "shop", Resource::Objects, 1).await;
    secret_of(&ci, "shop_one", "shop").await.unwrap();
    assert_exceeds(secret_of(&ci, "shop_two", "shop").await, "objects 2, limit 1");
}

#[tokio::test]
async fn invented_stacks_share_one_quota() {
    let (root, ci) = contexts(&[]).await;
    set(&root, "", Resource::Replicas, 3).await;
    make(&ci, scaled("one_web", "one", 2)).await.unwrap();
    assert_exceeds(make(&ci, scaled("two_web", "two", 2)).await, "replicas");
    assert_exceeds(make(&ci, scaled("web", "", 2)).await, "replicas");
    set(&root, "two", Resource::Objects, 10).await;
    make(&ci, scaled("two_web", "two", 2)).await.unwrap();
}
