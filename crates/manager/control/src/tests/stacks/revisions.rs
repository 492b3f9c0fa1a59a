//! Stack revisions: rotation, rollback, diffs and garbage collection.

use swarm_api::id::Id;

use super::*;

fn fields(changes: &[ObjectChange]) -> Vec<String> {
    let fields = changes.iter().flat_map(|change| &change.fields);
    fields.map(|field| format!("{}: {} -> {}", field.path, field.before(), field.after())).collect()
}

#[tokio::test]
async fn rollback_restores_services_secrets_and_configs() {
    let context = test_context().await;
    let mut first = shop("key 1", "conf 1");
    first.services.push(declare(spec("shop_old")));
    deploy(&context, first).await.unwrap();
    assert_eq!(roll_back(&context, 0).await.unwrap_err(), "stack shop has no previous revision");
    let mut second = shop("key 2", "conf 2");
    second.services.push(declare(spec("shop_new")));
    deploy(&context, second).await.unwrap();
    assert_eq!(web_files(&context), ["key 2", "conf 2"]);
    assert_eq!(names::<Secret>(&context), ["shop_key", "shop_key-2"]);

    // Revision 1 was replaced before its tasks ran.
    assert!(
        roll_back(&context, 0).await.unwrap_err().contains("no other revision that has worked")
    );
    assert_eq!(roll_back(&context, 1).await.unwrap().revision, 3);
    assert_eq!(web_files(&context), ["key 1", "conf 1"]);
    assert_eq!(names::<Service>(&context), ["shop_old", "shop_web"]);
    let request = DiffStackRequest { stack: "shop".into(), from: 1, to: 3 };
    assert_eq!(handlers::compare(&context, request).await.unwrap().changes, []);
    roll_back(&context, 2).await.unwrap();
    assert_eq!(web_files(&context), ["key 2", "conf 2"]);
    let actions: Vec<String> =
        get(&context).await.revisions.into_iter().map(|r| r.action).collect();
    assert_eq!(actions, ["deploy", "deploy", "rollback to 1", "rollback to 2"]);
    assert!(roll_back(&context, 9).await.unwrap_err().ends_with("revisions: 1, 2, 3, 4"));
}

#[tokio::test]
async fn revision_includes_services_that_were_not_pruned() {
    let context = test_context().await;
    deploy(&context, shop_with(|s| s.services.push(declare(spec("shop_old"))))).await.unwrap();
    let request =
        ApplyStackRequest { spec: Some(shop("new", "new")), prune: false, ..Default::default() };
    handlers::apply(&context, request).await.unwrap();
    deploy(&context, shop("new", "new")).await.unwrap();
    assert_eq!(names::<Service>(&context), ["shop_web"]);
    roll_back(&context, 2).await.unwrap();
    assert_eq!(names::<Service>(&context), ["shop_old", "shop_web"]);
}

#[tokio::test]
async fn external_changes_are_reported_and_can_be_undone() {
    let context = test_context().await;
    deploy(&context, shop("a", "b")).await.unwrap();
    edit_web(&context, |spec| container(spec).image = "nginx:2".into()).await;
    assert!(get(&context).await.modified);
    let request = DiffStackRequest { stack: "shop".into(), ..Default::default() };
    let changes = handlers::compare(&context, request).await.unwrap().changes;
    assert_eq!(fields(&changes), ["task.container.image: nginx -> nginx:2"]);
    // The edit has superseded revision 1 before it had a result, so this is another attempt.
    assert_eq!(roll_back(&context, 1).await.unwrap().revision, 2);
    assert!(!get(&context).await.modified);
}

#[tokio::test]
async fn dry_run_reports_fields_and_writes_nothing() {
    let context = test_context().await;
    deploy(&context, shop("old secret", "config")).await.unwrap();
    let version = context.store.view().version();
    let mut stack = shop("hunter2", "config");
    container(web(&mut stack)).env.push("MODE=fast".into());
    let request = ApplyStackRequest { spec: Some(stack), prune: false, ..Default::default() };
    let change = Some(simulate_change_request::Change::ApplyStack(request));
    let request = SimulateChangeRequest { change, validate_only: false };
    let changes = dry_run::simulate(&context, request).await.unwrap().stack.unwrap().changes;
    assert_eq!(summary(&changes), ["Created shop_key-2", "Updated shop_web"]);
    let expected = [
        "task.container.env.MODE:  -> fast",
        "task.container.secrets[0].secret_name: shop_key -> shop_key-2",
    ];
    assert_eq!(fields(&changes), expected);
    assert_eq!(context.store.view().version(), version);
}

