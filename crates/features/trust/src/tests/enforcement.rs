//! The trust policy on every path that writes a service.

mod fixture;

use swarm_api::container::mount;
use swarm_api::time::UnixTime;
use tokio::time::Instant;

use super::*;
use fixture::Fixture;

const NOT_SIGNED: &str = "violates the trust policy rule for *: it has no valid signature by key";

fn shop_running(image: &str) -> StackSpec {
    shop_with(|stack| container(web(stack)).image = image.into())
}

fn image_mount(source: &str) -> Mount {
    let (source, target) = (source.into(), "/data".into());
    Mount { r#type: mount::Type::Image.into(), source, target, ..Mount::default() }
}

/// Applies `change` to `shop_web`, and returns the warnings.
async fn update(
    context: &ControlContext,
    change: impl FnOnce(&mut ServiceSpec),
) -> Result<Vec<String>, String> {
    let stored = stored::<Service>(context, "shop_web");
    let mut spec = stored.spec.clone().unwrap();
    change(&mut spec);
    let response = service::update(context, update_request(&stored, spec)).await;
    response.map(|response| response.warnings).map_err(|error| error.to_string())
}

async fn roll_back_service(context: &ControlContext, rollback_to: u64) -> Result<(), String> {
    let service_id = "shop_web".into();
    let request =
        UpdateServiceRequest { service_id, rollback: true, rollback_to, ..Default::default() };
    service::update(context, request).await.map(drop).map_err(|error| error.to_string())
}

fn restart(spec: &mut ServiceSpec) {
    spec.task.as_mut().unwrap().force_update += 1;
}

#[tokio::test]
async fn unsigned_image_is_rejected_on_every_path() {
    let fixture = Fixture::enforcing().await;
    let (root, unsigned) = (&fixture.root, pinned("1", 'c'));
    deploy(root, shop_running(&pinned("1", 'a'))).await.unwrap();
    let version = root.store.view().version();
    let mut other = spec("other");
    container(&mut other).image.clone_from(&unsigned);
    let request = ApplyStackRequest { spec: Some(shop_running(&unsigned)), ..Default::default() };
    let change = Some(simulate_change_request::Change::ApplyStack(request));
    let dry_run = dry_run::simulate(root, SimulateChangeRequest { change, validate_only: true });
    for error in [
        dry_run.await.unwrap_err().to_string(),
        create_service(root, other).await.unwrap_err().to_string(),
        update(root, |spec| container(spec).image.clone_from(&unsigned)).await.unwrap_err(),
        update(root, |spec| container(spec).mounts.push(image_mount(&unsigned))).await.unwrap_err(),
        deploy(&fixture.operator, shop_running(&unsigned)).await.unwrap_err(),
    ] {
        assert!(error.contains(&format!("image {unsigned} {NOT_SIGNED}")), "{error}");
    }
    let error = deploy(root, shop_running(&format!("sha256:{}", "a".repeat(64)))).await;
    assert!(error.unwrap_err().starts_with("services.shop_web: service shop_web: image sha256:"));
    assert_eq!(root.store.view().version(), version);
    assert_eq!(fixture.admission.violation_counts()[&(TrustMode::Enforce, "not_signed")], 4);

    fixture.registry.0.lock().signed.insert('c');
    deploy(root, shop_running(&unsigned)).await.unwrap();
}

#[tokio::test]
async fn tags_are_pinned_and_keep_the_restrictions_of_an_operator() {
    let fixture = Fixture::enforcing().await;
    let with_mount = || {
        let mut stack = shop_running("app:1");
        container(web(&mut stack)).mounts.push(image_mount("bank/data:1"));
        stack
    };
    deploy(&fixture.operator, with_mount()).await.unwrap();
    let service = stored::<Service>(&fixture.root, "shop_web");
    let container = service.spec.as_ref().unwrap().container().unwrap();
    let images: Vec<&str> = container.images().collect();
    assert_eq!(images[0], pinned("1", 'a'));
    assert!(images[1].starts_with("bank/data:1@sha256:a"), "{images:?}");
    assert_eq!(service.image_access_for(images[1]), ImageAccess::Registry);
    assert!(fixture.registry.0.lock().queries.iter().all(|q| q.access != ImageAccess::Any));

    let result = deploy(&fixture.operator, with_mount()).await.unwrap();
    assert_eq!((result.revision, result.services[0].action), (1, None));
    fixture.registry.0.lock().tags.insert("1".into(), 'c');
    assert!(deploy(&fixture.operator, with_mount()).await.unwrap_err().contains(NOT_SIGNED));
}

#[tokio::test]
async fn rollback_to_an_unpinned_image_keeps_its_restriction() {
    let fixture = Fixture::without_rules().await;
    deploy(&fixture.operator, shop_running("bank/app:1")).await.unwrap();
    deploy(&fixture.root, shop_running("app:2")).await.unwrap();
    fixture.set_policy(|_| {}).await;
    let access = || {
        let image = current_image(&fixture.root);
        assert!(image.starts_with("bank/app:1@"), "{image}");
        stored::<Service>(&fixture.root, "shop_web").image_access_for(&image)
    };
    roll_back_service(&fixture.root, 0).await.unwrap();
    assert_eq!(access(), ImageAccess::Registry);
    deploy(&fixture.root, shop_running("app:2")).await.unwrap();
    roll_back(&fixture.root, 1).await.unwrap();
    assert_eq!(access(), ImageAccess::Registry);
}

#[tokio::test]
async fn label_of_the_cluster_registry_exempts_no_service() {
    let fixture = Fixture::enforcing().await;
    let root = &fixture.root;
    deploy(root, shop_running(&pinned("1", 'a'))).await.unwrap();
    let add_label = |spec: &mut ServiceSpec| {
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        labels.insert(swarm_api::stack::REGISTRY_LABEL.to_owned(), "true".to_owned());
    };
    update(root, add_label).await.unwrap();

    fixture.set_policy(|policy| policy.keys.clear()).await;
    let error = update(root, restart).await.unwrap_err();
    assert!(error.contains(NOT_SIGNED), "{error}");
}

#[tokio::test]
async fn rollbacks_need_no_registry_but_a_current_key() {
    let fixture = Fixture::enforcing().await;
    let root = &fixture.root;
    deploy(root, shop_running(&pinned("1", 'a'))).await.unwrap();
    deploy(root, shop_running(&pinned("2", 'b'))).await.unwrap();
    fixture.registry.0.lock().is_down = true;
    update(root, restart).await.unwrap();
    roll_back(root, 1).await.unwrap();
    roll_back_service(root, 0).await.unwrap();
    assert_eq!((current_image(root), fixture.query_count()), (pinned("2", 'b'), 2));
    let error = deploy(root, shop_running("app:3")).await.unwrap_err();
    assert!(error.contains("cannot be verified in its registry (no route)"), "{error}");

    fixture.registry.0.lock().is_down = false;
    fixture.set_policy(|policy| policy.keys.clear()).await;
    for error in [
        roll_back(root, 1).await.unwrap_err(),
        roll_back_service(root, 0).await.unwrap_err(),
        roll_back_service(root, 1).await.unwrap_err(),
        update(root, restart).await.unwrap_err(),
    ] {
        assert!(error.contains(NOT_SIGNED), "{error}");
    }
}

#[tokio::test]
async fn service_that_predates_its_rule_can_be_scaled_and_redeployed_unchanged() {
    let fixture = Fixture::without_rules().await;
    let root = &fixture.root;
    deploy(root, shop_running("app:1")).await.unwrap();
    fixture.set_policy(|_| {}).await;
    deploy(root, shop_running("app:1")).await.unwrap();
    let mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 3 }));
    let warnings = update(root, |spec| spec.mode = mode).await.unwrap();
    assert!(warnings.concat().contains("it has not been verified"), "{warnings:?}");
    assert_eq!((current_image(root).as_str(), fixture.query_count()), ("app:1", 0));
    assert_eq!(update(root, restart).await.unwrap(), [""; 0]);
    assert_eq!(current_image(root), pinned("1", 'a'));
}

