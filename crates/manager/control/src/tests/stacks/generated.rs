//! The storage of generated variables.

use super::*;

/// Returns `shop` as a client converts it that has `value` for the generated variable `PASSWORD`.
fn shop_with_password(value: &str) -> StackSpec {
    shop_with(|stack| {
        container(web(stack)).env = vec![format!("PASSWORD={value}")];
        stack.inputs = Some(StackInputs {
            variables: [("PASSWORD".to_owned(), value.to_owned())].into(),
            generated_variables: vec!["PASSWORD".into()],
            ..StackInputs::default()
        });
    })
}

fn stored_password(context: &ControlContext) -> Option<String> {
    stored::<Stack>(context, "shop").variable_values().remove("PASSWORD")
}

async fn change(context: &ControlContext, changes: VariableChanges) {
    let request = UpdateStackVariablesRequest { stack: "shop".into(), changes: Some(changes) };
    handlers::variables::update(context, request).await.unwrap();
}

#[tokio::test]
async fn only_the_first_of_two_deployments_stores_its_value() {
    let context = test_context().await;
    deploy(&context, shop_with_password("hunter1")).await.unwrap();

    let version = context.store.view().version();
    let error = deploy(&context, shop_with_password("hunter2")).await.unwrap_err();
    assert!(error.contains("another value for the generated variable PASSWORD"), "{error}");
    assert!(!error.contains("hunter"), "{error}");

    deploy(&context, shop_with_password("hunter1")).await.unwrap();
    assert_eq!(context.store.view().version(), version);
    assert_eq!(stored_password(&context).as_deref(), Some("hunter1"));
}

#[tokio::test]
async fn removed_value_is_not_generated_again_but_can_be_set() {
    let context = test_context().await;
    deploy(&context, shop_with_password("hunter1")).await.unwrap();

    let remove = vec!["PASSWORD".to_owned()];
    change(&context, VariableChanges { remove, ..Default::default() }).await;
    let error = deploy(&context, shop_with_password("hunter2")).await.unwrap_err();
    assert!(error.contains("is not generated again"), "{error}");

    let set = [("PASSWORD".to_owned(), "hunter2".to_owned())].into();
    change(&context, VariableChanges { set, ..Default::default() }).await;
    deploy(&context, shop_with_password("hunter2")).await.unwrap();
}

#[tokio::test]
async fn rollback_to_a_revision_without_the_value_keeps_it() {
    let context = test_context().await;
    let inputs = StackInputs { unset_variables: vec!["PASSWORD".into()], ..Default::default() };
    deploy(&context, shop_with(|stack| stack.inputs = Some(inputs))).await.unwrap();
    deploy(&context, shop_with_password("hunter1")).await.unwrap();

    roll_back(&context, 1).await.unwrap();

    assert_eq!(stored_password(&context).as_deref(), Some("hunter1"));
}

#[tokio::test]
async fn value_of_a_commit_is_not_stored_and_is_not_replaced_by_omission() {
    let context = test_context().await;
    let mut committed = shop_with_password("hunter1");
    committed.inputs.as_mut().unwrap().committed_variables.push("PASSWORD".into());
    deploy(&context, committed).await.unwrap();
    assert_eq!(stored_password(&context), None);

    let error = deploy(&context, shop_with_password("hunter2")).await.unwrap_err();
    assert!(error.contains("is not generated again"), "{error}");
}
