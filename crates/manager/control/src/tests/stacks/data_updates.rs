//! Updates of the data of secrets and configs.

use super::*;

async fn update(
    context: &ControlContext,
    name: &str,
    data: &str,
) -> Result<UpdateDataResponse, String> {
    let request = UpdateSecretDataRequest { secret: name.into(), data: data.into(), sops: None };
    secret::update_data(context, request).await.map_err(|error| error.to_string())
}

async fn create_user(context: &ControlContext, name: &str, secret: &str) {
    let mut service = spec(name);
    let reference = SecretReference { secret_name: secret.into(), ..Default::default() };
    container(&mut service).secrets.push(reference);
    create_service(context, service).await.unwrap();
}

/// Returns the data and the file name of the service's first secret.
fn mounted(context: &ControlContext, service: &str) -> String {
    let mut spec = stored::<Service>(context, service).spec.unwrap();
    let reference = container(&mut spec).secrets.remove(0);
    let secret = context.store.view().get::<Secret>(reference.secret_id()).cloned().unwrap();
    let data = String::from_utf8(secret.spec.unwrap().data).unwrap();
    format!("{data} in {}", reference.file.unwrap().name)
}

#[tokio::test]
async fn name_follows_new_data_and_rollback_keeps_it() {
    let context = test_context().await;
    create_secret(&context, "key").await;
    create_user(&context, "a", "key").await;
    let unchanged = update(&context, "key", "hidden").await.unwrap();
    assert!(!unchanged.created && unchanged.services.is_empty());

    let retried = with_request_id(&context, "update_secret_data", "r1");
    let response = update(&retried, "key", "new").await.unwrap();
    assert_eq!(update(&retried, "key", "new").await.unwrap(), response);
    create_user(&context, "b", "key").await;
    assert_eq!([mounted(&context, "a"), mounted(&context, "b")], ["new in key", "new in key"]);
    assert_eq!(names::<Secret>(&context), ["key", "key.old"]);

    let rollback = |rollback_to| UpdateServiceRequest {
        service_id: "a".into(),
        rollback: true,
        rollback_to,
        ..Default::default()
    };
    let error = service::update(&context, rollback(0)).await.unwrap_err().to_string();
    assert!(error.contains("differs only in the replaced data of secret key"), "{error}");

    let service = stored::<Service>(&context, "a");
    let mut edited = service.spec.clone().unwrap();
    container(&mut edited).image = "nginx:2".into();
    service::update(&context, update_request(&service, edited)).await.unwrap();
    service::update(&context, rollback(1)).await.unwrap();
    assert_eq!(mounted(&context, "a"), "new in key");
    assert_eq!(stored::<Service>(&context, "a").container().unwrap().image, "nginx");
}

#[tokio::test]
async fn replaced_secret_returns_only_on_request() {
    let context = test_context().await;
    deploy(&context, shop("leaked", "config")).await.unwrap();
    update(&context, "shop_key", "new").await.unwrap();

    let request = RollbackStackRequest {
        stack: "shop".into(),
        revision: 1,
        restore_secrets: true,
        ..Default::default()
    };
    handlers::roll_back(&context, request).await.unwrap();
    assert_eq!(web_files(&context)[0], "leaked");
    assert_eq!(deploy(&context, shop("leaked", "config")).await.unwrap().changes, []);

    // The record outlasts the replaced version, and other data in the file.
    update(&context, "shop_key", "new").await.unwrap();
    for round in 0..30 {
        let result = deploy(&context, shop("leaked", &round.to_string())).await.unwrap();
        assert!(result.warnings.concat().contains("secret shop_key keeps the data"), "{result:?}");
        assert_eq!(web_files(&context)[0], "new");
    }
    for (in_file, expected) in [("newer", "newer"), ("leaked", "newer")] {
        deploy(&context, shop(in_file, "config")).await.unwrap();
        assert_eq!(web_files(&context)[0], expected);
    }

    update(&context, "shop_key", "leaked").await.unwrap();
    deploy(&context, shop("leaked", "config")).await.unwrap();
    assert_eq!(web_files(&context)[0], "leaked");
}

