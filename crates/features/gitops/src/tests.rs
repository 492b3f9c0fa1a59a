//! Followed stacks: preconditions of syncs, drift, and the rights of the repository.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_control::testing::stacks::*;
use swarm_control::testing::*;
use swarm_control::{ControlContext, stack as handlers};
use swarm_rpc::prelude::*;

use crate::{follow, rebuild};

fn repository() -> FollowSpec {
    FollowSpec { url: "https://example.com/shop.git".into(), ..FollowSpec::default() }
}

async fn follow(context: &ControlContext, spec: FollowSpec) -> Result<(), String> {
    follow_with(context, spec, "").await
}

/// Follows a repository, and adds the space-separated permissions to the stack's policy.
async fn follow_with(
    context: &ControlContext,
    spec: FollowSpec,
    permissions: &str,
) -> Result<(), String> {
    let allow = permissions.split_whitespace().map(str::to_owned).collect();
    let request =
        FollowStackRequest { stack: "shop".into(), spec: Some(spec), allow, ..Default::default() };
    follow::follow(context, request).await.map(drop).map_err(|error| error.to_string())
}

async fn resume(context: &ControlContext) -> Result<FollowResponse, ApiError> {
    follow::resume(context, ResumeStackRequest { stack: "shop".into() }).await
}

fn state(context: &ControlContext) -> StackFollow {
    stored::<Stack>(context, "shop").follow.unwrap()
}

/// Returns the context of the stack's controller, and a new sync of `commit`.
fn begin(root: &ControlContext, commit: &str) -> (ControlContext, SyncAttempt) {
    let mut context = root.clone();
    context.client = swarm_control::policy::controller(&root.store.view(), &stored(root, "shop"));
    let StackFollow { sync_id, requests, .. } = state(root);
    (context, SyncAttempt { sync_id, requests, commit: commit.into(), ..Default::default() })
}

async fn finish(sync: &(ControlContext, SyncAttempt), spec: StackSpec) -> Result<(), String> {
    let (spec, attempt) = (Some(spec), Some(sync.1.clone()));
    let request = ApplyStackRequest { spec, sync: attempt, ..Default::default() };
    handlers::apply(&sync.0, request).await.map(drop).map_err(|error| error.to_string())
}

async fn create_secret(context: &ControlContext, annotations: Option<Annotations>) {
    let spec = Some(SecretSpec { annotations, data: b"x".to_vec(), ..Default::default() });
    swarm_control::secret::create(context, CreateSecretRequest { spec }).await.unwrap();
}

#[tokio::test]
async fn stale_sync_cannot_overwrite_commit_rollback_or_unfollow() {
    let root = test_context().await;
    follow(&root, repository()).await.unwrap();
    let (first, slow) = (begin(&root, "a"), begin(&root, "old"));
    finish(&first, shop("a", "a")).await.unwrap();
    assert!(finish(&first, shop("a", "a")).await.unwrap_err().contains("superseded"));
    assert!(finish(&slow, shop("old", "old")).await.is_err());

    let second = begin(&root, "b");
    // A webhook does not invalidate the sync, and remains open after it.
    follow::sync(&second.0, SyncStackRequest { stack: "shop".into() }).await.unwrap();
    finish(&second, shop("b", "b")).await.unwrap();
    assert_eq!((state(&root).status.unwrap().completed_requests, state(&root).requests), (1, 2));

    let before_rollback = begin(&root, "c");
    roll_back(&root, 1).await.unwrap();
    assert_eq!(state(&root).state(), SyncState::Suspended);
    assert!(finish(&begin(&root, "c"), shop("c", "c")).await.is_err());
    resume(&root).await.unwrap();
    assert!(finish(&before_rollback, shop("c", "c")).await.is_err());

    let before_unfollow = begin(&root, "c");
    follow::unfollow(&root, UnfollowStackRequest { stack: "shop".into() }).await.unwrap();
    assert!(finish(&before_unfollow, shop("c", "c")).await.is_err());
    follow(&root, repository()).await.unwrap();
    assert!(finish(&before_unfollow, shop("c", "c")).await.is_err());
    let commits: Vec<String> = get(&root).await.revisions.into_iter().map(|r| r.commit).collect();
    assert_eq!(commits, ["a", "b", "a"]);
}

#[tokio::test]
async fn only_the_controller_claims_a_commit_and_other_changes_are_drift() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    follow(&operator, repository()).await.unwrap();
    let sync = begin(&root, "a");
    let forged = (operator, sync.1.clone());
    assert!(finish(&forged, shop("a", "a")).await.unwrap_err().contains("only the controller"));
    finish(&sync, shop("a", "a")).await.unwrap();
    assert!(!get(&root).await.drifted);
    let warnings = deploy(&root, shop("a", "manual")).await.unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("follows a repository")));
    assert!(get(&root).await.drifted);
    finish(&begin(&root, "a"), shop("a", "a")).await.unwrap();
    assert!(!get(&root).await.drifted);
    remove(&root).await.unwrap();
    assert!(names::<Stack>(&root).is_empty());
}

