//! User namespaces, and stacks with host access.

use swarm_api::container::userns;
use swarm_api::service::one_off;

use super::*;
use crate::tests::placement::{context_with_nodes, converge};

type Edit = fn(&mut ServiceSpec);

fn revoke_host_access() -> UpdateStackPolicyRequest {
    UpdateStackPolicyRequest { revoke: vec!["host-access".into()], ..allow_request("shop", "") }
}

fn service_userns(service: &Service) -> Userns {
    service.spec.as_ref().unwrap().container().unwrap().userns()
}

#[tokio::test]
async fn operator_services_use_private_user_namespace() {
    let root = context_with_nodes(&[("n1", 100 << 20)]).await;
    let mut older = stack_service("shop_db", "shop");
    container_mut(&mut older).set_userns(Userns::Auto);
    create_service(&root, older).await.unwrap();
    let ci = add_operator(&root, &["shop"]).await;

    for userns in [Userns::Default, Userns::Auto, Userns::Private, Userns::Host] {
        let mut spec = stack_service(&format!("shop_{}", userns::as_str(userns)), "shop");
        container_mut(&mut spec).set_userns(userns);
        let stored = create_service(&ci, spec).await.ok().map(|service| service_userns(&service));
        assert_eq!(stored, (userns != Userns::Host).then_some(Userns::Private), "{userns:?}");
    }
    let high_id =
        edit_service(&ci, "shop_auto", |spec| container_mut(spec).user = "70000".into()).await;
    assert_eq!(service_userns(&high_id.unwrap()), Userns::Private);
    let add_capability = |spec: &mut ServiceSpec| container_mut(spec).cap_add = vec!["BPF".into()];
    let error = edit_service(&ci, "shop_auto", add_capability).await.unwrap_err();
    assert!(error.contains("BPF"), "{error}");

    // Scaling keeps the spec of a service that is older than the policy, but its new tasks cannot
    // fall back to the host's user namespace.
    let scaled = edit_service(&ci, "shop_db", |spec| spec.mode = replicas(2)).await.unwrap();
    assert_eq!(service_userns(&scaled), Userns::Auto);
    converge(&root).await;
    let view = root.store.view();
    let modes: Vec<Userns> = view.tasks_by_service(scaled.id()).map(Task::userns).collect();
    assert_eq!(modes, [Userns::Private; 2]);

    edit_service(&ci, "shop_db", |spec| container_mut(spec).args = vec!["x".into()]).await.unwrap();
    roll_back(&ci, "shop_db").await.unwrap();
    assert_eq!(service_userns(root.store.view().resolve("shop_db").unwrap()), Userns::Private);
}

#[tokio::test]
async fn redeploying_unchanged_spec_is_noop() {
    let (_, ci) = root_and_operator(&["shop"]).await;
    let spec = stack_service("shop_web", "shop");
    create_service(&ci, spec.clone()).await.unwrap();
    let services = vec![ServiceDeclaration { spec: Some(spec), ..Default::default() }];
    let spec = Some(StackSpec { name: "shop".into(), services, ..Default::default() });
    let response =
        crate::stack::apply(&ci, ApplyStackRequest { spec, prune: false, ..Default::default() })
            .await;
    assert_eq!(response.unwrap().result.unwrap().services[0].action, None);
}

#[tokio::test]
async fn stack_with_host_access_allows_only_scale_or_restart() {
    let (root, stale) = root_and_operator(&["shop"]).await;
    allow(&root, "shop", "host-access").await;
    create_stack_config(&root, "shop_script", "shop", "trusted").await.unwrap();
    create_service(&root, host_service("shop_agent", "shop")).await.unwrap();
    create_service(&root, stack_service("shop_web", "shop")).await.unwrap();

    let edits: [(Edit, bool); 5] = [
        (|spec| spec.mode = replicas(3), true),
        (|spec| spec.task.as_mut().unwrap().force_update += 1, true),
        (|spec| drop(labels_mut(spec).insert("dir".into(), "..".into())), false),
        (|spec| container_mut(spec).image = "evil".into(), false),
        (|spec| spec.priority = -1, false),
    ];
    // A request that started before the change of the policy has no more rights than a new one.
    for ci in [current_operator(&root), stale] {
        for name in ["shop_agent", "shop_web"] {
            for (index, (change, is_allowed)) in edits.into_iter().enumerate() {
                let result = edit_service(&ci, name, change).await;
                assert_eq!(result.is_ok(), is_allowed, "{name} {index}: {result:?}");
            }
            assert_denied(remove_service(&ci, name).await, "host access");
        }

        assert_denied(create_service(&ci, stack_service("shop_new", "shop")).await, "host access");
        assert_denied(create_stack_config(&ci, "shop_new", "shop", "evil").await, "host access");
        let request = RemoveConfigRequest { config: "shop_script".into(), may_remove_stack: false };
        assert!(config::remove(&ci, request).await.is_err());
        assert!(operator::check_volume(ci.client.as_ref(), &root.store.view(), "shop_a").is_err());
    }
}

