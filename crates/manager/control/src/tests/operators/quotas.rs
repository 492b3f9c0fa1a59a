//! Stack quotas.

use swarm_api::id::Id;
use swarm_api::service_spec::Mode;
use swarm_api::stack::quota::{Resource, UNLIMITED};
use swarm_spec::mount;

use super::*;

async fn set_quota(root: &ControlContext, stack: &str, resource: Resource, limit: u64) {
    let quota = Some(StackQuota::from_fn(|other| (other == resource).then_some(limit)));
    let request = UpdateStackPolicyRequest { quota, ..allow_request(stack, "") };
    update_policy(root, request).await.unwrap();
}

fn spec_with_replicas(name: &str, stack: &str, count: u64) -> ServiceSpec {
    ServiceSpec { mode: replicas(count), ..stack_service(name, stack) }
}

fn assert_exceeds<T: std::fmt::Debug>(result: Result<T, String>, resource: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(&format!("would be exceeded: {resource}")), "{error}");
}

#[tokio::test]
async fn default_quota_limits_operators_but_not_admins() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    assert_exceeds(
        create_service(&ci, spec_with_replicas("shop_web", "shop", 1_000_000)).await,
        "replicas",
    );
    create_service(&root, spec_with_replicas("shop_web", "shop", 2000)).await.unwrap();
    // Reducing usage is allowed even if the stack remains above its quota.
    edit_service(&ci, "shop_web", |spec| spec.mode = replicas(1500)).await.unwrap();
    assert_exceeds(roll_back(&ci, "shop_web").await, "replicas");
    set_quota(&root, "shop", Resource::Replicas, UNLIMITED).await;
    roll_back(&ci, "shop_web").await.unwrap();

    let listed = policy::handlers::list(&ci, ListStackPoliciesRequest {}).await.unwrap().policies;
    let shop = listed[0].quota.as_ref().unwrap();
    assert_eq!((shop.usage(Resource::Replicas), shop.limit(Resource::Objects)), (2000, 2000));
}

#[tokio::test]
async fn every_mode_counts_its_largest_number_of_tasks() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    set_quota(&root, "shop", Resource::Replicas, 3).await;
    for id in ["n1", "n2", "n3"] {
        root.write(|tx| Ok(tx.create(Node { id: id.into(), ..Node::default() })?)).await.unwrap();
    }
    create_service(&ci, spec_with_replicas("shop_web", "shop", 1)).await.unwrap();
    let base = || stack_service("shop_more", "shop");
    let job = ReplicatedJobMode { max_concurrent: 1, total_completions: 3 };
    let autoscale = Some(Autoscale { min: 1, max: 3, cpu_percent: 50, ..Autoscale::default() });
    for spec in [
        ServiceSpec { mode: replicas(3), ..base() },
        ServiceSpec { autoscale, ..base() },
        ServiceSpec { mode: Some(Mode::Global(GlobalMode {})), ..base() },
        ServiceSpec { mode: Some(Mode::GlobalJob(GlobalJobMode {})), ..base() },
        ServiceSpec { mode: Some(Mode::ReplicatedJob(job)), ..base() },
    ] {
        assert_exceeds(create_service(&ci, spec).await, "replicas 4, limit 3");
    }
}

#[tokio::test]
async fn pending_automatic_rollback_counts_toward_quota() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    set_quota(&root, "shop", Resource::Replicas, 3).await;
    create_service(&ci, spec_with_replicas("shop_web", "shop", 3)).await.unwrap();
    let failing = |spec: &mut ServiceSpec| {
        spec.mode = replicas(1);
        spec.update.as_mut().unwrap().set_failure_action(FailureAction::FailureRollback);
        container_mut(spec).args = vec!["false".into()];
    };
    edit_service(&ci, "shop_web", failing).await.unwrap();
    assert_exceeds(
        create_service(&ci, spec_with_replicas("shop_api", "shop", 2)).await,
        "replicas",
    );
}

