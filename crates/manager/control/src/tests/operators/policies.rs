//! Permissions and constraints of stack policies, and changes to them.

use super::*;
use crate::testing::stacks::{declare, deploy};
use crate::tests::placement::{context_with_nodes, converge};

type Edit = fn(&mut ServiceSpec);

fn publish(spec: &mut ServiceSpec, port: u32) {
    spec.endpoint = spec_with_port("", port, PublishMode::Ingress).endpoint;
}

fn add_route(spec: &mut ServiceSpec, route: &str) {
    spec.routes.push(swarm_spec::route::parse(route).unwrap());
}

fn use_secret(spec: &mut ServiceSpec, name: &str) {
    let reference = SecretReference { secret_name: name.into(), ..Default::default() };
    container_mut(spec).secrets.push(reference);
}

fn permissions(root: &ControlContext) -> Vec<String> {
    policy::stored(&root.store.view(), "shop").unwrap().permissions.clone()
}

async fn revoke(root: &ControlContext, permission: &str) -> Result<(), String> {
    let revoke = vec![permission.to_owned()];
    update_policy(root, UpdateStackPolicyRequest { revoke, ..allow_request("shop", "") }).await
}

/// Creates the objects outside of the stack `shop` that the tests refer to.
async fn create_foreign_objects(root: &ControlContext) {
    create_shared_network(root).await;
    create_secret(root, "db_password").await;
    create_stack_config(root, "motd", "blog", "text").await.unwrap();
    create_service(root, stack_service("sso_login", "sso")).await.unwrap();

    // The stack's label does not make a LAN network its own.
    let annotations = stack_annotations("shop_lan", "shop");
    let spec = NetworkSpec { annotations, driver: "macvlan".into(), ..Default::default() };
    let lan = Network { id: "n-lan".into(), spec: Some(spec), ..Network::default() };
    root.write(|tx| Ok(tx.create(lan.clone())?)).await.unwrap();
}

#[tokio::test]
async fn denial_names_the_command_that_allows_the_setting() {
    let cases: [(&str, Edit); 16] = [
        ("port=8080", |spec| publish(spec, 8080)),
        ("domain=shop.test", |spec| add_route(spec, "shop.test")),
        ("domain=*.co.uk", |spec| add_route(spec, "*.co.uk")),
        ("catch-all-routes", |spec| add_route(spec, "*")),
        ("auth-target=sso_login", |spec| add_route(spec, "own.test,forward-auth=http://sso_login")),
        ("route-secret=db_password", |spec| {
            add_route(spec, "own.test,basic-auth-secret=db_password")
        }),
        ("network=shared", |spec| attach_network(spec, "shared", &[])),
        ("network=shop_lan", |spec| attach_network(spec, "shop_lan", &[])),
        ("secret=db_password", |spec| use_secret(spec, "db_password")),
        ("config=motd", |spec| {
            let reference = ConfigReference { config_name: "motd".into(), ..Default::default() };
            container_mut(spec).configs.push(reference);
        }),
        ("volume=uploads", |spec| {
            container_mut(spec).mounts.push(parse_mount("source=uploads,target=/d"));
        }),
        ("capability=NET_ADMIN", |spec| container_mut(spec).cap_add = vec!["CAP_NET_ADMIN".into()]),
        ("security-profiles", |spec| {
            let privileges = container_mut(spec).privileges.get_or_insert_default();
            privileges.seccomp.get_or_insert_default().set_mode(seccomp_options::Mode::Unconfined);
        }),
        ("priority", |spec| spec.priority = 1),
        ("limits", |spec| {
            let ulimit = Ulimit { name: "memlock".into(), soft: -1, hard: -1 };
            container_mut(spec).ulimits = vec![ulimit];
        }),
        ("log-drivers", |spec| {
            let driver = LogDriver { name: "journald".into(), ..Default::default() };
            spec.task.as_mut().unwrap().log_driver = Some(driver);
        }),
    ];

    for (permission, change) in cases {
        let (root, ci) = root_and_operator(&["shop"]).await;
        create_foreign_objects(&root).await;
        allow(&root, "shop", "domain=own.test").await;
        let mut spec = stack_service("shop_web", "shop");
        change(&mut spec);

        let command =
            swarm_api::stack::policy::grant_command("shop", &[permission.parse().unwrap()]);
        assert_denied(create_service(&ci, spec.clone()).await, &command);
        assert_denied(create_service(&root, spec.clone()).await, &command);

        allow(&root, "shop", permission).await;
        create_service(&ci, spec).await.unwrap();
        assert_denied(revoke(&root, permission).await, "in service shop_web");

        remove_service(&ci, "shop_web").await.unwrap();
        revoke(&root, permission).await.unwrap();
    }
}

