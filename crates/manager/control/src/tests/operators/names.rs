//! Ownership of object names and DNS names, and system objects.

use super::*;
use crate::tests::placement::{context_with_nodes, converge};

fn on_shared_network(name: &str, stack: &str, aliases: &[&str]) -> ServiceSpec {
    let mut spec = stack_service(name, stack);
    attach_network(&mut spec, "shared", aliases);
    spec
}

#[tokio::test]
async fn operator_can_only_create_names_owned_by_stack() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    create_stack_secret(&root, "shop_db_password", "shop_db").await.unwrap();
    for (name, is_allowed) in [
        ("shop_web", true),
        ("shop_db", true),
        ("web", false),
        ("bank_web", false),
        ("shopping", false),
        ("Shop_api", false),
        ("shop_db_pg", false),
        ("shop_DB_pg", false),
    ] {
        let annotations = || stack_annotations(name, "shop");
        let network = Some(NetworkSpec { annotations: annotations(), ..Default::default() });
        let config = ConfigSpec { annotations: annotations(), data: vec![1], ..Default::default() };
        let results = [
            create_service(&ci, stack_service(name, "shop")).await.is_ok(),
            create_stack_secret(&ci, name, "shop").await.is_ok(),
            network::create(&ci, CreateNetworkRequest { spec: network }).await.is_ok(),
            config::create(&ci, CreateConfigRequest { spec: Some(config) }).await.is_ok(),
        ];
        assert_eq!(results, [is_allowed; 4], "{name}");
    }
}

#[tokio::test]
async fn new_stack_cannot_adopt_operator_names() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    create_stack_secret(&ci, "shop_db_tls", "shop").await.unwrap();
    let mut web = stack_service("shop_web", "shop");
    container_mut(&mut web).mounts =
        vec![swarm_spec::mount::parse_csv("source=shop_mq_data,target=/d").unwrap()];
    create_service(&ci, web).await.unwrap();
    for (stack, conflict) in [("shop_db", "secret shop_db_tls"), ("shop_mq", "volume shop_mq_data")]
    {
        let error = create_service(&root, stack_service(&format!("{stack}_main"), stack))
            .await
            .unwrap_err();
        assert!(error.contains(conflict), "{error}");
    }
    create_service(&root, stack_service("shop_cache_main", "shop_cache")).await.unwrap();
}

#[tokio::test]
async fn removed_stack_keeps_its_volume_names() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    let mounting = |name: &str, stack: &str, volume: &str| {
        let mut spec = stack_service(name, stack);
        container_mut(&mut spec).mounts = vec![parse_mount(&format!("source={volume},target=/d"))];
        spec
    };
    create_service(&root, mounting("shop_db_pg", "shop_db", "shop_db_data")).await.unwrap();
    remove_service(&root, "shop_db_pg").await.unwrap();

    let taken = mounting("shop_web", "shop", "shop_db_data");
    assert_denied(create_service(&ci, taken).await, "volume shop_db_data");
    let check = |name| operator::check_volume(ci.client.as_ref(), &root.store.view(), name);
    assert!(check("shop_db_data").is_err() && check("shop_mq_data").is_ok());
}

#[tokio::test]
async fn exports_only_owned_and_allowed_names() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    create_shared_network(&root).await;
    allow(&root, "shop", "network=shared").await;
    let visible = || {
        let view = root.store.view();
        exported_names(&view, view.resolve("shop_web").unwrap())
    };

    let aliases = ["web", "db", "bank_db", "Shop_API", "shop_db_pg", "shop_x.example.com"];
    create_service(&ci, on_shared_network("shop_web", "shop", &aliases)).await.unwrap();
    assert_eq!(visible(), ["shop_api", "shop_web"]);

    allow(&root, "shop", "alias=web alias=unused").await;
    assert_eq!(visible(), ["shop_api", "shop_web", "web"]);
}

#[tokio::test]
async fn exported_names_are_unique_across_stacks() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    create_shared_network(&root).await;
    allow(&root, "shop", "network=*").await;
    create_service(&root, on_shared_network("legacy", "", &["shop_cache"])).await.unwrap();
    let error = create_service(&ci, on_shared_network("shop_web", "shop", &["shop_CACHE"]))
        .await
        .unwrap_err();
    assert!(error.contains("shop_cache is used by service legacy"), "{error}");
    create_service(&ci, on_shared_network("shop_web", "shop", &[])).await.unwrap();
    let error = create_service(&root, on_shared_network("SHOP_web", "", &[])).await.unwrap_err();
    assert!(error.contains("shop_web is used by service shop_web"), "{error}");
}

#[tokio::test]
async fn connecting_task_scopes_service_names() {
    let root = context_with_nodes(&[("n1", 100 << 20)]).await;
    create_shared_network(&root).await;
    create_service(&root, stack_service("shop_web", "shop")).await.unwrap();
    converge(&root).await;
    let ci = add_operator(&root, &["shop"]).await;
    let connect = async || {
        let (network, task) = ("shared".to_owned(), "shop_web.1".to_owned());
        let request = ConnectTaskRequest { network, task, aliases: vec!["db".into()] };
        task::connect::connect(&ci, request).await.map_err(|error| error.to_string())
    };
    assert_denied(connect().await, "--allow network=shared shop");

    allow(&root, "shop", "network=shared").await;
    assert!(connect().await.unwrap().task.unwrap().restricted);
    let view = root.store.view();
    let endpoints = swarm_dispatcher::service_endpoints(&view, view.resolve("shop_web").unwrap());
    assert!(endpoints[0].dns_scoped && endpoints[0].exported_names == ["shop_web"]);
}

#[tokio::test]
async fn operator_cannot_access_system_objects() {
    let (root, ci) = root_and_operator(&["shop"]).await;
    let system = |name: &str| {
        let labels = [(stack::REGISTRY_LABEL.to_owned(), "true".to_owned())].into();
        Some(Annotations { name: name.into(), labels })
    };
    let key =
        SecretSpec { annotations: system("registry.pem"), data: vec![1], ..Default::default() };
    secret::create(&root, CreateSecretRequest { spec: Some(key) }).await.unwrap();
    let mut registry = ServiceSpec { annotations: system("registry"), ..spec("registry") };
    container_mut(&mut registry).mounts = vec![parse_mount("source=shop_images,target=/d")];
    create_service(&root, registry).await.unwrap();

    // Not even a permission for its name gives access to the key.
    allow(&root, "shop", "secret=registry.pem").await;
    let mut attacker = stack_service("shop_thief", "shop");
    let secret_name = "registry.pem".to_owned();
    container_mut(&mut attacker).secrets =
        vec![SecretReference { secret_name, ..Default::default() }];
    assert_denied(create_service(&ci, attacker).await, "the system secret registry.pem");

    let mut attacker = stack_service("shop_thief", "shop");
    container_mut(&mut attacker).mounts = vec![parse_mount("source=shop_images,target=/d")];
    assert_denied(create_service(&ci, attacker).await, "volume shop_images");

    assert!(edit_service(&ci, "registry", |spec| spec.mode = replicas(0)).await.is_err());
    assert!(remove_service(&ci, "registry").await.is_err());
}