#[tokio::test]
async fn stopped_service_cannot_be_started_with_an_unsigned_image() {
    let fixture = Fixture::without_rules().await;
    deploy(&fixture.root, shop_running(&pinned("1", 'c'))).await.unwrap();
    fixture.set_policy(|_| {}).await;
    let mode = |replicas| Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));
    update(&fixture.root, |spec| spec.mode = mode(0)).await.unwrap();
    let error = update(&fixture.root, |spec| spec.mode = mode(1)).await.unwrap_err();
    assert!(error.contains(NOT_SIGNED), "{error}");
    let wake_on_request = |spec: &mut ServiceSpec| {
        spec.routes = vec![swarm_spec::route::parse("web.example.com:80").unwrap()];
        let autoscale = spec.autoscale.get_or_insert_default();
        (autoscale.max, autoscale.requests_per_second) = (2, 10);
    };
    let error = update(&fixture.root, wake_on_request).await.unwrap_err();
    assert!(error.contains(NOT_SIGNED), "{error}");
}

#[tokio::test]
async fn update_collects_the_evidence_for_its_automatic_rollback() {
    let fixture = Fixture::without_rules().await;
    deploy(&fixture.root, shop_running(&pinned("1", 'a'))).await.unwrap();
    fixture.set_policy(|_| {}).await;
    let change = |spec: &mut ServiceSpec| {
        container(spec).image = pinned("2", 'b');
        spec.update.get_or_insert_default().set_failure_action(FailureAction::FailureRollback);
    };
    update(&fixture.root, change).await.unwrap();
    let evidence = stored::<Service>(&fixture.root, "shop_web").image_evidence;
    assert_eq!(evidence[&pinned("1", 'a')].signers.len(), 1);
}

