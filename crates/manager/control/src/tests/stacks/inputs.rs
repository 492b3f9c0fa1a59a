//! The inputs that revisions record, and what a deployment or rollback keeps.

use swarm_api::cluster::version::MinorVersion;

use super::*;
use crate::testing::volumes::{add_nodes, add_volume, edit, with_mounts};

/// Returns `shop`, whose environment has the value of the variable `PASSWORD`.
fn shop_with_password(value: Option<&str>) -> StackSpec {
    let mut inputs = StackInputs::default();
    match value {
        Some(value) => inputs.variables = [("PASSWORD".to_owned(), value.to_owned())].into(),
        None => inputs.unset_variables.push("PASSWORD".into()),
    }
    shop_with(|stack| {
        container(web(stack)).env = vec![format!("PASSWORD={}", value.unwrap_or_default())];
        stack.inputs = Some(inputs);
    })
}

async fn change(context: &ControlContext, changes: VariableChanges) {
    let request = UpdateStackVariablesRequest { stack: "shop".into(), changes: Some(changes) };
    handlers::variables::update(context, request).await.unwrap();
}

fn password(value: &str) -> VariableChanges {
    VariableChanges { set: [("PASSWORD".to_owned(), value.to_owned())].into(), remove: Vec::new() }
}

async fn reveal(context: &ControlContext) -> RevealStackVariablesResponse {
    let request = RevealStackVariablesRequest { stack: "shop".into(), ..Default::default() };
    handlers::variables::reveal(context, request).await.unwrap()
}

#[tokio::test]
async fn variable_that_had_a_value_must_be_set_or_unset() {
    let context = test_context().await;
    deploy(&context, shop_with_password(None)).await.unwrap();
    deploy(&context, shop_with_password(Some("hunter2"))).await.unwrap();
    assert_eq!(get(&context).await.recorded_variables, ["PASSWORD"]);

    let error = deploy(&context, shop_with_password(None)).await.unwrap_err();
    assert!(error.starts_with("variable PASSWORD had a value in stack shop"), "{error}");
    assert!(error.contains("--env-rm PASSWORD shop") && !error.contains("hunter2"), "{error}");

    change(&context, VariableChanges { remove: vec!["PASSWORD".into()], ..Default::default() })
        .await;
    deploy(&context, shop_with_password(None)).await.unwrap();

    // The removal has covered only one deployment.
    deploy(&context, shop_with_password(Some("hunter2"))).await.unwrap();
    deploy(&context, shop_with_password(None)).await.unwrap_err();
}

#[tokio::test]
async fn empty_value_must_be_stored_on_purpose() {
    let context = test_context().await;
    deploy(&context, shop_with_password(Some("hunter2"))).await.unwrap();

    let error = deploy(&context, shop_with_password(Some(""))).await.unwrap_err();
    assert!(error.contains("is empty or not set now"), "{error}");

    change(&context, password("")).await;
    deploy(&context, shop_with_password(Some(""))).await.unwrap();
}

#[tokio::test]
async fn rollback_keeps_a_manual_scale_and_names_a_restored_secret() {
    let context = test_context().await;
    for secret in ["one", "two"] {
        let inputs =
            StackInputs { default_replicas: vec!["shop_web".into()], ..Default::default() };
        deploy(&context, StackSpec { inputs: Some(inputs), ..shop(secret, "a") }).await.unwrap();
    }
    edit_web(&context, |spec| assert!(spec.set_replicas(3))).await;

    let result = roll_back(&context, 1).await.unwrap();

    assert_eq!(stored::<Service>(&context, "shop_web").replicas(), Some(3));
    assert!(result.warnings.concat().contains("their earlier data: shop_key"), "{result:?}");
}

#[tokio::test]
async fn optional_file_that_had_values_must_exist() {
    let context = test_context().await;
    let files = [("app.env".to_owned(), "A=1".to_owned())].into();
    let present = Some(StackInputs { files, ..StackInputs::default() });
    deploy(&context, shop_with(|stack| stack.inputs = present)).await.unwrap();

    let missing = Some(StackInputs { missing_files: vec!["app.env".into()], ..Default::default() });
    let error = deploy(&context, shop_with(|stack| stack.inputs = missing)).await.unwrap_err();
    assert!(error.contains("deployed with app.env, which is missing now"), "{error}");
}

