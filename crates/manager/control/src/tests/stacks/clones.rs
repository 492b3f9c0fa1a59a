//! Clones and rehearsals of the stack `shop`. The tests play the part of the orchestrator.

use swarm_api::stack::stack_clone::Scrub;
use swarm_api::time::UnixTime;
use swarm_controller::Controller;
use swarm_controller::clock::Clock;

use super::*;
use crate::stack::clone::expiry::CloneExpiry;
use crate::testing::volumes::{add_nodes, add_volume, edit};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns `shop` with the volume `shop_data`, a route, a published port and a scheduled job.
fn production(image: &str) -> StackSpec {
    let mount = "src=shop_data,target=/data,volume-label=com.docker.stack.namespace=shop";
    shop_with(|stack| {
        container(web(stack)).image = image.into();
        container(web(stack)).mounts.push(swarm_spec::mount::parse_csv(mount).unwrap());
        web(stack).routes.push(swarm_spec::route::parse("shop.test").unwrap());
        web(stack).endpoint = spec_with_port("", 8080, PublishMode::Ingress).endpoint;

        let once = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
        stack.services.push(declare(ServiceSpec {
            mode: Some(service_spec::Mode::ReplicatedJob(once)),
            schedule: Some(Schedule { cron: "0 3 * * *".into(), ..Schedule::default() }),
            ..spec("shop_invoices")
        }));
    })
}

async fn shop_with_data() -> ControlContext {
    let context = test_context().await;
    add_nodes(&context).await;
    deploy(&context, production("app:1")).await.unwrap();
    add_volume(&context, "shop_data").await;
    let label = |volume: &mut Volume| volume.annotations = labeled("shop_data", "shop");
    edit(&context, "id-shop_data", label).await;
    context
}

fn clone_of_shop(name: &str, change: impl FnOnce(&mut CloneSpec)) -> ApplyStackRequest {
    let mut spec = CloneSpec { source: "shop".into(), ..CloneSpec::default() };
    change(&mut spec);
    let clone_request = Some(CloneRequest { name: name.into(), spec: Some(spec) });
    ApplyStackRequest { clone_request, ..Default::default() }
}

fn host(name: &str) -> Vec<CloneHost> {
    vec![CloneHost { host: name.into(), ..CloneHost::default() }]
}

/// Ends the snapshot of `shop_data` with `phase` once it has begun.
async fn end_snapshot(context: &ControlContext, phase: VolumePhase) {
    while stored::<Volume>(context, "shop_data").operation.is_none() {
        tokio::task::yield_now().await;
    }

    let now = context.clock.now();
    let end = |volume: &mut Volume| {
        let state = volume.operation.clone().unwrap();
        let snapshot = state.snapshot.map(|s| SnapshotRef { captured_at: Some(now.into()), ..s });
        if phase == VolumePhase::Succeeded {
            let copy = RetainedCopy::new(state.node_id, state.generation, now);
            volume.retained.push(RetainedCopy { snapshot, ..copy });
        }
        volume.end_operation(phase, "disk full", now);
    };
    edit(context, "id-shop_data", end).await;
}

/// Sends `request`, and ends the snapshot that it may take with `phase`.
async fn apply_with(
    context: &ControlContext,
    request: ApplyStackRequest,
    phase: VolumePhase,
) -> Result<StackResult, String> {
    let node = async {
        end_snapshot(context, phase).await;
        std::future::pending().await
    };
    let applied = tokio::time::timeout(Duration::from_secs(60), handlers::apply(context, request));
    let result = tokio::select! {
        result = Box::pin(applied) => result.expect("the request did not end"),
        never = node => never,
    };
    result.map(|response| response.result.unwrap()).map_err(|error| error.to_string())
}

async fn apply(
    context: &ControlContext,
    request: ApplyStackRequest,
) -> Result<StackResult, String> {
    apply_with(context, request, VolumePhase::Succeeded).await
}

