//! Automatic image updates of a stack's service, against a fake registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_access::audit::Recorder;
use swarm_api::time::UnixTime;
use swarm_control::image_query::ImageQuery;
use swarm_control::write::ImageAdmission;
use swarm_controller::Controller as _;
use swarm_problem::Check;
use swarm_raft_store::View;

use super::*;
use crate::auto_update::problems::ImageUpdates;
use crate::auto_update::{ImageRegistry, ImageRegistryError, ImageUpdater};

/// Maps each tag to the digit that makes up its digest.
#[derive(Default)]
struct FakeRegistry(Mutex<BTreeMap<String, char>>);

impl ImageRegistry for FakeRegistry {
    fn list_tags<'a>(
        &'a self,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<String>, ImageRegistryError>> {
        Box::pin(async move { Ok(self.0.lock().keys().cloned().collect()) })
    }

    fn digest<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<String, ImageRegistryError>> {
        Box::pin(async move {
            let digit = self.0.lock().get(image.reference.tag.as_ref().unwrap()).copied();
            digit.map(digest).ok_or_else(|| "manifest unknown".into())
        })
    }

    fn platforms<'a>(
        &'a self,
        _: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<Vec<Platform>, ImageRegistryError>> {
        Box::pin(
            async move { Ok(vec![Platform { os: "linux".into(), architecture: "arm64".into() }]) },
        )
    }
}

/// Admits only this image.
#[derive(Clone)]
struct SignedImage(String);

impl ImageAdmission for SignedImage {
    fn for_request(&self, _: Option<String>) -> Arc<dyn ImageAdmission> {
        Arc::new(self.clone())
    }

    fn admit(&self, view: &View, service: &mut Service) -> Result<(), ApiError> {
        let policy = view.cluster().unwrap().trust_evaluator().unwrap();
        match policy.service_violations(service).into_iter().find(|v| v.image != self.0) {
            Some(violation) => Err(ApiError::Untrusted(String::new(), Box::new(violation))),
            None => Ok(()),
        }
    }
}

fn following(policy: &str, image: String) -> StackSpec {
    shop_with(|stack| {
        web(stack).auto_update = Some(AutoUpdate::parse(policy).unwrap());
        container(web(stack)).image = image;
    })
}

/// Runs one check against a registry with these tags, and returns the resulting image.
async fn check(context: &ControlContext, tags: &[(&str, char)]) -> String {
    let tags = tags.iter().map(|(tag, digit)| ((*tag).to_owned(), *digit)).collect();
    let updater = ImageUpdater {
        context: context.clone(),
        registry: Arc::new(FakeRegistry(Mutex::new(tags))),
        recorder: Recorder::default(),
        node_id: String::new(),
    };
    for (id, input) in updater.inputs(&context.store.view()).into_inputs() {
        updater.run(&id, input).await.unwrap();
    }
    current_image(context)
}

