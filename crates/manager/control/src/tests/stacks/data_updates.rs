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
async fn name_follows_new_data_and_rollback_restores_old_data() {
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

    let rollback =
        UpdateServiceRequest { service_id: "a".into(), rollback: true, ..Default::default() };
    service::update(&context, rollback).await.unwrap();
    assert_eq!(mounted(&context, "a"), "hidden in key");
    let again = update(&context, "key", "new").await.unwrap();
    assert_eq!((again.created, again.services.len()), (false, 1));
    assert_eq!(mounted(&context, "a"), "new in key");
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
    assert_eq!(web_files(&context), ["one", "config"]);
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