#[tokio::test]
async fn resource_quota_requires_and_sums_limits() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    set_quota(&root, "shop", Resource::Memory, 1 << 30).await;
    set_quota(&root, "shop", Resource::Cpu, 2_000_000_000).await;
    let limited = |nano_cpus, memory_bytes| {
        let mut spec = spec_with_replicas("shop_web", "shop", 2);
        let limits = Some(Resources { nano_cpus, memory_bytes, ..Resources::default() });
        spec.task.as_mut().unwrap().resources.get_or_insert_default().limits = limits;
        spec
    };
    let error = create_service(&ci, limited(1_000_000_000, 0)).await.unwrap_err();
    assert!(error.ends_with("set a limit for memory on each service"), "{error}");
    assert_exceeds(create_service(&ci, limited(1_500_000_000, 1 << 29)).await, "cpus 3, limit 2");
    assert_exceeds(create_service(&ci, limited(1_000_000_000, i64::MAX)).await, "memory");
    create_service(&ci, limited(1_000_000_000, 1 << 29)).await.unwrap();
}

#[tokio::test]
async fn tmpfs_volumes_count_as_memory() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    set_quota(&root, "shop", Resource::Memory, 64 << 20).await;
    let with_volume = |options: &str| {
        let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", options)];
        let mut volume = mount::parse_csv("source=shop_scratch,target=/scratch").unwrap();
        volume.volume_driver_opts = options.map(|(key, value)| (key.into(), value.into())).into();

        let mut spec = spec_with_replicas("shop_web", "shop", 2);
        limit_memory(&mut spec, 16);
        container_mut(&mut spec).mounts.push(volume);
        spec
    };

    for options in ["", "size=1m", "size=1%,nr_inodes=1k"] {
        let error = create_service(&ci, with_volume(options)).await.unwrap_err();
        assert!(error.contains("size and nr_inodes"), "{options}: {error}");
    }
    assert_exceeds(create_service(&ci, with_volume("size=16m,nr_inodes=1k")).await, "memory");
    create_service(&ci, with_volume("size=15m,nr_inodes=1k")).await.unwrap();
}

#[tokio::test]
async fn objects_and_their_copies_in_tasks_are_limited() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    let mut large = spec_with_replicas("shop_web", "shop", 400);
    labels_mut(&mut large).insert("large".into(), "x".repeat(500 << 10));
    assert_exceeds(create_service(&ci, large).await, "size");
    set_quota(&root, "shop", Resource::Objects, 1).await;
    create_stack_secret(&ci, "shop_one", "shop").await.unwrap();
    assert_exceeds(create_stack_secret(&ci, "shop_two", "shop").await, "objects 2, limit 1");
}

/// Creates a running task of `service` on the node `n1`.
async fn create_running_task(
    root: &ControlContext,
    service: &Service,
    id: &str,
    desired: TaskState,
) {
    let task = Task {
        id: id.into(),
        service_id: service.id.clone(),
        node_id: "n1".into(),
        spec: service.task_spec().cloned().map(Into::into),
        spec_version: service.spec_version,
        service_annotations: service.spec.as_ref().and_then(|spec| spec.annotations.clone()),
        desired_state: desired.into(),
        status: Some(TaskStatus { state: TaskState::Running.into(), ..TaskStatus::default() }),
        ..Task::default()
    };
    root.write(|tx| Ok(tx.create(task.clone())?)).await.unwrap();
}

fn limit_memory(spec: &mut ServiceSpec, mebibytes: i64) {
    let limits = Some(Resources { memory_bytes: mebibytes << 20, ..Resources::default() });
    spec.task.as_mut().unwrap().resources.get_or_insert_default().limits = limits;
}

#[tokio::test]
async fn outdated_tasks_count_toward_quota() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    set_quota(&root, "shop", Resource::Memory, 100 << 20).await;
    let (mut web, mut api) =
        (spec_with_replicas("shop_web", "shop", 1), spec_with_replicas("shop_api", "shop", 1));
    limit_memory(&mut web, 90);
    limit_memory(&mut api, 90);
    let web = create_service(&ci, web).await.unwrap();
    create_running_task(&root, &web, "t1", TaskState::Running).await;
    edit_service(&ci, "shop_web", |spec| limit_memory(spec, 5)).await.unwrap();
    assert_exceeds(create_service(&ci, api.clone()).await, "memory");
    root.write(|tx| Ok(tx.remove::<Task>(Id::new("t1"))?)).await.unwrap();
    create_service(&ci, api).await.unwrap();
}