/// Rolls the service back and marks the rollback as completed, as the orchestrator would.
async fn roll_back_service(context: &ControlContext) {
    let web = stored::<Service>(context, "shop_web");
    let request = UpdateServiceRequest { rollback: true, ..update_request(&web, spec("shop_web")) };
    service::update(context, request).await.unwrap();
    let mut web = stored::<Service>(context, "shop_web");
    web.update_status.as_mut().unwrap().set_state(UpdateState::RollbackCompleted);
    context.store.transact(UnixTime::EPOCH, |tx| tx.update(web.clone())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn update_is_not_drift_and_survives_deployments() {
    let context = test_context().await;
    deploy(&context, following("^1", pinned("1.0.0", 'a'))).await.unwrap();
    let version = context.store.view().version();
    assert_eq!(check(&context, &[("1.0.0", 'a'), ("2.0.0", 'f')]).await, pinned("1.0.0", 'a'));
    assert_eq!(context.store.view().version(), version, "an unchanged check writes nothing");

    assert_eq!(check(&context, &[("1.1.0", 'b')]).await, pinned("1.1.0", 'b'));
    assert_eq!(check(&context, &[("1.2.0", 'c')]).await, pinned("1.2.0", 'c'));
    assert!(!get(&context).await.modified);
    let result = deploy(&context, following("^1", pinned("1.0.0", 'd'))).await.unwrap();
    assert_eq!((result.revision, current_image(&context)), (1, pinned("1.2.0", 'c')));

    deploy(&context, following("~1.0", pinned("1.0.0", 'a'))).await.unwrap();
    assert_eq!(current_image(&context), pinned("1.0.0", 'a'), "a new range starts over");
}

#[tokio::test(start_paused = true)]
async fn rolled_back_image_is_skipped_until_the_tag_moves() {
    let context = test_context().await;
    deploy(&context, following("digest", pinned("1", 'a'))).await.unwrap();
    assert_eq!(check(&context, &[("1", 'b')]).await, pinned("1", 'b'));
    roll_back_service(&context).await;
    assert_eq!(check(&context, &[("1", 'b')]).await, pinned("1", 'a'));
    deploy(&context, following("digest", pinned("1", 'b'))).await.unwrap();
    assert_eq!(current_image(&context), pinned("1", 'a'));
    assert_eq!(check(&context, &[("1", 'c')]).await, pinned("1", 'c'));

    // Rollbacks of deployments count too.
    deploy(&context, following("digest", pinned("1", 'd'))).await.unwrap();
    assert_eq!(current_image(&context), pinned("1", 'd'));
    roll_back_to_previous(&context).await.unwrap();
    let restored = current_image(&context);
    assert_ne!(restored, pinned("1", 'd'));
    assert_eq!(check(&context, &[("1", 'd')]).await, restored);
    assert!(!get(&context).await.modified);
    deploy(&context, following("digest", pinned("1", 'e'))).await.unwrap();
    roll_back_service(&context).await;
    assert_eq!(check(&context, &[("1", 'e')]).await, restored);
}

#[tokio::test(start_paused = true)]
async fn rollback_does_not_record_an_image_of_another_repository() {
    let context = test_context().await;
    deploy(&context, following("digest", pinned("1", 'a'))).await.unwrap();
    deploy(&context, following("digest", format!("attacker:1@{}", digest('b')))).await.unwrap();
    roll_back_to_previous(&context).await.unwrap();
    assert_eq!(stored::<Service>(&context, "shop_web").auto_update_status, None);
}

#[tokio::test(start_paused = true)]
async fn failed_check_is_reported_until_one_succeeds() {
    let context = test_context().await;
    deploy(&context, following("digest", pinned("1", 'a'))).await.unwrap();
    assert_eq!(check(&context, &[]).await, pinned("1", 'a'));
    assert!(
        ImageUpdates.problems(&context.store.view(), UnixTime::EPOCH)[0]
            .cause
            .ends_with("manifest unknown")
    );
    check(&context, &[("1", 'a')]).await;
    assert!(ImageUpdates.problems(&context.store.view(), UnixTime::EPOCH).is_empty());
}

#[tokio::test(start_paused = true)]
async fn failed_check_replaces_the_earlier_cause() {
    let context = test_context().await;
    deploy(&context, following("digest", pinned("1", 'a'))).await.unwrap();
    let mut web = stored::<Service>(&context, "shop_web");
    web.auto_update_status.get_or_insert_default().error = "timed out".into();
    context.store.transact(UnixTime::EPOCH, |tx| tx.update(web.clone())).await.unwrap();

    check(&context, &[]).await;
    let status = stored::<Service>(&context, "shop_web").auto_update_status.unwrap();
    assert_eq!(status.error, "manifest unknown");
}

#[tokio::test(start_paused = true)]
async fn operator_restrictions_apply_to_the_new_image() {
    let context = test_context().await;
    deploy(&context, following("digest", pinned("1", 'a'))).await.unwrap();
    let mut web = stored::<Service>(&context, "shop_web");
    web.image_access.insert(pinned("1", 'a'), ImageAccess::Registry.into());
    context.store.transact(UnixTime::EPOCH, |tx| tx.update(web.clone())).await.unwrap();
    let image = check(&context, &[("1", 'b')]).await;
    let access = stored::<Service>(&context, "shop_web").image_access[&image];
    assert_eq!(access, i32::from(ImageAccess::Registry));
}

#[tokio::test]
async fn rejects_images_that_cannot_be_followed() {
    let context = test_context().await;
    for (policy, image, expected) in [
        ("^1", "app".to_owned(), "requires an image tag such as 1.2.3"),
        ("digest", format!("app@{}", digest('a')), "requires an image with a tag"),
    ] {
        let error = deploy(&context, following(policy, image)).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn unsigned_image_is_reported_and_deployed_once_it_is_signed() {
    let context = &mut test_context().await;
    context.write_checks.set_admission(SignedImage(pinned("1", 'a')));
    let rule = TrustRule { prefix: "*".into(), keys: vec!["release".into()], ..Default::default() };
    let mut cluster = context.store.view().cluster().cloned().unwrap();
    cluster.trust_policy = Some(TrustPolicy { rules: vec![rule], ..Default::default() });
    context.store.transact(UnixTime::EPOCH, |tx| tx.update(cluster.clone())).await.unwrap();

    deploy(context, following("digest", pinned("1", 'a'))).await.unwrap();
    assert_eq!(check(context, &[("1", 'c')]).await, pinned("1", 'a'));
    let problem = ImageUpdates.problems(&context.store.view(), UnixTime::EPOCH).remove(0).cause;
    assert!(problem.starts_with("cannot deploy the new image: image app:1@sha256:c"), "{problem}");
    context.write_checks.set_admission(SignedImage(pinned("1", 'c')));
    assert_eq!(check(context, &[("1", 'c')]).await, pinned("1", 'c'));
    assert!(ImageUpdates.problems(&context.store.view(), UnixTime::EPOCH).is_empty());
}
