//! Ownership of object names and DNS names, and system objects.

use super::*;
use crate::control::tests::placement::{live, with_nodes};

fn on_shared(name: &str, stack: &str, aliases: &[&str]) -> ServiceSpec {
    let mut spec = service_of(name, stack);
    attach(&mut spec, "shared", aliases);
    spec
}

#[tokio::test]
async fn an_operator_creates_only_names_that_its_stack_owns() {
    let (root, ci) = contexts(&["shop"]).await;
    secret_of(&root, "shop_db_password", "shop_db").await.unwrap();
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
        let annotations = || of_stack(name, "shop");
        let network = Some(NetworkSpec { annotations: annotations(), ..Default::default() });
        let config = ConfigSpec { annotations: annotations(), data: vec![1], ..Default::default() };
        let results = [
            make(&ci, service_of(name, "shop")).await.is_ok(),
            secret_of(&ci, name, "shop").await.is_ok(),
            network::create(&ci, CreateNetworkRequest { spec: network }).await.is_ok(),
            config::create(&ci, CreateConfigRequest { spec: Some(config) }).await.is_ok(),
        ];
        assert_eq!(results, [is_allowed; 4], "{name}");
    }
}

#[tokio::test]
async fn a_new_stack_does_not_adopt_names_that_an_operator_prepared() {
    let (root, ci) = contexts(&["shop"]).await;
    secret_of(&ci, "shop_db_tls", "shop").await.unwrap();
    let mut web = service_of("shop_web", "shop");
    container(&mut web).mounts = vec![mount::parse_csv("source=shop_mq_data,target=/d").unwrap()];
    make(&ci, web).await.unwrap();
    for (stack, taken) in [("shop_db", "secret shop_db_tls"), ("shop_mq", "volume shop_mq_data")] {
        let error = make(&root, service_of(&format!("{stack}_main"), stack)).await.unwrap_err();
        assert!(error.contains(taken), "{error}");
    }
    make(&root, service_of("shop_cache_main", "shop_cache")).await.unwrap();
}

#[tokio::test]
async fn other_stacks_see_only_owned_names_and_those_that_an_admin_added() {
    let (root, ci) = contexts(&["shop"]).await;
    shared_network(&root).await;
    let visible = |service: Service| visible_names(&root.store.view(), &service);
    let aliases = ["web", "db", "bank_db", "Shop_API", "shop_db_pg", "shop_x.example.com"];
    let web = make(&ci, on_shared("shop_web", "shop", &aliases)).await.unwrap();
    assert_eq!(visible(web), ["shop_api", "shop_web"]);

    // An admin's update does not publish the operator's aliases, only its own additions.
    let add = |alias: &'static str| {
        move |spec: &mut ServiceSpec| {
            spec.task.as_mut().unwrap().networks[0].aliases.push(alias.into())
        }
    };
    edit(&root, "shop_web", add("www")).await.unwrap();
    let web = edit(&ci, "shop_web", add("cache")).await.unwrap();
    assert_eq!(visible(web), ["shop_api", "shop_web", "www"]);
    roll_back(&ci, "shop_web").await.unwrap();
    roll_back(&root, "shop_web").await.unwrap();
    let web = root.store.view().resolve::<Service>("shop_web").unwrap().clone();
    assert_eq!(visible(web), ["shop_api", "shop_web", "www"]);

    make(&root, on_shared("shop_mail", "shop", &["smtp"])).await.unwrap();
    let mail = edit(&ci, "shop_mail", add("db")).await.unwrap();
    assert_eq!(visible(mail), ["shop_mail", "smtp"]);
}

#[tokio::test]
async fn an_exported_name_is_never_shared_with_another_stack() {
    let (root, ci) = contexts(&["shop"]).await;
    shared_network(&root).await;
    make(&root, on_shared("legacy", "", &["shop_cache"])).await.unwrap();
    let error = make(&ci, on_shared("shop_web", "shop", &["shop_CACHE"])).await.unwrap_err();
    assert!(error.contains("shop_cache is used by service legacy"), "{error}");
    make(&ci, on_shared("shop_web", "shop", &[])).await.unwrap();
    let error = make(&root, on_shared("SHOP_web", "", &[])).await.unwrap_err();
    assert!(error.contains("shop_web is used by service shop_web"), "{error}");
}

#[tokio::test]
async fn connecting_a_task_scopes_the_names_of_its_service() {
    let root = with_nodes(&[("n1", 100 << 20)]).await;
    let mut ci = ControlContext::new(root.store.clone(), Managers::Standalone, root.clock.clone());
    ci.client = Some(ApiClient { role: ClientRole::Operator.into(), ..ApiClient::default() });
    shared_network(&root).await;
    make(&root, service_of("shop_web", "shop")).await.unwrap();
    live(&root).await;
    let (network, task) = ("shared".to_owned(), "shop_web.1".to_owned());
    let request = ConnectTaskRequest { network, task, aliases: vec!["db".into()] };
    assert!(task::connect::connect(&ci, request).await.unwrap().task.unwrap().dns_scoped);
    let view = root.store.view();
    let endpoints = crate::dispatch::endpoints_of(&view, view.resolve("shop_web").unwrap());
    assert!(endpoints[0].dns_scoped && endpoints[0].exported_names == ["shop_web"]);
}

#[tokio::test]
async fn an_operator_of_all_stacks_cannot_reach_system_objects() {
    let (root, ci) = contexts(&[]).await;
    let system = |name: &str| {
        let labels = [(stack::REGISTRY_LABEL.to_owned(), "true".to_owned())].into();
        Some(Annotations { name: name.into(), labels })
    };
    let volume = |name: &str| vec![mount::parse_csv(&format!("source={name},target=/d")).unwrap()];
    assert!(make(&ci, spec("registry")).await.unwrap_err().contains("reserved"));
    assert!(secret_of(&ci, "registry.pem", "").await.unwrap_err().contains("reserved"));
    let key =
        SecretSpec { annotations: system("registry.pem"), data: vec![1], ..Default::default() };
    secret::create(&root, CreateSecretRequest { spec: Some(key) }).await.unwrap();
    let mut registry = ServiceSpec { annotations: system("registry"), ..spec("registry") };
    container(&mut registry).mounts = volume("all_images");
    let registry = make(&root, registry).await.unwrap();

    let mut thief = spec("thief");
    let secret_name = "registry.pem".to_owned();
    container(&mut thief).secrets = vec![SecretReference { secret_name, ..Default::default() }];
    assert!(make(&ci, thief).await.unwrap_err().contains("system object"));
    for (stack, source) in [("", "registry"), ("", "all_images"), ("all", "all_images")] {
        let mut thief = service_of("all_thief", stack);
        container(&mut thief).mounts = volume(source);
        assert!(make(&ci, thief).await.unwrap_err().contains("volume"), "{stack} {source}");
    }
    assert!(edit(&ci, "registry", |spec| labels(spec).clear()).await.is_err());
    assert!(edit(&ci, "registry", |spec| spec.mode = replicas(0)).await.is_err());
    let remove = RemoveServiceRequest { service: "registry".into() };
    assert!(service::remove(&ci, remove).await.is_err());
    assert!(make(&ci, spec(id::short(&registry.id))).await.unwrap_err().contains("matches an id"));
    make(&ci, spec("web")).await.unwrap();
}