/// Applies a commit with `image`, whose revision fails with a rejected task.
async fn apply_with_rejected_task(image: &str, image_unavailable: bool) -> ControlContext {
    let root = test_context().await;
    follow(&root, repository()).await.unwrap();
    let image = format!("{image}@{}", digest('a'));
    let spec = shop_with(|stack| container(web(stack)).image = image);
    finish(&begin(&root, "a"), spec).await.unwrap();

    let service = stored::<Service>(&root, "shop_web");
    let state = TaskState::Rejected.into();
    let task = Task {
        id: "task".into(),
        service_id: service.id.clone(),
        spec: service.task_spec().cloned().map(Into::into),
        status: Some(TaskStatus { state, image_unavailable, ..TaskStatus::default() }),
        ..Task::default()
    };
    root.store.transact(root.clock.now(), |tx| tx.create(task.clone())).await.unwrap();

    set_result(&root, DeployResult::Failed).await;
    root
}

async fn apply_with_lost_image() -> ControlContext {
    apply_with_rejected_task("shop/web:swarm-build", true).await
}

/// Returns the web service to `spec`, as the orchestrator does after a failed update.
async fn roll_back_web(root: &ControlContext, spec: Option<ServiceSpec>) {
    volumes::edit(root, &stored::<Service>(root, "shop_web").id, |service: &mut Service| {
        let failed = std::mem::replace(&mut service.spec, spec.clone());
        let outcome = Some(DeployOutcome::new(DeployResult::RolledBack));
        service.history.push(Revision { spec: failed, outcome, ..Revision::default() });
        service.update_status.get_or_insert_default().set_state(UpdateState::RollbackCompleted);
    })
    .await;
}

async fn set_result(root: &ControlContext, result: DeployResult) {
    volumes::edit(root, &stored::<Stack>(root, "shop").id, |stack: &mut Stack| {
        stack.revisions[0].outcome = Some(DeployOutcome::new(result));
    })
    .await;
}

fn may_rebuild(root: &ControlContext) -> bool {
    rebuild::plan(&root.store.view(), &stored(root, "shop")).is_some()
}

#[tokio::test]
async fn only_a_built_image_that_was_unavailable_is_rebuilt() {
    for (image, image_unavailable, expected) in [
        ("shop/web:swarm-build", true, true),
        ("shop/web:swarm-build", false, false),
        ("shop/web:1", true, false),
        ("registry.example.com/shop/web:swarm-build", true, false),
    ] {
        let root = apply_with_rejected_task(image, image_unavailable).await;
        assert_eq!(may_rebuild(&root), expected, "{image} {image_unavailable}");
    }
}

#[tokio::test]
async fn only_a_rollback_of_the_commit_itself_permits_a_rebuild() {
    let root = apply_with_lost_image().await;
    let mut previous = stored::<Service>(&root, "shop_web").spec;
    container(previous.as_mut().unwrap()).image = "previous:1".into();
    roll_back_web(&root, previous).await;
    assert!(may_rebuild(&root));

    edit_web(&root, |web| container(web).image = "hotfix:1".into()).await;
    let hotfix = stored::<Service>(&root, "shop_web").spec;
    edit_web(&root, |web| container(web).image = "hotfix:2".into()).await;
    roll_back_web(&root, hotfix).await;
    assert!(!may_rebuild(&root));
}

#[tokio::test]
async fn rebuild_does_not_undo_a_manual_change() {
    let root = apply_with_lost_image().await;
    edit_web(&root, |web| container(web).image = "hotfix:1".into()).await;
    assert!(!may_rebuild(&root));

    set_result(&root, DeployResult::RolledBack).await;
    assert!(!may_rebuild(&root));
}

#[tokio::test]
async fn revision_that_has_recovered_is_not_rebuilt() {
    let root = apply_with_lost_image().await;
    set_result(&root, DeployResult::Succeeded).await;
    assert!(!may_rebuild(&root));
}

#[tokio::test]
async fn failed_rebuild_is_repeated_only_after_a_temporary_error() {
    let root = apply_with_lost_image().await;
    for (outcome, expected) in [(SyncOutcome::Interrupted, true), (SyncOutcome::Rejected, false)] {
        let (controller, attempt) = begin(&root, "a");
        let request = ReportStackSyncRequest {
            stack: "shop".into(),
            attempt: Some(attempt),
            outcome: outcome.into(),
            error: "the build has failed".into(),
        };
        follow::report(&controller, request).await.unwrap();

        assert_eq!(may_rebuild(&root), expected, "{outcome:?}");
    }
}