#[tokio::test]
async fn rollback_keeps_the_new_data_of_an_external_secret() {
    let context = test_context().await;
    create_secret(&context, "shop_key").await;
    deploy(&context, shop_with(|stack| stack.secrets[0].external = true)).await.unwrap();
    update(&context, "shop_key", "new").await.unwrap();

    let result = roll_back(&context, 1).await.unwrap();

    assert_eq!(web_files(&context)[0], "new");
    assert!(result.warnings.concat().contains("--restore-secrets"), "{result:?}");
}

#[tokio::test]
async fn replaced_config_stays_until_the_file_changes() {
    let context = test_context().await;
    deploy(&context, shop("key", "one")).await.unwrap();
    let request = UpdateConfigDataRequest { config: "shop_conf".into(), data: "fix".into() };
    config::update_data(&context, request).await.unwrap();

    for (in_file, expected) in [("one", "fix"), ("two", "two"), ("one", "one")] {
        deploy(&context, shop("key", in_file)).await.unwrap();
        assert_eq!(web_files(&context)[1], expected);
    }
}

#[tokio::test]
async fn update_does_not_run_a_completed_job_again() {
    let context = test_context().await;
    let job = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
    let mode = Some(service_spec::Mode::ReplicatedJob(job));
    deploy(&context, shop_with(|stack| web(stack).mode = mode)).await.unwrap();
    let mut completed = stored::<Service>(&context, "shop_web");
    let run = JobRun { iteration: 1, state: RunState::Complete.into(), ..JobRun::default() };
    completed.job_status.get_or_insert_default().runs = vec![run];
    context.write(|tx| Ok(tx.update(completed.clone())?)).await.unwrap();

    update(&context, "shop_key", "new").await.unwrap();

    assert_eq!(web_files(&context)[0], "new");
    assert_eq!(stored::<Service>(&context, "shop_web").job_status, completed.job_status);
}

#[tokio::test]
async fn old_versions_are_removed() {
    let context = test_context().await;
    create_secret(&context, "key").await;
    update(&context, "key", "unused").await.unwrap();
    assert_eq!(names::<Secret>(&context), ["key"]);
    create_user(&context, "a", "key").await;
    for round in 0..30 {
        update(&context, "key", &round.to_string()).await.unwrap();
    }
    assert!(names::<Secret>(&context).len() <= 12, "{:?}", names::<Secret>(&context));
    service::remove(&context, RemoveServiceRequest { service: "a".into() }).await.unwrap();
    secret::remove(&context, RemoveSecretRequest { secret: "key".into(), may_remove_stack: false })
        .await
        .unwrap();
    assert!(names::<Secret>(&context).is_empty());
}

#[tokio::test]
async fn update_reaches_rotated_version_and_records_revision() {
    let context = test_context().await;
    deploy(&context, shop("one", "config")).await.unwrap();
    deploy(&context, shop("two", "config")).await.unwrap();
    assert!(!update(&context, "shop_key", "two").await.unwrap().created);
    update(&context, "shop_key", "three").await.unwrap();
    let request = UpdateConfigDataRequest { config: "shop_conf".into(), data: "other".into() };
    config::update_data(&context, request).await.unwrap();
    assert_eq!(web_files(&context), ["three", "other"]);
    let stack = get(&context).await;
    assert_eq!(
        (stack.revisions[2].action.as_str(), stack.modified),
        ("update secret shop_key", false)
    );
    assert_eq!(deploy(&context, shop("three", "other")).await.unwrap().services[0].action, None);
    roll_back(&context, 1).await.unwrap();
    assert_eq!(web_files(&context), ["three", "config"]);
    assert!(remove(&context).await.unwrap().errors.is_empty());
    assert!(names::<Secret>(&context).is_empty());
}

#[tokio::test]
async fn operator_updates_secret_only_if_it_may_change_every_user() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    create_secret(&root, "foreign").await;
    for guess in ["hidden", "wrong"] {
        assert!(update(&operator, "foreign", guess).await.unwrap_err().contains("may only change"));
    }
    deploy(&operator, shop("one", "config")).await.unwrap();
    update(&operator, "shop_key", "two").await.unwrap();
    create_user(&root, "outside", "shop_key").await;
    let error = update(&operator, "shop_key", "three").await.unwrap_err();
    assert!(error.contains("service outside"), "{error}");
    assert_eq!(web_files(&root)[0], "two");
}