/// Runs the jobs of the expiry controller once, `delay` from now.
async fn expire_after(context: &ControlContext, delay: Duration) {
    let time = context.clock.system_time() + delay;
    let mut context = context.clone();
    context.clock = Clock::new(move || time);

    let view = context.store.view();
    let controller = CloneExpiry { context };
    for (key, input) in controller.inputs(&view).into_inputs() {
        assert!(controller.run(&key, input).await.is_ok(), "{key}");
    }
}

fn state_of(context: &ControlContext, name: &str) -> StackClone {
    stored::<Stack>(context, name).clone_state.unwrap()
}

fn hosts_of(context: &ControlContext, service: &str) -> Vec<String> {
    let routes = stored::<Service>(context, service).spec.unwrap().routes;
    routes.into_iter().map(|route| route.host).collect()
}

#[tokio::test]
async fn clone_gets_the_snapshot_and_the_secrets_and_leaves_its_source_unchanged() {
    let context = shop_with_data().await;
    let source = stored::<Service>(&context, "shop_web");

    let request =
        clone_of_shop("copy", |spec| (spec.hosts, spec.sign_in) = (host("copy.test"), true));
    let warnings = apply(&context, request).await.unwrap().warnings.join("\n");

    assert!(warnings.contains("scheduled jobs (needs --allow schedules)"), "{warnings}");
    assert_eq!(names::<Service>(&context), ["copy_web", "shop_invoices", "shop_web"]);
    assert_eq!(stored::<Service>(&context, "shop_web"), source);
    assert_eq!(stored::<Secret>(&context, "copy_key").spec.unwrap().data, b"secret");

    let web = stored::<Service>(&context, "copy_web").spec.unwrap();
    assert_eq!(web.container().unwrap().mounts[0].source, "copy_data");
    assert!(web.ports().is_empty() && web.routes[0].sign_in().is_some());
    assert_eq!(hosts_of(&context, "copy_web"), ["copy.test"]);

    let origin = stored::<Volume>(&context, "copy_data").promoted_from.unwrap();
    assert_eq!((origin.volume_id.as_str(), origin.generation), ("id-shop_data", 2));
    let original = stored::<Volume>(&context, "shop_data");
    assert_eq!((original.generation, original.snapshots().count()), (1, 0));
}

#[tokio::test]
async fn later_writes_stay_within_the_isolation() {
    let context = shop_with_data().await;
    apply(&context, clone_of_shop("copy", |_| {})).await.unwrap();

    type Edit = fn(&mut ServiceSpec);
    let changes: [(&str, Edit); 4] = [
        ("outbound connections", |spec| spec.network_policy = None),
        ("routes for a.test", |spec| spec.routes.push(swarm_spec::route::parse("a.test").unwrap())),
        ("volume shop_data", |spec| container(spec).mounts[0].source = "shop_data".into()),
        ("leave a clone", |spec| spec.annotations = labeled("copy_web", "other")),
    ];
    for (expected, change) in changes {
        let service = stored::<Service>(&context, "copy_web");
        let mut spec = service.spec.clone().unwrap();
        change(&mut spec);
        let error = service::update(&context, update_request(&service, spec)).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }

    // An ordinary deployment is isolated too, even if its file has the names of the source.
    deploy(&context, StackSpec { name: "copy".into(), ..production("app:2") }).await.unwrap();
    let web = stored::<Service>(&context, "copy_web").spec.unwrap();
    assert_eq!(web.container().unwrap().image, "app:2");
    assert_eq!(web.container().unwrap().mounts[0].source, "copy_data");
    assert_eq!(web.egress_rules().unwrap(), ["stack=copy"]);
    assert!(web.ports().is_empty() && web.routes.is_empty());
}