#[tokio::test]
async fn operator_cannot_gain_rights_by_following() {
    let (root, operator) = root_and_operator(&["shop", "blog"]).await;
    let prioritized = || shop_with(|stack| web(stack).priority = 5);
    let error = follow_with(&operator, repository(), "priority").await.unwrap_err();
    assert!(error.contains("only an admin"), "{error}");

    create_secret(&root, annotations("shared")).await;
    create_secret(&root, labeled("blog_git", "blog")).await;
    create_secret(&root, labeled("shop_git", "shop")).await;
    for spec in [
        FollowSpec { credentials_secret: "shared".into(), ..repository() },
        FollowSpec { credentials_secret: "blog_git".into(), ..repository() },
        FollowSpec { webhook_secret: "blog_git".into(), ..repository() },
    ] {
        assert!(follow(&operator, spec.clone()).await.is_err(), "{spec:?}");
    }
    let own = FollowSpec { credentials_secret: "shop_git".into(), ..repository() };
    follow(&operator, own).await.unwrap();
    let error = finish(&begin(&root, "a"), prioritized()).await.unwrap_err();
    assert!(error.contains("--allow priority"), "{error}");

    allow(&root, "shop", "priority").await;
    finish(&begin(&root, "a"), prioritized()).await.unwrap();

    // Not even a confirmation gives host access to a repository that the operator has selected.
    let raise = UpdateStackPolicyRequest { confirm: true, ..allow_request("shop", "host-access") };
    let error = update_policy(&root, raise).await.unwrap_err();
    assert!(error.contains("a repository that an operator selected"), "{error}");
}

#[tokio::test]
async fn operator_cannot_use_the_host_access_of_a_repository() {
    let root = test_context().await;
    let privileged = Some(HostAccess { privileged: true, ..HostAccess::default() });
    let privileged = shop_with(|stack| container(web(stack)).host_access = privileged);
    follow(&root, repository()).await.unwrap();
    let error = finish(&begin(&root, "a"), privileged.clone()).await.unwrap_err();
    assert!(error.contains("--allow host-access shop"), "{error}");
    follow_with(&root, repository(), "host-access").await.unwrap();
    finish(&begin(&root, "a"), privileged).await.unwrap();

    let operator = add_operator(&root, &["shop"]).await;
    let remove = RemoveServiceRequest { service: "shop_web".into() };
    assert!(swarm_control::service::remove(&operator, remove).await.is_err());
    assert!(follow(&operator, repository()).await.is_err());
    assert!(follow::sync(&operator, SyncStackRequest { stack: "shop".into() }).await.is_err());
}

#[tokio::test]
async fn repository_uses_only_the_ports_domains_and_networks_that_an_admin_allowed() {
    let root = test_context().await;
    let spec = Some(NetworkSpec { annotations: annotations("shared"), ..Default::default() });
    let request = CreateNetworkRequest { spec: spec.clone() };
    swarm_control::network::create(&root, request).await.unwrap();

    let commit = |port, host: &str| {
        shop_with(|stack| {
            let spec = spec.clone();
            stack.networks.push(NetworkDeclaration { spec, external: true, ..Default::default() });

            let service = web(stack);
            service.endpoint = spec_with_port("", port, PublishMode::Ingress).endpoint;
            service.routes = vec![swarm_spec::route::parse(host).unwrap()];
            let shared = NetworkAttachmentConfig { target: "shared".into(), ..Default::default() };
            service.task.as_mut().unwrap().networks.push(shared);
        })
    };
    follow(&root, repository()).await.unwrap();
    let error = finish(&begin(&root, "a"), commit(8080, "shop.test")).await.unwrap_err();
    assert!(error.contains("--allow port=8080,domain=shop.test,network=shared shop"), "{error}");

    allow(&root, "shop", "port=8080 domain=shop.test network=shared").await;
    finish(&begin(&root, "a"), commit(8080, "shop.test")).await.unwrap();
    assert!(!stored::<Service>(&root, "shop_web").may_reach_node_network());

    let error = finish(&begin(&root, "b"), commit(8081, "bank.test")).await.unwrap_err();
    assert!(error.contains("--allow port=8081,domain=bank.test shop"), "{error}");
}

#[tokio::test]
async fn builds_are_signed_only_if_an_admin_selected_the_repository() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    follow(&root, repository()).await.unwrap();
    resume(&operator).await.unwrap();
    assert!(state(&root).sign_builds);
    follow(&operator, repository()).await.unwrap();
    resume(&root).await.unwrap();
    assert!(!state(&root).sign_builds);
}

