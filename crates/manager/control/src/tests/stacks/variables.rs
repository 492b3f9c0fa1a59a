//! The stored variables of a stack.

use super::*;

fn set(name: &str, value: &str) -> VariableChanges {
    VariableChanges { set: [(name.to_owned(), value.to_owned())].into(), remove: Vec::new() }
}

async fn change(context: &ControlContext, changes: VariableChanges) -> Result<(), String> {
    let request = UpdateStackVariablesRequest { stack: "shop".into(), changes: Some(changes) };
    handlers::variables::update(context, request).await.map(drop).map_err(|e| e.to_string())
}

async fn revealed(context: &ControlContext) -> Result<Vec<String>, String> {
    let request = RevealStackVariablesRequest { stack: "shop".into(), ..Default::default() };
    let response =
        handlers::variables::reveal(context, request).await.map_err(|e| e.to_string())?;
    Ok(response.variables.unwrap_or_default().values.into_values().collect())
}

#[tokio::test]
async fn variables_outlive_deployments_but_not_a_stack_without_data() {
    let context = test_context().await;
    let variables = Some(set("A", "hunter2"));
    let request = ApplyStackRequest { spec: Some(shop("a", "a")), variables, ..Default::default() };
    assert!(!format!("{request:?}").contains("hunter2"));
    handlers::apply(&context, request).await.unwrap();

    change(&context, set("B", "2")).await.unwrap();
    deploy(&context, shop("b", "b")).await.unwrap();
    roll_back(&context, 1).await.unwrap();
    assert_eq!(get(&context).await.variables, ["A", "B"]);
    assert_eq!(revealed(&context).await.unwrap(), ["hunter2", "2"]);

    let removal = VariableChanges { remove: vec!["A".into()], ..Default::default() };
    change(&context, removal.clone()).await.unwrap();
    assert!(change(&context, removal).await.unwrap_err().contains("has no variable"));
    assert_eq!(revealed(&context).await.unwrap(), ["2"]);

    remove(&context).await.unwrap();
    assert!(revealed(&context).await.unwrap().is_empty());
    assert!(change(&context, set("A", "1")).await.unwrap_err().contains("not found"));
}

#[tokio::test]
async fn invalid_variable_rejects_the_whole_deployment() {
    let context = test_context().await;
    for changes in [set("A B", "hunter2"), set("A", &"hunter2".repeat(10_000))] {
        let spec = Some(shop("a", "a"));
        let request = ApplyStackRequest { spec, variables: Some(changes), ..Default::default() };
        let error = handlers::apply(&context, request).await.unwrap_err().to_string();
        assert!(error.contains("variable") && !error.contains("hunter2"), "{error}");
        assert!(context.store.view().by_name::<Service>("shop_web").is_none());
    }
}

#[tokio::test]
async fn operator_of_another_stack_has_no_access() {
    let (root, operator) = root_and_operator(&["blog"]).await;
    deploy(&root, shop("a", "b")).await.unwrap();
    change(&root, set("A", "1")).await.unwrap();
    for error in [
        change(&operator, set("A", "2")).await.unwrap_err(),
        revealed(&operator).await.unwrap_err(),
    ] {
        assert!(error.ends_with("may only change stack blog"), "{error}");
    }
}

#[tokio::test]
async fn variables_of_operators_do_not_survive_a_confirmation() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    deploy(&root, shop("a", "b")).await.unwrap();
    change(&operator, set("DIR", "/")).await.unwrap();

    let request =
        UpdateStackPolicyRequest { confirm: true, ..allow_request("shop", "host-access") };
    let error = update_policy(&root, request.clone()).await.unwrap_err();
    assert!(error.contains("--env-rm DIR shop"), "{error}");

    let removal = VariableChanges { remove: vec!["DIR".into()], ..Default::default() };
    change(&root, removal).await.unwrap();
    update_policy(&root, request).await.unwrap();
    change(&operator, set("DIR", "/")).await.unwrap_err();
    change(&root, set("DIR", "/srv")).await.unwrap();
}