#[tokio::test]
async fn host_access_needs_confirmation_after_operators() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    let mut forged = stack_service("shop_agent", "shop");
    labels_mut(&mut forged).insert(stack::IMAGE_LABEL.into(), "busybox".into());
    create_service(&ci, forged).await.unwrap();
    assert_denied(update_policy(&root, allow_request("shop", "host-access")).await, "--confirm");

    // Neither removing the operator nor the policy avoids the confirmation.
    let remove = async |confirm| {
        let request = RemoveStackPolicyRequest { stack: "shop".into(), confirm };
        policy::handlers::remove(&root, request).await.map_err(|error| error.to_string())
    };
    assert_denied(remove(true).await, "swarmctl client rm ci");
    api_client::remove(&root, RemoveApiClientRequest { client: "ci".into() }).await.unwrap();
    assert_denied(remove(false).await, "--confirm");
    assert_denied(update_policy(&root, allow_request("shop", "host-access")).await, "--confirm");

    // The next deployment must not take the operator's image for the declared one.
    remove(true).await.unwrap();
    let agent = root.store.view().resolve::<Service>("shop_agent").unwrap().clone();
    assert!(!agent.labels().unwrap().contains_key(stack::IMAGE_LABEL) && !agent.is_restricted());
    assert_denied(create_service(&ci, stack_service("shop_late", "shop")).await, "has no policy");
}

#[tokio::test]
async fn host_access_applies_until_last_task_stops() {
    let root = context_with_nodes(&[("n1", 100 << 20)]).await;
    update_policy(&root, allow_request("shop", "host-access")).await.unwrap();
    add_operator(&root, &["shop"]).await;
    create_service(&root, host_service("shop_files", "shop")).await.unwrap();
    converge(&root).await;
    assert_denied(update_policy(&root, revoke_host_access()).await, "in service shop_files");

    edit_service(&root, "shop_files", |spec| container_mut(spec).mounts.clear()).await.unwrap();
    assert_denied(update_policy(&root, revoke_host_access()).await, "in task shop_files.1");
    converge(&root).await;
    update_policy(&root, revoke_host_access()).await.unwrap();

    // The previous spec is discarded, because an operator can cause an automatic rollback to it at
    // any later time. Restoring it from the history is checked.
    assert_denied(roll_back(&root, "shop_files").await, "does not have a previous spec");
    let service_id = "shop_files".to_owned();
    let request = UpdateServiceRequest { service_id, rollback_to: 1, ..Default::default() };
    let restored = service::update(&root, request).await.map_err(|error| error.to_string());
    assert_denied(restored, "a bind mount");

    let ci = current_operator(&root);
    edit_service(&ci, "shop_files", |spec| container_mut(spec).dir = "/a".into()).await.unwrap();
}

#[tokio::test]
async fn host_access_in_another_stack_cannot_use_what_operators_write() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    allow(&root, "shop", "builds port=5001 domain=shop.test volume=uploads").await;
    create_stack_config(&ci, "shop_script", "shop", "evil").await.unwrap();
    create_stack_secret(&ci, "shop_key", "shop").await.unwrap();

    let status = Some(NodeStatus { addr: "192.0.2.1".into(), ..NodeStatus::default() });
    let node = Node { id: "n1".into(), status, ..Node::default() };
    root.write(|tx| Ok(tx.create(node.clone())?)).await.unwrap();

    type ContainerEdit = fn(&mut ContainerSpec);
    let inputs: [ContainerEdit; 11] = [
        |c| c.image = "192.0.2.1:5001/tools".into(),
        |c| {
            c.configs =
                vec![ConfigReference { config_name: "shop_script".into(), ..Default::default() }]
        },
        |c| {
            c.secrets =
                vec![SecretReference { secret_name: "shop_key".into(), ..Default::default() }]
        },
        |c| c.mounts.push(parse_mount("source=shop_data,target=/d")),
        |c| c.mounts.push(parse_mount("source=shop_db_data,target=/d")),
        |c| c.mounts.push(parse_mount("source=uploads,target=/d")),
        |c| c.image = "shop/web".into(),
        |c| c.image = "localhost:5001/tools".into(),
        |c| c.image = "127.0.0.2:30000/tools".into(),
        |c| c.image = "shop.test/tools".into(),
        |c| {
            let source = "{{\"shop\"}}_data".to_owned();
            c.mounts.push(Mount { source, target: "/d".into(), ..Mount::default() });
        },
    ];
    for (index, add_input) in inputs.into_iter().enumerate() {
        let mut agent = host_service("infra_agent", "infra");
        add_input(container_mut(&mut agent));
        assert_denied(create_service(&root, agent).await, "the operators of stack shop can write");

        let mut confined = stack_service(&format!("infra_{index}"), "infra");
        add_input(container_mut(&mut confined));
        container_mut(&mut confined).args = vec![index.to_string()];
        create_service(&root, confined).await.unwrap();
    }

    // The order does not matter.
    let mut agent = host_service("infra_agent", "infra");
    container_mut(&mut agent).mounts.push(parse_mount("source=logs,target=/d"));
    create_service(&root, agent).await.unwrap();
    assert_denied(update_policy(&root, allow_request("shop", "volume=logs")).await, "infra_agent");
}

#[tokio::test]
async fn only_admins_join_a_task_of_a_restricted_stack() {
    let root = context_with_nodes(&[("n1", 100 << 20)]).await;
    let ci = add_operator(&root, &["shop"]).await;
    create_service(&ci, stack_service("shop_web", "shop")).await.unwrap();
    converge(&root).await;

    let mut job = stack_service("shop_debug", "shop");
    let container = container_mut(&mut job);
    container.labels.insert(one_off::DEBUGGED_TASK_LABEL.into(), "t1".into());
    container.edit_host_access(|access| {
        access.pid_service = "shop_web".into();
        access.network_service = "shop_web".into();
    });
    assert_denied(create_service(&ci, job.clone()).await, "--allow host-access");
    create_service(&root, job).await.unwrap();

    let add_bind = |spec: &mut ServiceSpec| {
        container_mut(spec).mounts = vec![parse_mount("type=bind,source=/,target=/host")];
    };
    assert_denied(edit_service(&root, "shop_debug", add_bind).await, "--allow host-access");
}