#[tokio::test]
async fn warn_mode_reports_the_violation_and_deploys() {
    let fixture = Fixture::without_rules().await;
    fixture.set_policy(|policy| policy.rules[0].set_mode(TrustMode::Warn)).await;
    let root = &fixture.root;
    let warnings = deploy(root, shop_running(&pinned("1", 'c'))).await.unwrap().warnings;
    assert!(warnings.concat().contains(NOT_SIGNED), "{warnings:?}");
    fixture.registry.0.lock().is_down = true;
    let warnings = update(root, |spec| container(spec).image = "app:2".into()).await.unwrap();
    assert!(warnings.concat().contains("no route"), "{warnings:?}");
    assert_eq!(fixture.admission.violation_counts().values().sum::<u64>(), 2);
}

#[tokio::test]
async fn rule_without_options_allows_only_images_of_a_registry() {
    for prefix in ["*", "docker.io"] {
        let fixture = Fixture::without_rules().await;
        let rule = TrustRule { prefix: prefix.into(), ..TrustRule::default() };
        fixture.set_policy(|policy| policy.rules = vec![rule.clone()]).await;
        fixture.registry.0.lock().is_down = true;
        for image in ["app:1".to_owned(), pinned("1", 'c')] {
            let error = deploy(&fixture.root, shop_running(&image)).await.unwrap_err();
            assert!(error.contains("--allow-local"), "{error}");
        }

        // The digest keeps a node from running its own image with that tag.
        fixture.registry.0.lock().is_down = false;
        deploy(&fixture.root, shop_running("app:1")).await.unwrap();
        assert_eq!(current_image(&fixture.root), pinned("1", 'a'));
    }
}