#[tokio::test]
async fn versions_are_collected_when_nothing_can_restore_them() {
    let context = test_context().await;
    let data = b"x".to_vec();
    let manual =
        SecretSpec { annotations: labeled("shop_manual", "shop"), data, ..Default::default() };
    secret::create(&context, CreateSecretRequest { spec: Some(manual) }).await.unwrap();
    deploy(&context, shop("1", "1")).await.unwrap();
    let spec = stored::<Service>(&context, "shop_web").task_spec().cloned().map(Into::into);
    let task = Task { id: "t1".into(), spec, ..Task::default() };
    context.write(|tx| Ok(tx.create(task.clone())?)).await.unwrap();
    for number in 2..=13 {
        deploy(&context, shop(&number.to_string(), "1")).await.unwrap();
    }
    assert!(get(&context).await.revisions.iter().map(|r| r.number).eq(4..=13));
    let view = context.store.view();
    assert_eq!(view.count::<StackManifest>(), 10);
    let stored_data = |view: &swarm_raft_store::View, data: &str| {
        view.all::<Secret>().any(|secret| secret.spec.as_ref().unwrap().data == data.as_bytes())
    };
    // The task uses version 1, the service's history has version 3, and no deployment declared the
    // last secret.
    let retained = ["1", "2", "3", "4", "x"].map(|data| stored_data(&view, data));
    assert_eq!(retained, [true, false, true, true, true]);
    context.write(|tx| Ok(tx.remove::<Task>(Id::new("t1"))?)).await.unwrap();
    let result = deploy(&context, shop("13", "1")).await.unwrap();
    assert_eq!((result.revision, summary(&result.changes)), (13, vec!["Removed shop_key".into()]));
    roll_back(&context, 4).await.unwrap();
    assert_eq!(web_files(&context), ["4", "1"]);
}

#[tokio::test]
async fn revision_retains_version_that_no_service_references() {
    let context = test_context().await;
    deploy(&context, shop("a", "b")).await.unwrap();
    let services = vec![declare(spec("shop_other"))];
    deploy(&context, StackSpec { name: "shop".into(), services, ..Default::default() })
        .await
        .unwrap();
    roll_back(&context, 1).await.unwrap();
    assert_eq!(web_files(&context), ["a", "b"]);
}

#[tokio::test]
async fn empty_sections_from_docker_clients_are_not_changes() {
    let context = test_context().await;
    deploy(&context, shop("a", "b")).await.unwrap();
    let spec_version = stored::<Service>(&context, "shop_web").spec_version;
    edit_web(&context, |spec| {
        container(spec).privileges = Some(Privileges::default());
        let task = spec.task.as_mut().unwrap();
        task.placement = Some(Placement::default());
        task.resources.get_or_insert_default().limits = Some(Resources::default());
    })
    .await;
    assert_eq!(stored::<Service>(&context, "shop_web").spec_version, spec_version);
    assert!(!get(&context).await.modified);
    let result = deploy(&context, shop("a", "b")).await.unwrap();
    assert_eq!((result.revision, result.services[0].action), (1, None));
}

#[tokio::test]
async fn rollback_rejects_recreated_external_secret() {
    let context = test_context().await;
    let create = || {
        let (annotations, data) = (annotations("shop_key"), b"x".to_vec());
        let spec = Some(SecretSpec { annotations, data, ..Default::default() });
        secret::create(&context, CreateSecretRequest { spec })
    };
    create().await.unwrap();
    deploy(&context, shop_with(|stack| stack.secrets[0].external = true)).await.unwrap();
    edit_web(&context, |spec| container(spec).secrets.clear()).await;
    secret::remove(
        &context,
        RemoveSecretRequest { secret: "shop_key".into(), may_remove_stack: false },
    )
    .await
    .unwrap();
    create().await.unwrap();
    let error = roll_back(&context, 1).await.unwrap_err();
    assert_eq!(error, "secret shop_key was removed: deploy the stack again instead");
}