#[tokio::test]
async fn rejected_clone_takes_no_snapshot_and_a_failed_snapshot_leaves_nothing() {
    let context = shop_with_data().await;
    for (name, hostname, expected) in
        [("copy", "shop.test", "shop.test"), ("shop", "copy.test", "is no clone")]
    {
        let request = clone_of_shop(name, |spec| spec.hosts = host(hostname));
        let error = apply(&context, request).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(stored::<Volume>(&context, "shop_data").history.is_empty());

    let request = clone_of_shop("copy", |_| {});
    let error = apply_with(&context, request, VolumePhase::Failed).await.unwrap_err();
    assert!(error.contains("disk full"), "{error}");
    assert_eq!(names::<Stack>(&context), ["shop"]);
    assert_eq!(names::<Volume>(&context), ["shop_data"]);
}

#[tokio::test]
async fn volume_that_cannot_be_copied_is_not_silently_empty() {
    let context = test_context().await;
    deploy(&context, production("app:1")).await.unwrap();
    handlers::apply(&context, clone_of_shop("before-any-data", |_| {})).await.unwrap();

    // The volume lacks the label of the stack.
    add_volume(&context, "shop_data").await;
    let apply = async |allow: &[&str]| {
        let allow = allow.iter().map(|text| (*text).to_owned()).collect();
        handlers::apply(&context, clone_of_shop("copy", |spec| spec.allow = allow)).await
    };

    let error = apply(&[]).await.unwrap_err().to_string();
    assert!(error.contains("allow empty=shop_data"), "{error}");
    apply(&["empty=shop_data"]).await.unwrap();
}

#[tokio::test]
async fn clone_serves_only_after_its_scrub_job_has_completed() {
    let context = shop_with_data().await;
    let request = clone_of_shop("copy", |spec| {
        spec.hosts = host("copy.test");
        spec.scrub = Some(CloneScrub { service: "web".into(), command: "rm /data/users".into() });
    });

    for _ in 0..2 {
        apply(&context, request.clone()).await.unwrap();
        assert_eq!(state_of(&context, "copy").scrub(), Scrub::Pending);
        assert!(hosts_of(&context, "copy_web").is_empty());
    }
    let skipped = clone_of_shop("copy", |spec| spec.hosts = host("copy.test"));
    assert!(apply(&context, skipped).await.unwrap_err().contains("has not been scrubbed"));

    let job = stored::<Service>(&context, "copy_clone-scrub");
    assert_eq!(job.container().unwrap().args, ["rm /data/users"]);
    assert!(!swarm_api::service::one_off::is_one_off(&job.container().unwrap().labels));
    let run = JobRun { iteration: 1, state: RunState::Complete.into(), ..JobRun::default() };
    let complete =
        |job: &mut Service| job.job_status.get_or_insert_default().runs = vec![run.clone()];
    edit(&context, &job.id, complete).await;

    apply(&context, request).await.unwrap();
    assert_eq!(hosts_of(&context, "copy_web"), ["copy.test"]);
    assert_eq!(names::<Service>(&context), ["copy_web", "shop_invoices", "shop_web"]);
    assert_eq!(state_of(&context, "copy").expires_at, None);
}

#[tokio::test]
async fn expired_clone_disappears_completely() {
    let context = shop_with_data().await;
    let lifetime = Some(swarm_api::time::to_proto(DAY));
    apply(&context, clone_of_shop("copy", |spec| spec.lifetime = lifetime)).await.unwrap();

    expire_after(&context, DAY / 2).await;
    assert_eq!(names::<Stack>(&context), ["copy", "shop"]);

    expire_after(&context, DAY * 2).await;
    let view = context.store.view();
    assert_eq!(names::<Stack>(&context), ["shop"]);
    assert!(!crate::operator::ownership::has_members(&view, "copy"));
    assert_eq!(view.by_stack::<StackManifest>("copy").count(), 0);
    assert_eq!(names::<Volume>(&context), ["shop_data"]);
    let removed = view.pending_delete::<Volume>().next().unwrap();
    assert!(removed.retained.iter().all(|copy| copy.expired), "{removed:?}");
}

#[tokio::test]
async fn snapshot_of_an_interrupted_clone_expires() {
    let context = shop_with_data().await;
    let begun = async {
        while stored::<Volume>(&context, "shop_data").operation.is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        result = Box::pin(handlers::apply(&context, clone_of_shop("copy", |_| {}))) => panic!("{result:?}"),
        () = begun => {}
    }
    end_snapshot(&context, VolumePhase::Succeeded).await;
    assert_eq!(stored::<Volume>(&context, "shop_data").snapshots().count(), 1);

    expire_after(&context, DAY).await;
    let copy = stored::<Volume>(&context, "shop_data").retained.remove(0);
    assert!(copy.can_expire());
    assert!(UnixTime::from(copy.expires_at.unwrap()) <= context.clock.now() + DAY);
    assert!(context.store.view().all::<StackManifest>().all(|manifest| !manifest.is_snapshot));
}

#[tokio::test]
async fn operator_needs_the_permission_and_then_controls_only_the_clone() {
    let root = shop_with_data().await;
    let operator = add_operator(&root, &["pr"]).await;
    let preview = |name: &str| clone_of_shop(name, |spec| spec.hosts = host("12.pr.test"));
    let reveal = async |context: &ControlContext| {
        let request =
            RevealStackVariablesRequest { stack: "pr-12".into(), clone_source: "shop".into() };
        handlers::variables::reveal(context, request).await
    };

    let error = apply(&operator, preview("pr-12")).await.unwrap_err();
    assert!(error.contains("--allow clone=shop pr'"), "{error}");
    assert!(reveal(&operator).await.is_err());

    allow(&root, "pr", "clone=shop").await;
    assert!(reveal(&operator).await.is_ok());
    assert!(apply(&operator, preview("blog")).await.unwrap_err().contains("one of your stacks"));
    let error = apply(&operator, preview("pr-12")).await.unwrap_err();
    assert!(error.contains("--allow domain=12.pr.test pr'"), "{error}");

    allow(&root, "pr", "domain=*.pr.test").await;
    apply(&operator, preview("pr-12")).await.unwrap();
    assert!(stored::<Service>(&root, "pr-12_web").is_restricted());

    let mut operator = operator;
    let view = root.store.view();
    operator.client = operator.client.take().map(|client| client.with_clones(view.all::<Stack>()));
    assert!(remove(&operator).await.is_err());
    let request = RemoveStackRequest { stack: "pr-12".into(), purge: true };
    handlers::remove(&operator, request).await.unwrap();
    assert_eq!(names::<Stack>(&root), ["shop"]);
}

#[tokio::test]
async fn rehearsal_runs_the_new_version_only_in_its_clone() {
    let root = shop_with_data().await;
    let operator = add_operator(&root, &["shop"]).await;
    let source = stored::<Stack>(&root, "shop");

    let rehearsal = clone_of_shop("shop-try", |spec| spec.is_rehearsal = true);
    let request = ApplyStackRequest { spec: Some(production("app:2")), ..rehearsal };
    apply(&operator, request).await.unwrap();

    assert_eq!(current_image(&root), "app:1");
    assert_eq!(stored::<Stack>(&root, "shop"), source);
    let web = stored::<Service>(&root, "shop-try_web");
    assert_eq!(web.container().unwrap().image, "app:2");
    assert!(!web.is_routed());
    assert_eq!(web.readiness_check().requests[0].url(), "https://shop.test:80/");

    expire_after(&root, DAY).await;
    assert_eq!(names::<Stack>(&root), ["shop"]);
}

#[tokio::test]
async fn clone_by_an_admin_keeps_the_restrictions_of_operators() {
    let root = shop_with_data().await;
    let operator = add_operator(&root, &["shop"]).await;
    deploy(&operator, production("bank/private:1")).await.unwrap();

    apply(&root, clone_of_shop("copy", |_| {})).await.unwrap();

    let web = stored::<Service>(&root, "copy_web");
    assert!(web.is_restricted());
    assert_eq!(web.image_access_for("bank/private:1"), ImageAccess::Registry);
}