#[tokio::test]
async fn rollback_restores_the_stored_variables() {
    let context = test_context().await;
    deploy(&context, shop_with_password(None)).await.unwrap();
    for value in ["right", "wrong"] {
        change(&context, password(value)).await;
        deploy(&context, shop_with_password(Some(value))).await.unwrap();
    }

    roll_back(&context, 2).await.unwrap();
    let revealed = reveal(&context).await;
    assert_eq!(revealed.variables.unwrap().values["PASSWORD"], "right");
    assert_eq!(revealed.inputs.unwrap().variables["PASSWORD"], "right");

    roll_back(&context, 1).await.unwrap();
    assert_eq!(reveal(&context).await.variables, Some(StackVariables::default()));
}

#[tokio::test]
async fn values_of_an_operator_do_not_reach_a_stack_with_host_access() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    deploy(&operator, shop_with_password(Some("/"))).await.unwrap();
    let request =
        UpdateStackPolicyRequest { confirm: true, ..allow_request("shop", "host-access") };
    update_policy(&root, request).await.unwrap();
    let view = root.store.view();
    let fallback = handlers::inputs_for_sync(&view, view.by_name::<Stack>("shop").unwrap());
    assert!(fallback.variables.is_empty());

    change(&root, password("/srv")).await;
    deploy(&root, shop_with_password(Some("/srv"))).await.unwrap();
    roll_back(&root, 1).await.unwrap();
    assert_eq!(reveal(&root).await.variables.unwrap().values["PASSWORD"], "/srv");
}

#[tokio::test]
async fn revision_of_the_first_release_gets_its_record_without_a_change() {
    let context = test_context().await;
    let set_version = async |version: MinorVersion| {
        edit::<Cluster>(&context, "c1", |cluster| cluster.cluster_version = version.to_string())
            .await;
    };
    set_version(MinorVersion::FIRST).await;
    deploy(&context, shop_with_password(Some("one"))).await.unwrap();
    deploy(&context, shop_with_password(Some("two"))).await.unwrap();
    assert_eq!(reveal(&context).await.inputs, None);

    set_version(MinorVersion::of_binary()).await;
    roll_back(&context, 1).await.unwrap();
    let result = deploy(&context, shop_with_password(Some("one"))).await.unwrap();
    assert_eq!((result.revision, result.changes.len()), (3, 0));
    assert_eq!(reveal(&context).await.inputs.unwrap().variables["PASSWORD"], "one");
}

#[tokio::test]
async fn recorded_values_are_in_no_event_or_debug_output() {
    let context = test_context().await;
    let mut stack = shop_with_password(Some("hunter2"));
    container(web(&mut stack)).env.clear();
    deploy(&context, stack).await.unwrap();

    let view = context.store.view();
    let manifest = view.all::<StackManifest>().next().unwrap();
    assert!(manifest.inputs.is_some() && !format!("{manifest:?}").contains("hunter2"));
    let event = redact::object(&manifest.clone().into_object(), None);
    assert_eq!(StackManifest::from_object(&event).unwrap().inputs, None);
}

#[tokio::test]
async fn omitted_replicas_do_not_scale_down() {
    let context = test_context().await;
    let omitted = StackInputs { default_replicas: vec!["shop_web".into()], ..Default::default() };
    deploy(&context, shop("a", "a")).await.unwrap();

    for (scaled, inputs, expected) in
        [(4, omitted.clone(), 4), (0, omitted, 1), (4, StackInputs::default(), 1)]
    {
        edit_web(&context, |spec| assert!(spec.set_replicas(scaled))).await;
        deploy(&context, shop_with(|stack| stack.inputs = Some(inputs))).await.unwrap();
        assert_eq!(stored::<Service>(&context, "shop_web").replicas(), Some(expected));
    }
}

#[tokio::test]
async fn rollback_keeps_the_protection_of_a_volume() {
    let context = test_context().await;
    add_nodes(&context).await;
    add_volume(&context, "data").await;
    let stack = |image: &str, mount: &str| {
        let mut db = with_mounts("shop_db", 1, &[mount]);
        container(&mut db).image = image.into();
        StackSpec { name: "shop".into(), services: vec![declare(db)], ..Default::default() }
    };
    let protected = "src=data,volume-label=swarm.backup.target=s3,\
                     volume-label=swarm.backup.schedule=@daily,volume-label=swarm.standby.every=1m";
    deploy(&context, stack("db:1", "src=data")).await.unwrap();
    deploy(&context, stack("db:2", protected)).await.unwrap();
    let before = stored::<Service>(&context, "shop_db");

    let result = roll_back(&context, 1).await.unwrap();

    let after = stored::<Service>(&context, "shop_db");
    assert_eq!(after.container().unwrap().image, "db:1");
    assert_eq!(after.container().unwrap().mounts, before.container().unwrap().mounts);
    assert!(result.warnings.concat().contains("volume data keeps its backups"), "{result:?}");
}