#[tokio::test]
async fn long_grace_period_tasks_count_until_exit() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    set_quota(&root, "shop", Resource::Replicas, 1).await;
    root.write(|tx| Ok(tx.create(Node { id: "n1".into(), ..Node::default() })?)).await.unwrap();
    let mut web = spec_with_replicas("shop_web", "shop", 1);
    container_mut(&mut web).stop_grace_period = Some(time::to_proto(Duration::from_secs(86_400)));
    let web = create_service(&ci, web).await.unwrap();
    create_running_task(&root, &web, "t1", TaskState::Shutdown).await;
    let restart = |spec: &mut ServiceSpec| spec.task.as_mut().unwrap().force_update += 1;
    assert_exceeds(edit_service(&ci, "shop_web", restart).await, "replicas");
    edit_service(&ci, "shop_web", |spec| spec.mode = replicas(0)).await.unwrap();
    assert_exceeds(
        create_service(&ci, spec_with_replicas("shop_api", "shop", 1)).await,
        "replicas",
    );
    root.write(|tx| Ok(tx.remove::<Task>(Id::new("t1"))?)).await.unwrap();
    create_service(&ci, spec_with_replicas("shop_api", "shop", 1)).await.unwrap();
}

/// Also checks performance: comparing volumes pairwise would take minutes.
#[tokio::test]
async fn bounds_work_per_transaction() {
    let (_, ci) = root_and_operator(&["shop"]).await;
    let with_volumes = |number: usize| {
        let mut spec = spec_with_replicas(&format!("shop_{number}"), "shop", 0);
        let volume = |index: usize| {
            mount::parse_csv(&format!("source=shop_{number}x{index},target=/{index}")).unwrap()
        };
        container_mut(&mut spec).mounts = (0..1000).map(volume).collect();
        CreateServiceRequest { spec: Some(spec), registry_auth: None, ..Default::default() }
    };
    let change = async |creations, updates| {
        let request = BatchUpdateServicesRequest { creations, updates, removals: Vec::new() };
        service::batch_update(&ci, request).await.map(drop).map_err(|error| error.to_string())
    };
    let error = change((0..21).map(with_volumes).collect(), Vec::new()).await.unwrap_err();
    assert!(error.contains("deploy fewer services per request"), "{error}");
    change((0..19).map(with_volumes).collect(), Vec::new()).await.unwrap();
    let spec = with_volumes(0).spec;
    let update = UpdateServiceRequest { service_id: "shop_0".into(), spec, ..Default::default() };
    let error = change(Vec::new(), vec![update; 2]).await.unwrap_err();
    assert!(error.contains("changes service shop_0 twice"), "{error}");
    let error = change(Vec::new(), vec![UpdateServiceRequest::default(); 2001]).await.unwrap_err();
    assert!(error.contains("at most 2000"), "{error}");
}

#[tokio::test]
async fn explicit_subnets_cannot_exhaust_address_pool() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    let request = |name: &str, numbers: std::ops::Range<u8>| {
        let config =
            |number| IpamConfig { subnet: format!("10.{number}.0.0/16"), ..Default::default() };
        let (annotations, ipam) = (stack_annotations(name, "shop"), numbers.map(config).collect());
        CreateNetworkRequest { spec: Some(NetworkSpec { annotations, ipam, ..Default::default() }) }
    };
    network::create(&ci, request("shop_a", 1..9)).await.unwrap();
    let denied = network::create(&ci, request("shop_b", 9..10)).await;
    assert_exceeds(denied.map_err(|error| error.to_string()), "subnets");
    network::create(&root, request("shop_b", 9..10)).await.unwrap();
}