#[tokio::test]
async fn one_command_allows_a_whole_deployment() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    create_secret(&root, "db_password").await;
    let mut web = stack_service("shop_web", "shop");
    publish(&mut web, 8080);
    let mut db = stack_service("shop_db", "shop");
    use_secret(&mut db, "db_password");

    let services = vec![declare(web), declare(db)];
    let annotations = annotations("db_password");
    let spec = Some(SecretSpec { annotations, ..Default::default() });
    let secrets = vec![SecretDeclaration { spec, external: true, ..Default::default() }];
    let stack = StackSpec { name: "shop".into(), services, secrets, ..Default::default() };
    assert_denied(deploy(&ci, stack.clone()).await, "--allow port=8080,secret=db_password shop");

    allow(&root, "shop", "port=8080 secret=db_password").await;
    deploy(&ci, stack.clone()).await.unwrap();

    // The operator can use the secret, also after an admin has rotated it, but cannot change it.
    let rotate = || UpdateSecretDataRequest {
        secret: "db_password".into(),
        data: b"new".to_vec(),
        sops: None,
    };
    assert!(secret::update_data(&ci, rotate()).await.is_err());
    secret::update_data(&root, rotate()).await.unwrap();
    deploy(&ci, stack).await.unwrap();
}

#[tokio::test]
async fn new_policy_keeps_the_resources_of_existing_services() {
    let root = test_context().await;
    create_foreign_objects(&root).await;
    let mut web = stack_service("shop_web", "shop");
    publish(&mut web, 25);
    add_route(&mut web, "shop.test");
    use_secret(&mut web, "db_password");
    attach_network(&mut web, "shared", &["smtp"]);
    create_service(&root, web).await.unwrap();

    // Operators would gain more from this permission than the service has.
    let urgent = ServiceSpec { priority: 1, ..stack_service("shop_urgent", "shop") };
    create_service(&root, urgent).await.unwrap();
    assert_denied(update_policy(&root, allow_request("shop", "")).await, "--allow priority shop");
    remove_service(&root, "shop_urgent").await.unwrap();

    let ci = add_operator(&root, &["shop"]).await;
    let expected =
        ["alias=smtp", "domain=shop.test", "network=shared", "port=25", "secret=db_password"];
    assert_eq!(permissions(&root), expected);
    let web = edit_service(&ci, "shop_web", |spec| container_mut(spec).dir = "/a".into()).await;
    assert_eq!(exported_names(&root.store.view(), &web.unwrap()), ["shop_web", "smtp"]);
}

#[tokio::test]
async fn permission_stays_while_an_automatic_rollback_can_need_it() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    allow(&root, "shop", "port=8080").await;
    let mut web = stack_service("shop_web", "shop");
    publish(&mut web, 8080);
    create_service(&ci, web).await.unwrap();

    let unpublish = |spec: &mut ServiceSpec| {
        spec.endpoint = None;
        spec.update.as_mut().unwrap().set_failure_action(FailureAction::FailureRollback);
    };
    edit_service(&ci, "shop_web", unpublish).await.unwrap();
    assert_denied(revoke(&root, "port=8080").await, "can still roll back");
}

#[tokio::test]
async fn permission_stays_until_the_last_task_that_uses_it_stops() {
    let root = context_with_nodes(&[("n1", 0)]).await;
    let ci = add_operator(&root, &["shop"]).await;
    allow(&root, "shop", "capability=NET_ADMIN").await;
    let mut web = stack_service("shop_web", "shop");
    container_mut(&mut web).cap_add = vec!["CAP_NET_ADMIN".into()];
    create_service(&ci, web).await.unwrap();
    converge(&root).await;

    remove_service(&ci, "shop_web").await.unwrap();
    assert_denied(revoke(&root, "capability=NET_ADMIN").await, "in task shop_web.1");
    converge(&root).await;
    revoke(&root, "capability=NET_ADMIN").await.unwrap();
}

#[tokio::test]
async fn constraints_apply_to_new_and_existing_services() {
    let root = context_with_nodes(&[("n1", 0), ("n2", 0)]).await;
    let ci = add_operator(&root, &["shop"]).await;
    let old = ServiceSpec { mode: replicas(4), ..stack_service("shop_old", "shop") };
    create_service(&ci, old).await.unwrap();
    converge(&root).await;
    edit_service(&ci, "shop_old", |spec| container_mut(spec).dir = "/a".into()).await.unwrap();

    let add_constraints = vec!["node.id != n1".to_owned()];
    let request = UpdateStackPolicyRequest { add_constraints, ..allow_request("shop", "") };
    update_policy(&root, request).await.unwrap();

    converge(&root).await;
    assert!(root.store.view().all::<Task>().all(|task| task.is_terminal() || task.node_id == "n2"));

    let constraints = |spec: &Option<ServiceSpec>| {
        spec.clone().unwrap().task.unwrap().placement.unwrap().constraints
    };
    let stored = root.store.view().resolve::<Service>("shop_old").unwrap().clone();
    let new = create_service(&ci, stack_service("shop_new", "shop")).await.unwrap();
    let unconstrain = |spec: &mut ServiceSpec| spec.task.as_mut().unwrap().placement = None;
    let edited = edit_service(&ci, "shop_new", unconstrain).await.unwrap();
    for spec in [&stored.spec, &stored.previous_spec, &new.spec, &edited.spec] {
        assert_eq!(constraints(spec), ["node.id!=n1"]);
    }
}