#[tokio::test]
async fn severity_limit_uses_a_current_scan_of_an_image_without_a_registry() {
    let fixture = Fixture::without_rules().await;
    let limit = Some(VulnerabilitySeverity::High.into());
    let rule = TrustRule {
        prefix: "*".into(),
        max_severity: limit,
        allow_local: true,
        ..TrustRule::default()
    };
    fixture.set_policy(|policy| policy.rules = vec![rule.clone()]).await;
    let root = &fixture.root;
    let error = deploy(root, shop_running(&pinned("1", 'c'))).await.unwrap_err();
    assert!(error.contains("no vulnerability scan (there is no database)"), "{error}");
    fixture.registry.0.lock().severity = Some(VulnerabilitySeverity::High);
    deploy(root, shop_running(&pinned("1", 'c'))).await.unwrap();
    fixture.registry.0.lock().severity = Some(VulnerabilitySeverity::Critical);
    assert!(update(root, restart).await.unwrap_err().contains("critical vulnerability CVE-1"));
    assert_eq!(fixture.query_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn key_that_is_removed_during_the_verification_is_rejected() {
    let fixture = Fixture::enforcing().await;
    fixture.registry.0.lock().responds_at = Some(Instant::now() + Duration::from_secs(2));
    let remove_key = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fixture.set_policy(|policy| policy.keys.clear()).await;
    };
    let (result, ()) = tokio::join!(deploy(&fixture.root, shop_running("app:1")), remove_key);
    assert!(result.unwrap_err().contains(NOT_SIGNED));
}

#[tokio::test(start_paused = true)]
async fn retry_resumes_a_slow_verification() {
    let fixture = Fixture::enforcing().await;
    fixture.registry.0.lock().responds_at = Some(Instant::now() + Duration::from_secs(10));
    let attempt = || with_request_id(&fixture.root, "create_service", "r1");
    for _ in 0..2 {
        let error = create_service(&attempt(), spec("web")).await.unwrap_err();
        assert_eq!(ErrorReason::from_status(&error.into()), ErrorReason::VerifyingImages);
        assert_eq!(fixture.root.admission().pending_images().len(), 1);
    }
    create_service(&attempt(), spec("web")).await.unwrap();
    assert_eq!(fixture.root.admission().pending_images(), [""; 0]);
    assert_eq!(fixture.query_count(), 1);
}

#[tokio::test]
async fn unauthorized_request_does_not_reach_the_registry() {
    let fixture = Fixture::enforcing().await;
    let error = create_service(&fixture.operator, spec("web")).await.unwrap_err();
    assert!(matches!(error, ApiError::Denied(_)), "{error}");
    assert_eq!(fixture.query_count(), 0);
}

#[tokio::test]
async fn canary_release_of_a_service_that_predates_its_rule_can_be_aborted() {
    let fixture = Fixture::without_rules().await;
    let (root, mut stack) = (&fixture.root, shop_running(&pinned("1", 'c')));
    web(&mut stack).routes = vec![swarm_spec::route::parse("web.example.com:80").unwrap()];
    web(&mut stack).canary = Some(CanaryConfig::default());
    deploy(root, stack).await.unwrap();
    fixture.set_policy(|_| {}).await;
    let error = update(root, |spec| container(spec).image = pinned("2", 'd')).await.unwrap_err();
    assert!(error.contains(NOT_SIGNED), "{error}");
    update(root, |spec| container(spec).image = pinned("2", 'b')).await.unwrap();
    roll_back_service(root, 0).await.unwrap();
    assert_eq!(current_image(root), pinned("1", 'c'));
}

#[tokio::test]
async fn stopped_canary_release_does_not_restart_an_unsigned_stable_version() {
    let fixture = Fixture::without_rules().await;
    let (root, mut stack) = (&fixture.root, shop_running(&pinned("1", 'c')));
    web(&mut stack).routes = vec![swarm_spec::route::parse("web.example.com:80").unwrap()];
    web(&mut stack).canary = Some(CanaryConfig::default());
    deploy(root, stack).await.unwrap();
    fixture.set_policy(|_| {}).await;
    update(root, |spec| container(spec).image = pinned("2", 'b')).await.unwrap();
    let mode = |replicas| Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));
    update(root, |spec| spec.mode = mode(0)).await.unwrap();
    let error = update(root, |spec| spec.mode = mode(2)).await.unwrap_err();
    assert!(error.contains(&format!("{} {NOT_SIGNED}", pinned("1", 'c'))), "{error}");
}

#[tokio::test]
async fn automatic_update_is_verified_like_a_request() {
    let fixture = Fixture::enforcing().await;
    let root = &fixture.root;
    deploy(root, shop_running(&pinned("1", 'a'))).await.unwrap();

    let image = pinned("1", 'c');
    let write = |tx: &mut Transaction| -> Result<(), ApiError> {
        let web = tx.view().resolve::<Service>("shop_web")?.clone();
        let web = service::auto_update::update_image(
            root,
            tx.view(),
            web,
            &image,
            Vec::new(),
            UnixTime::EPOCH,
        )?;
        Ok(tx.update(web)?)
    };
    assert!(matches!(root.write(write).await, Err(ApiError::Untrusted(..))));

    fixture.registry.0.lock().signed.insert('c');
    root.write(write).await.unwrap();
    assert_eq!(current_image(root), image);
}