#[tokio::test]
async fn repository_needs_a_permission_to_route_every_host() {
    let root = test_context().await;
    let routed = |route: &str| {
        shop_with(|stack| web(stack).routes = vec![swarm_spec::route::parse(route).unwrap()])
    };
    follow_with(&root, repository(), "domain=*").await.unwrap();
    finish(&begin(&root, "a"), routed("shop.test")).await.unwrap();
    let error = finish(&begin(&root, "b"), routed("*")).await.unwrap_err();
    assert!(error.contains("--allow catch-all-routes"), "{error}");
    follow_with(&root, repository(), "catch-all-routes").await.unwrap();
    finish(&begin(&root, "b"), routed("*")).await.unwrap();
}

#[tokio::test]
async fn variables_are_hidden_and_their_change_starts_a_sync() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    let set = |value: &str| {
        let set = [("PASSWORD".to_owned(), value.to_owned())].into();
        Some(VariableChanges { set, remove: Vec::new() })
    };
    let spec = Some(repository());
    let request = FollowStackRequest {
        stack: "shop".into(),
        spec,
        variables: set("a"),
        ..Default::default()
    };
    follow::follow(&root, request).await.unwrap();
    follow(&root, repository()).await.unwrap();
    assert_eq!(get(&root).await.variables, ["PASSWORD"]);

    let object = stored::<Stack>(&root, "shop").into_object();
    let watched = swarm_control::redact::object(&object, None);
    assert!(Stack::from_object(&watched).unwrap().variables.is_none());

    // After an operator's change, builds are no longer signed.
    assert!(state(&root).sign_builds);
    let request = UpdateStackVariablesRequest { stack: "shop".into(), changes: set("b") };
    handlers::variables::update(&operator, request).await.unwrap();
    assert!(state(&root).redeploy && !state(&root).sign_builds);
    assert_eq!(state(&root).requests, 3);
    assert_eq!(stored::<Stack>(&root, "shop").variable_values()["PASSWORD"], "b");
}

#[tokio::test]
async fn admin_follows_only_after_replacing_the_variables_of_operators() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    let follow_with_directory = async |context: &ControlContext, directory: &str| {
        let set = [("DIR".to_owned(), directory.to_owned())].into();
        let request = FollowStackRequest {
            stack: "shop".into(),
            spec: Some(repository()),
            variables: Some(VariableChanges { set, remove: Vec::new() }),
            ..Default::default()
        };
        follow::follow(context, request).await.unwrap();
    };

    follow_with_directory(&operator, "/").await;
    let error = follow(&root, repository()).await.unwrap_err();
    assert!(error.contains("may have set the variables DIR"), "{error}");

    // The admin's own value survives another call and the confirmation.
    follow_with_directory(&root, "/srv").await;
    follow(&root, repository()).await.unwrap();
    allow(&root, "shop", "host-access").await;
    assert_eq!(stored::<Stack>(&root, "shop").variable_values()["DIR"], "/srv");
}

#[tokio::test]
async fn new_unencrypted_url_needs_consent() {
    let root = test_context().await;
    let plain =
        |path: &str| FollowSpec { url: format!("http://example.com/{path}"), ..repository() };
    assert!(follow(&root, plain("a")).await.unwrap_err().contains("--insecure"));

    let spec = Some(plain("a"));
    let request =
        FollowStackRequest { stack: "shop".into(), spec, insecure: true, ..Default::default() };
    follow::follow(&root, request).await.unwrap();
    follow(&root, FollowSpec { prune: true, ..plain("a") }).await.unwrap();
    assert!(follow(&root, plain("b")).await.is_err());
}

#[tokio::test]
async fn revocation_suspends_only_what_the_client_has_set_up() {
    let (root, mut operator) = root_and_operator(&["shop"]).await;
    let client = operator.client.clone().unwrap();
    operator.user.clone_from(&client.name);
    let revoke = async |client: &ApiClient| {
        root.write(|tx| handlers::follow::suspend_followed_by(&root, tx, client)).await.unwrap();
    };

    follow(&operator, repository()).await.unwrap();
    let running = begin(&root, "a");
    revoke(&ApiClient { name: "other".into(), ..client.clone() }).await;
    assert_eq!(state(&root).state(), SyncState::Pending);

    revoke(&client).await;
    assert_eq!(state(&root).state(), SyncState::Suspended);
    assert!(finish(&running, shop("a", "a")).await.unwrap_err().contains("superseded"));
}

#[tokio::test]
async fn operator_resumes_only_what_no_admin_has_suspended() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    let suspend = async |context: &ControlContext| {
        follow::suspend(context, SuspendStackRequest { stack: "shop".into() }).await.unwrap();
    };
    follow(&root, repository()).await.unwrap();

    suspend(&root).await;
    suspend(&operator).await;
    assert!(matches!(resume(&operator).await, Err(ApiError::Denied(_))));
    resume(&root).await.unwrap();

    suspend(&operator).await;
    resume(&operator).await.unwrap();
}
