//! Deployments from an editor: preconditions, and secrets and configs without data.

use super::*;

async fn apply(
    context: &ControlContext,
    request: ApplyStackRequest,
) -> Result<StackResult, String> {
    let response = handlers::apply(context, request).await;
    response.map(|response| response.result.unwrap()).map_err(|error| error.to_string())
}

#[tokio::test]
async fn change_is_rejected_if_stack_differs_from_expected_state() {
    let context = test_context().await;
    let initial = deploy(&context, shop("a", "a")).await.unwrap().base_state;
    let current = deploy(&context, shop("a", "a")).await.unwrap().base_state;
    let request = |state: &str| ApplyStackRequest {
        spec: Some(shop("a", "b")),
        expected_state: state.to_owned(),
        ..Default::default()
    };
    let error = apply(&context, request(&initial)).await.unwrap_err();
    assert!(error.contains("has changed since the preview"), "{error}");
    assert_eq!(apply(&context, request(&current)).await.unwrap().revision, 2);
    let stale = RollbackStackRequest {
        stack: "shop".into(),
        revision: 1,
        expected_state: current,
        ..Default::default()
    };
    assert!(handlers::roll_back(&context, stale).await.is_err());

    // A label does not affect tasks, so it does not change the spec version.
    let current = deploy(&context, shop("a", "b")).await.unwrap().base_state;
    edit_web(&context, |spec| {
        spec.annotations.as_mut().unwrap().labels.insert("a".into(), "b".into());
    })
    .await;
    assert!(apply(&context, request(&current)).await.is_err());
}

#[tokio::test]
async fn omitted_data_keeps_version_in_use() {
    let context = test_context().await;
    let request = |keep_omitted_files| ApplyStackRequest {
        spec: Some(shop("", "")),
        keep_omitted_files,
        ..Default::default()
    };
    let error = apply(&context, request(true)).await.unwrap_err();
    assert!(error.contains("the data of secret shop_key is required"), "{error}");
    deploy(&context, shop("old", "old")).await.unwrap();
    deploy(&context, shop("new", "new")).await.unwrap();
    assert_eq!(apply(&context, request(true)).await.unwrap().changes, []);
    roll_back(&context, 1).await.unwrap();
    assert_eq!(apply(&context, request(true)).await.unwrap().changes, []);
    assert!(apply(&context, request(false)).await.is_err());
}
