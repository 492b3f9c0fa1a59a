//! Stack requests by operators and viewers.

use swarm_api::container::mount;

use super::*;

fn viewer(root: &ControlContext) -> ControlContext {
    let mut viewer =
        ControlContext::new(root.store.clone(), Managers::Standalone, root.clock.clone());
    viewer.client = Some(ApiClient { id: "viewer".into(), ..ApiClient::default() });
    viewer
}

async fn root_and_shop_operator() -> (ControlContext, ControlContext) {
    let (root, mut operator) = root_and_operator(&["shop"]).await;
    operator.client.as_mut().unwrap().id = "ci".into();
    (root, operator)
}

#[tokio::test]
async fn operator_cannot_change_other_stacks() {
    let (root, operator) = root_and_operator(&["blog"]).await;
    deploy(&root, shop("a", "b")).await.unwrap();
    for error in [
        deploy(&operator, shop("a", "b")).await.unwrap_err(),
        roll_back(&operator, 1).await.unwrap_err(),
        remove(&operator).await.unwrap_err(),
    ] {
        assert!(error.ends_with("may only change stack blog"), "{error}");
    }
    let services = vec![declare(spec("shop_api"))];
    let blog = StackSpec { name: "blog".into(), services, ..Default::default() };
    assert!(deploy(&operator, blog).await.unwrap_err().contains("must start with blog_"));
}

#[tokio::test]
async fn stack_deploy_is_not_an_oracle_for_foreign_secrets() {
    let (root, operator) = root_and_shop_operator().await;
    // The secret has the declared name, but belongs to no stack.
    create_secret(&root, "shop_key").await;
    let simulate = async |guess: &str| {
        let request =
            ApplyStackRequest { spec: Some(shop(guess, "b")), prune: false, ..Default::default() };
        let change = Some(simulate_change_request::Change::ApplyStack(request));
        let request = SimulateChangeRequest { change, validate_only: true };
        dry_run::simulate(&operator, request).await.unwrap().stack.unwrap().changes
    };
    assert_eq!(simulate("hidden").await, simulate("wrong").await);
}

#[tokio::test]
async fn stack_rollback_is_subject_to_policy_and_quota() {
    let (root, operator) = root_and_shop_operator().await;
    let prioritized = shop_with(|stack| web(stack).priority = 1);
    allow(&root, "shop", "priority").await;
    deploy(&root, prioritized).await.unwrap();
    let mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas: 600 }));
    deploy(&root, shop_with(|stack| web(stack).mode = mode)).await.unwrap();
    deploy(&root, shop("a", "b")).await.unwrap();
    let revoke = vec!["priority".to_owned()];
    let request = UpdateStackPolicyRequest { revoke, ..allow_request("shop", "") };
    update_policy(&root, request).await.unwrap();
    assert!(roll_back(&operator, 1).await.unwrap_err().contains("--allow priority"));
    assert!(roll_back(&operator, 2).await.unwrap_err().contains("replicas 600, limit 500"));
}

#[tokio::test]
async fn revisions_count_toward_size_quota() {
    let (root, operator) = root_and_shop_operator().await;
    let quota = Some(StackQuota { size_bytes: Some(150_000), ..StackQuota::default() });
    let request = UpdateStackPolicyRequest { quota, ..allow_request("shop", "") };
    update_policy(&root, request).await.unwrap();
    let with_large_source = |data: &str| {
        let mut stack = shop(data, data);
        stack.sources[0].text = "#".repeat(100_000);
        stack
    };
    deploy(&operator, with_large_source("a")).await.unwrap();
    let error = deploy(&operator, with_large_source("b")).await.unwrap_err();
    assert!(error.contains("quota of stack shop would be exceeded"), "{error}");
}

#[tokio::test]
async fn admin_rollback_keeps_restrictions_of_operator_service() {
    let (root, operator) = root_and_shop_operator().await;
    deploy(&operator, shop("a", "b")).await.unwrap();
    let original = stored::<Service>(&root, "shop_web");
    assert!(original.is_restricted() && !original.image_access.is_empty());
    deploy(&root, shop_with(|stack| stack.services = vec![declare(spec("shop_api"))]))
        .await
        .unwrap();
    roll_back(&root, 1).await.unwrap();
    let restored = stored::<Service>(&root, "shop_web");
    assert_eq!(
        (restored.spec, restored.restrictions, restored.image_access),
        (original.spec, original.restrictions, original.image_access)
    );
}

#[tokio::test]
async fn only_operators_of_the_stack_read_the_sources_of_an_admin() {
    let (root, mut operator) = root_and_shop_operator().await;
    deploy(&root, shop("a", "b")).await.unwrap();
    assert_eq!(get(&operator).await.sources.len(), 1);
    assert_eq!(get(&viewer(&root)).await.sources.len(), 0);

    operator.client.as_mut().unwrap().stacks = vec!["blog".into()];
    assert_eq!(get(&operator).await.sources.len(), 0);
}

#[tokio::test]
async fn stack_history_hides_credentials_and_sources() {
    let (root, operator) = root_and_shop_operator().await;
    deploy(&operator, shop("a", "b")).await.unwrap();
    assert_eq!(get(&operator).await.sources.len(), 1);
    assert_eq!(get(&operator).await.profiles, ["debug"]);
    let stack = shop_with(|stack| {
        let options = [("type", "cifs"), ("device", "//server/share"), ("o", "password=hunter2")];
        let container = container(web(stack));
        container.env.push("TOKEN=sesame".into());
        container.args.push("--token=sesame".into());
        container.mounts.push(Mount {
            r#type: mount::Type::Volume.into(),
            source: "shop_share".into(),
            target: "/share".into(),
            volume_driver_opts: options.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
            ..Mount::default()
        });
    });
    allow(&root, "shop", "host-access").await;
    deploy(&root, stack).await.unwrap();
    // The operator's context is older than the host access, so it stands for one that may change
    // the stack.
    let viewer = viewer(&root);
    for (context, is_admin, may_change) in
        [(&root, true, true), (&operator, false, true), (&viewer, false, false)]
    {
        let request = DiffStackRequest { stack: "shop".into(), from: 1, to: 2 };
        let diff = format!("{:?}", handlers::compare(context, request).await.unwrap());
        assert!(diff.contains("env.TOKEN"), "{diff}");
        assert_eq!((diff.contains("hunter2"), diff.contains("sesame")), (is_admin, may_change));
        assert_eq!(get(context).await.sources.len(), usize::from(is_admin));
    }
}
