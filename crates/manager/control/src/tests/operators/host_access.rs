//! User namespaces, admin-only settings, and updates of services with host access.

use super::*;
use crate::tests::placement::{context_with_nodes, converge};

type Edit = fn(&mut ServiceSpec);

fn spec_with_bind_mount() -> ServiceSpec {
    let mut spec = stack_service("shop_files", "shop");
    let bind = swarm_spec::mount::parse_csv(
        "type=bind,source=/tenants/{{.Service.Labels.dir}},target=/data",
    );
    container_mut(&mut spec).mounts = vec![bind.unwrap()];
    labels_mut(&mut spec).insert("dir".into(), "shop".into());
    spec
}

fn service_userns(service: &Service) -> Userns {
    service.spec.as_ref().unwrap().container().unwrap().userns()
}

#[tokio::test]
async fn operator_services_use_private_user_namespace() {
    let (root, ci) = root_and_operator(&["shop"]).await;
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
    assert!(error.contains("BPF requires the host user namespace"), "{error}");

    // Scaling does not replace an admin's tasks, but a new image or a rollback does.
    create_service(&root, stack_service("shop_db", "shop")).await.unwrap();
    let scaled = edit_service(&ci, "shop_db", |spec| spec.mode = replicas(2)).await.unwrap();
    assert_eq!(service_userns(&scaled), Userns::Default);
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
async fn host_access_service_allows_only_scale_or_restart() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    create_service(&root, spec_with_bind_mount()).await.unwrap();
    let edits: [(Edit, bool); 6] = [
        (|spec| spec.mode = replicas(3), true),
        (|spec| spec.task.as_mut().unwrap().force_update += 1, true),
        (|spec| drop(labels_mut(spec).insert("dir".into(), "..".into())), false),
        (|spec| container_mut(spec).mounts.clear(), false),
        (|spec| spec.endpoint = spec_with_port("x", 8080, PublishMode::Ingress).endpoint, false),
        (|spec| spec.priority = -1, false),
    ];
    for (index, (change, is_allowed)) in edits.into_iter().enumerate() {
        let result = edit_service(&ci, "shop_files", change).await;
        assert_eq!(result.is_ok(), is_allowed, "{index}: {result:?}");
    }
}

#[tokio::test]
async fn host_access_applies_until_last_task_stops() {
    let root = context_with_nodes(&[("n1", 100 << 20)]).await;
    let mut ci = ControlContext::new(root.store.clone(), Managers::Standalone, root.clock.clone());
    ci.client = Some(ApiClient { role: ClientRole::Operator.into(), ..ApiClient::default() });
    create_shared_network(&root).await;
    create_service(&root, spec_with_bind_mount()).await.unwrap();
    converge(&root).await;
    edit_service(&root, "shop_files", |spec| container_mut(spec).mounts.clear()).await.unwrap();
    let relabel =
        |spec: &mut ServiceSpec| drop(labels_mut(spec).insert("dir".into(), "bank".into()));
    assert!(edit_service(&ci, "shop_files", relabel).await.unwrap_err().contains("a bind mount"));
    let (network, task) = ("shared".to_owned(), "shop_files.1".to_owned());
    let connected =
        task::connect::connect(&ci, ConnectTaskRequest { network, task, aliases: vec![] });
    assert!(connected.await.unwrap_err().to_string().contains("a bind mount"));
    converge(&root).await;
    edit_service(&ci, "shop_files", relabel).await.unwrap();
}

#[tokio::test]
async fn high_limits_require_admin_and_survive_updates() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    let edits: [Edit; 3] = [
        |spec| {
            container_mut(spec).ulimits =
                vec![Ulimit { name: "memlock".into(), soft: -1, hard: -1 }]
        },
        |spec| {
            let resources = spec.task.as_mut().unwrap().resources.get_or_insert_default();
            resources.limits.get_or_insert_default().pids = 4_000_000;
        },
        |spec| {
            spec.mode = Some(service_spec::Mode::GlobalJob(GlobalJobMode {}));
            let (cron, concurrency) = ("* * * * *".into(), Concurrency::Allow.into());
            spec.schedule = Some(Schedule { cron, concurrency, ..Schedule::default() });
        },
    ];
    for (index, change) in edits.into_iter().enumerate() {
        let name = format!("shop_{index}");
        let mut spec = stack_service(&name, "shop");
        change(&mut spec);
        assert!(create_service(&ci, spec.clone()).await.unwrap_err().contains("requires an admin"));
        create_service(&root, spec).await.unwrap();
        edit_service(&ci, &name, |spec| container_mut(spec).args = vec!["new".into()])
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn volume_shared_with_host_access_requires_admin() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    let (mut agent, mut web) = (spec_with_bind_mount(), stack_service("shop_web", "shop"));
    let volume = swarm_spec::mount::parse_csv("source=shop_scripts,target=/scripts").unwrap();
    container_mut(&mut agent).mounts.push(volume.clone());
    container_mut(&mut web).mounts.push(volume);
    create_service(&root, agent).await.unwrap();
    assert!(create_service(&ci, web).await.unwrap_err().contains("is used by service shop_files"));
}