#[tokio::test]
async fn policy_decides_the_runtime() {
    let root = context_with_nodes(&[("n1", 0)]).await;
    let ci = add_operator(&root, &["shop"]).await;
    let with_runtime = |runtime: &str| {
        let mut spec = stack_service("shop_web", "shop");
        container_mut(&mut spec).runtime = runtime.into();
        spec
    };
    let require = |runtime: &str| UpdateStackPolicyRequest {
        runtime: Some(runtime.into()),
        ..allow_request("shop", "")
    };

    let error = create_service(&ci, with_runtime("runsc")).await.unwrap_err();
    assert!(error.contains("host-access"), "{error}");

    update_policy(&root, require("runsc")).await.unwrap();
    let error = create_service(&ci, with_runtime("runc")).await.unwrap_err();
    assert!(error.contains("requires runtime runsc"), "{error}");

    let service = create_service(&ci, with_runtime("")).await.unwrap();
    let container = service.spec.unwrap().task.unwrap().container.unwrap();
    assert_eq!((container.runtime.as_str(), container.userns()), ("runsc", Userns::Default));

    let one_off = RunOneOffRequest { target: "shop_web".into(), ..Default::default() };
    let error = crate::service::one_off::run(&ci, one_off.clone()).await.unwrap_err();
    assert!(error.to_string().contains("only admins can run commands"), "{error}");
    crate::service::one_off::run(&root, one_off).await.unwrap();

    let error = update_policy(&root, require("")).await.unwrap_err();
    assert!(error.contains("while it has services"), "{error}");
}

#[tokio::test]
async fn host_access_does_not_lift_the_required_runtime() {
    let root = context_with_nodes(&[("n1", 0)]).await;
    let runtime = Some("runsc".to_owned());
    let request = UpdateStackPolicyRequest { runtime, ..allow_request("shop", "host-access") };
    update_policy(&root, request).await.unwrap();

    let mut spec = stack_service("shop_web", "shop");
    container_mut(&mut spec).runtime = "runc".into();

    let error = create_service(&root, spec).await.unwrap_err();
    assert!(error.contains("requires runtime runsc"), "{error}");
}

#[tokio::test]
async fn constraints_cannot_depend_on_the_claims_of_workers() {
    let root = context_with_nodes(&[("n1", 0)]).await;
    let owned =
        format!("node.hostname=={}", root.store.view().all::<Node>().next().unwrap().hostname());

    for (constraint, is_valid) in [
        ("node.labels.zone==a", true),
        ("node.ip==10.0.0.0/8", true),
        (owned.as_str(), true),
        ("node.hostname==unused", false),
        ("node.ip!=10.0.0.0/8", false),
        ("Engine.Labels.zone==a", false),
        ("node.platform.arch==arm64", false),
    ] {
        let add_constraints = vec![constraint.to_owned()];
        let request = UpdateStackPolicyRequest { add_constraints, ..allow_request("shop", "") };
        assert_eq!(update_policy(&root, request).await.is_ok(), is_valid, "{constraint}");
    }
}

#[tokio::test]
async fn services_follow_changes_of_the_policy() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    let web = create_service(&ci, stack_service("shop_web", "shop")).await.unwrap();
    assert!(web.is_restricted() && !web.may_reach_node_network());

    allow(&root, "shop", "node-network").await;
    let web = root.store.view().resolve::<Service>("shop_web").unwrap().clone();
    assert!(web.is_restricted() && web.may_reach_node_network());

    let moved = edit_service(&root, "shop_web", |spec| labels_mut(spec).clear()).await.unwrap();
    assert!(!moved.is_restricted());
}

#[tokio::test]
async fn invalid_change_leaves_the_policy_in_force() {
    let (root, _) = root_and_operator(&["shop"]).await;
    allow(&root, "shop", "port=8000-8099").await;

    let request = allow_request("shop", "builds port=http");
    assert_denied(update_policy(&root, request).await, "invalid permission \"port=http\"");
    assert_denied(revoke(&root, "port=8080").await, "it has port=8000-8099");
    assert_eq!(permissions(&root), ["port=8000-8099"]);
}
