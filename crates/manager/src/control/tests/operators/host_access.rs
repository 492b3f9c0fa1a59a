//! User namespaces, admin-only settings, and updates of services with host access.

use super::*;
use crate::control::tests::placement::{live, with_nodes};

type Edit = fn(&mut ServiceSpec);

fn with_bind() -> ServiceSpec {
    let mut spec = service_of("shop_files", "shop");
    let bind = mount::parse_csv("type=bind,source=/tenants/{{.Service.Labels.dir}},target=/data");
    container(&mut spec).mounts = vec![bind.unwrap()];
    spec
}

fn userns_of(service: &Service) -> Userns {
    service.spec.as_ref().unwrap().container().unwrap().userns()
}

#[tokio::test]
async fn an_operators_service_always_has_a_private_user_namespace() {
    let (root, ci) = contexts(&["shop"]).await;
    for userns in [Userns::Default, Userns::Auto, Userns::Private, Userns::Host] {
        let mut spec = service_of(&format!("shop_{}", userns::word(userns)), "shop");
        container(&mut spec).set_userns(userns);
        let stored = make(&ci, spec).await.ok().map(|service| userns_of(&service));
        assert_eq!(stored, (userns != Userns::Host).then_some(Userns::Private), "{userns:?}");
    }
    let error = edit(&ci, "shop_auto", |spec| container(spec).user = "70000".into()).await;
    assert!(error.unwrap_err().contains("user or group 70000"));

    // Scaling does not replace an admin's tasks, but a new image or a rollback does.
    make(&root, service_of("shop_db", "shop")).await.unwrap();
    let scaled = edit(&ci, "shop_db", |spec| spec.mode = replicas(2)).await.unwrap();
    assert_eq!(userns_of(&scaled), Userns::Default);
    edit(&ci, "shop_db", |spec| container(spec).args = vec!["x".into()]).await.unwrap();
    roll_back(&ci, "shop_db").await.unwrap();
    assert_eq!(userns_of(root.store.view().resolve("shop_db").unwrap()), Userns::Private);
}

#[tokio::test]
async fn redeploying_an_unchanged_spec_changes_nothing() {
    let (_, ci) = contexts(&["shop"]).await;
    let spec = service_of("shop_web", "shop");
    let stored = make(&ci, spec.clone()).await.unwrap();
    let unchanged = service::unchanged(&ci, &ci.store.view(), &[update_of(&stored, spec)]);
    assert_eq!(unchanged.unwrap(), [stored.id]);
}

#[tokio::test]
async fn a_service_with_host_access_can_only_be_scaled_or_restarted() {
    let (root, ci) = contexts(&["shop"]).await;
    make(&root, with_bind()).await.unwrap();
    let edits: [(Edit, bool); 6] = [
        (|spec| spec.mode = replicas(3), true),
        (|spec| spec.task.as_mut().unwrap().force_update += 1, true),
        (|spec| drop(labels(spec).insert("dir".into(), "..".into())), false),
        (|spec| container(spec).mounts.clear(), false),
        (|spec| spec.endpoint = publishing("x", 8080, PublishMode::Ingress).endpoint, false),
        (|spec| spec.priority = -1, false),
    ];
    for (index, (change, is_allowed)) in edits.into_iter().enumerate() {
        let result = edit(&ci, "shop_files", change).await;
        assert_eq!(result.is_ok(), is_allowed, "{index}: {result:?}");
    }
}

#[tokio::test]
async fn host_access_counts_until_its_last_task_has_stopped() {
    let root = with_nodes(&[("n1", 100 << 20)]).await;
    let mut ci = ControlContext::new(root.store.clone(), Managers::Standalone, root.clock.clone());
    ci.client = Some(ApiClient { role: ClientRole::Operator.into(), ..ApiClient::default() });
    shared_network(&root).await;
    make(&root, with_bind()).await.unwrap();
    live(&root).await;
    edit(&root, "shop_files", |spec| container(spec).mounts.clear()).await.unwrap();
    let relabel = |spec: &mut ServiceSpec| drop(labels(spec).insert("dir".into(), "bank".into()));
    assert!(edit(&ci, "shop_files", relabel).await.unwrap_err().contains("a bind mount"));
    let (network, task) = ("shared".to_owned(), "shop_files.1".to_owned());
    let connected =
        task::connect::connect(&ci, ConnectTaskRequest { network, task, aliases: vec![] });
    assert!(connected.await.unwrap_err().to_string().contains("a bind mount"));
    live(&root).await;
    edit(&ci, "shop_files", relabel).await.unwrap();
}

#[tokio::test]
async fn high_limits_need_an_admin_and_survive_an_operators_update() {
    let (root, ci) = contexts(&["shop"]).await;
    let edits: [Edit; 3] = [
        |spec| {
            container(spec).ulimits = vec![Ulimit { name: "memlock".into(), soft: -1, hard: -1 }]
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
        let mut spec = service_of(&name, "shop");
        change(&mut spec);
        assert!(make(&ci, spec.clone()).await.unwrap_err().contains("requires an admin"));
        make(&root, spec).await.unwrap();
        edit(&ci, &name, |spec| container(spec).args = vec!["new".into()]).await.unwrap();
    }
}

#[tokio::test]
async fn a_volume_of_a_service_with_host_access_is_admin_only() {
    let (root, ci) = contexts(&["shop"]).await;
    let (mut agent, mut web) = (with_bind(), service_of("shop_web", "shop"));
    let volume = mount::parse_csv("source=shop_scripts,target=/scripts").unwrap();
    container(&mut agent).mounts.push(volume.clone());
    container(&mut web).mounts.push(volume);
    make(&root, agent).await.unwrap();
    assert!(make(&ci, web).await.unwrap_err().contains("is used by service shop_files"));
}
