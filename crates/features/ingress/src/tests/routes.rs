//! Admission of HTTP routes.

use swarm_api::ingress::route::effective_routes;
use swarm_api::time::UnixTime;
use swarm_problem::Check;
use swarm_spec::route::parse;

use super::*;

const HASH: &str = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";

/// Returns a service whose stack is the part of `name` before the underscore.
fn routed(name: &str, routes: &[&str]) -> ServiceSpec {
    let stack = name.split_once('_').map(|(stack, _)| stack);
    ServiceSpec {
        annotations: stack.map_or_else(|| annotations(name), |stack| labeled(name, stack)),
        routes: routes.iter().map(|text| parse(text).unwrap()).collect(),
        ..spec(name)
    }
}

fn with_labels(name: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = routed(name, &[]);
    let all = labels.iter().chain(&[("enable", "true")]);
    let all = all.map(|(key, value)| (format!("traefik.{key}"), (*value).to_owned()));
    spec.annotations.as_mut().unwrap().labels.extend(all);
    spec
}

fn with_router(name: &str, rule: &str, middlewares: &str) -> ServiceSpec {
    let labels = [
        ("http.routers.r.rule", rule),
        ("http.services.s.loadbalancer.server.port", "80"),
        ("http.routers.r.middlewares", middlewares),
    ];
    with_labels(name, &labels[..if middlewares.is_empty() { 2 } else { 3 }])
}

/// Returns the error message, which is empty on success.
async fn create(context: &ControlContext, spec: ServiceSpec) -> String {
    create_service(context, spec).await.err().map(|error| error.to_string()).unwrap_or_default()
}

async fn set_http(context: &ControlContext, http: HttpSettings) -> Result<(), String> {
    let spec = context.store.view().cluster().unwrap().spec.clone().unwrap();
    let spec = Some(ClusterSpec { http: Some(http), ..spec });
    let request = UpdateClusterRequest { spec, ..Default::default() };
    cluster::update(context, request).await.map(drop).map_err(|error| error.to_string())
}

fn traefik(traefik_labels: bool) -> HttpSettings {
    HttpSettings { traefik_labels, ..HttpSettings::default() }
}

fn routes_of(context: &ControlContext, name: &str) -> Vec<HttpRoute> {
    effective_routes(&stored::<Service>(context, name)).to_vec()
}

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?} in {text:?}");
}

#[tokio::test]
async fn deployment_moves_route_and_conflict_names_both_services() {
    let context = test_context().await;
    let stack = |web: &[&str], api: &[&str]| {
        let services = vec![declare(routed("shop_web", web)), declare(routed("shop_api", api))];
        shop_with(|stack| stack.services = services)
    };
    deploy(&context, stack(&[], &["a.test"])).await.unwrap();
    deploy(&context, stack(&["a.test"], &[])).await.unwrap();
    let error = deploy(&context, stack(&["a.test"], &["a.test:81"])).await.unwrap_err();
    assert_eq!(
        error,
        "services.shop_api: route a.test of service shop_api conflicts with route a.test of \
         service shop_web: both match the same requests"
    );
    let error = create(&context, routed("blog_web", &["a.test/b"])).await;
    assert_contains(
        &error,
        "stack shop\n    use another host, or first remove all routes for a.test",
    );
    deploy(&context, stack(&["b.test"], &[])).await.unwrap();
    assert_eq!(create(&context, routed("blog_web", &["a.test/b"])).await, "");
    assert_contains(&roll_back(&context, 2).await.unwrap_err(), "belongs to stack blog");
}

#[tokio::test]
async fn routes_replace_no_task() {
    let context = test_context().await;
    deploy(&context, shop("secret", "config")).await.unwrap();
    let mut versions = vec![stored::<Service>(&context, "shop_web").spec_version];
    for routes in [&["a.test"][..], &["b.test:81"][..], &[][..]] {
        edit_web(&context, |spec| spec.routes = routed("web", routes).routes).await;
        versions.push(stored::<Service>(&context, "shop_web").spec_version);
    }
    assert!(versions.iter().all(|version| *version == versions[0]), "{versions:?}");
}

#[tokio::test]
async fn proxy_ports_and_published_ports_exclude_each_other() {
    let context = test_context().await;
    assert_eq!(create(&context, spec_with_port("old", 443, PublishMode::Host)).await, "");
    assert_contains(&create(&context, routed("web", &["a.test"])).await, "port 443 of service old");
    set_http(&context, HttpSettings { https_port: 8443, ..Default::default() }).await.unwrap();
    assert_eq!(create(&context, routed("web", &["a.test"])).await, "");
    let error = create(&context, spec_with_port("new", 80, PublishMode::Ingress)).await;
    assert_contains(&error, "routes of service web");
    assert_contains(&set_http(&context, HttpSettings::default()).await.unwrap_err(), "service old");
}

#[tokio::test]
async fn routes_require_the_ingress_network() {
    let context = test_context().await;
    let remove = || network::remove(&context, RemoveNetworkRequest { network: "ingress".into() });
    let mut job = routed("job", &["a.test"]);
    job.mode = Some(service_spec::Mode::GlobalJob(GlobalJobMode {}));
    assert_contains(&create(&context, job).await, "cannot have routes");
    assert_eq!(create(&context, routed("web", &["a.test"])).await, "");
    assert_contains(&remove().await.unwrap_err().to_string(), "service web depends on it");
    service::remove(&context, RemoveServiceRequest { service: "web".into() }).await.unwrap();
    remove().await.unwrap();
    assert_contains(&create(&context, routed("web", &["a.test"])).await, "no ingress network");
}

#[tokio::test]
async fn route_follows_the_versions_of_its_secret() {
    let context = test_context().await;
    let stack = |user: &str| {
        let mut stack = shop(&format!("{user}:{HASH}"), "config");
        *web(&mut stack) = routed("shop_web", &["a.test,basic-auth-secret=shop_key"]);
        stack
    };
    let secret_name = || {
        let routes = routes_of(&context, "shop_web");
        routes[0].secret_names().collect::<String>()
    };
    let user = || stored::<Secret>(&context, &secret_name()).spec.unwrap().data[0];
    let update = |data: String| {
        let (secret, data) = ("shop_key".to_owned(), data.into_bytes());
        secret::update_data(&context, UpdateSecretDataRequest { secret, data, sops: None })
    };
    assert_contains(&deploy(&context, stack("")).await.unwrap_err(), "htpasswd format");
    deploy(&context, stack("a")).await.unwrap();
    deploy(&context, stack("b")).await.unwrap();
    assert_eq!(user(), b'b');
    for name in ["c", "d"] {
        assert_contains(&update("x".into()).await.unwrap_err().to_string(), "htpasswd format");
        update(format!("{name}:{HASH}")).await.unwrap();
    }
    assert_eq!(user(), b'd');
    for revision in [3, 2] {
        roll_back(&context, revision).await.unwrap();
        assert_eq!(user(), b'd', "a replaced password should not return");
    }
    let removed = secret::remove(
        &context,
        RemoveSecretRequest { secret: secret_name(), may_remove_stack: false },
    )
    .await;
    assert_contains(&removed.unwrap_err().to_string(), "shop_web");
}

#[tokio::test]
async fn operator_cannot_replace_the_certificate_of_another_stack() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    let pem = || {
        let now = root.clock.system_time();
        let authority = swarm_ca::http::HttpAuthority::generate("other", now).unwrap();
        let issued = authority.issue("*.a.test", now).unwrap();
        issued.chain_pem + &issued.key_pem
    };
    let update = async |context: &ControlContext| {
        let (secret, data) = ("shop_key".to_owned(), pem().into_bytes());
        secret::update_data(context, UpdateSecretDataRequest { secret, data, sops: None }).await
    };
    deploy(&operator, shop(&pem(), "config")).await.unwrap();
    let route = ["blog.a.test,certificate-secret=shop_key"];
    assert_eq!(create(&root, routed("blog_web", &route)).await, "");
    for route in [route[0], "blog.a.test/shop", "*.a.test,certificate-secret=shop_key"] {
        assert_contains(&create(&operator, routed("shop_new", &[route])).await, "stack blog");
    }
    let error = update(&operator).await.unwrap_err().to_string();
    assert_contains(&error, "service blog_web belongs to stack blog");
    update(&root).await.unwrap();
}

#[tokio::test]
async fn operator_routes_stay_within_the_stack() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    create_secret(&root, "foreign").await;
    assert_eq!(create(&root, routed("db_main", &[])).await, "");
    assert_eq!(create(&operator, routed("shop_auth", &[])).await, "");
    for (route, expected) in [
        ("*", "--allow catch-all-routes"),
        ("192.0.2.1", "--allow domain=192.0.2.1"),
        ("*.co.uk", "domain=*.co.uk"),
        ("a.test,certificate-secret=foreign", "--allow route-secret=foreign"),
        ("a.test,basic-auth-secret=foreign", "--allow route-secret=foreign"),
        ("a.test,forward-auth=http://db_main:5432", "--allow auth-target=db_main"),
        ("a.test,forward-auth=http://missing", "neither the name of a service"),
    ] {
        assert_contains(&create(&operator, routed("shop_web", &[route])).await, expected);
    }
    let allowed = routed("shop_web", &["a.test,forward-auth=http://auth:81"]);
    assert_eq!(create(&operator, allowed).await, "");
    assert!(stored::<Service>(&root, "shop_auth").needs_ingress_network());
    for (name, expected) in [("shop_a", ""), ("shop_b", "201 routes")] {
        let texts: Vec<String> = (0..100).map(|index| format!("a.test/{name}/{index}")).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        assert_contains(&create(&operator, routed(name, &texts)).await, expected);
    }
}

#[tokio::test]
async fn operator_cannot_multiply_secrets_and_patterns_with_routes() {
    let (_, operator) = root_and_operator(&["shop"]).await;
    let repeated = |name: &str, count: usize, options: &str| {
        let texts: Vec<String> =
            (0..count).map(|index| format!("a.test/{name}/{index}{options}")).collect();
        routed(name, &texts.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let users = |count: usize| format!("ann:{HASH}\n").repeat(count).into_bytes();
    let annotations = labeled("shop_users", "shop");
    let spec = Some(SecretSpec { annotations, data: users(1), ..Default::default() });
    swarm_control::secret::create(&operator, CreateSecretRequest { spec }).await.unwrap();
    let protected = repeated("shop_web", 100, ",basic-auth-secret=shop_users");
    assert_eq!(create(&operator, protected).await, "");
    let grow = operator.write(|tx| {
        let mut secret = tx.view().by_name::<Secret>("shop_users").cloned().unwrap();
        secret.spec.as_mut().unwrap().data = users(1000);
        Ok(tx.update(secret)?)
    });
    assert_contains(&grow.await.err().unwrap().to_string(), "bytes of routes and their secrets");
    let redirects = repeated("shop_old", 13, &",redirect=/new,redirect-pattern=old".repeat(16));
    assert_contains(&create(&operator, redirects).await, "208 redirect patterns");
    // The validation of a large request ends before the limit of the stack is checked.
    let spec = repeated("shop_old", 100, &",redirect=/new,redirect-pattern=old".repeat(16));
    let stack = shop_with(|stack| stack.services = vec![declare(spec)]);
    assert_contains(&deploy(&operator, stack).await.unwrap_err(), "deploy fewer services");
}

#[tokio::test]
async fn label_routes_that_a_rollback_may_restore_count_against_the_limit() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    set_http(&root, traefik(true)).await.unwrap();
    assert_eq!(create(&operator, with_router("shop_web", "Host(`b.test`)", "")).await, "");
    edit_web(&root, |spec| {
        spec.annotations = labeled("shop_web", "shop");
        spec.update.get_or_insert_default().set_failure_action(FailureAction::FailureRollback);
        spec.task.as_mut().unwrap().container.as_mut().unwrap().env.push("A=b".into());
    })
    .await;
    assert!(routes_of(&root, "shop_web").is_empty());
    for (name, expected) in [("shop_a", ""), ("shop_b", "routes (above 200)")] {
        let texts: Vec<String> = (0..100).map(|index| format!("a.test/{name}/{index}")).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        assert_contains(&create(&operator, routed(name, &texts)).await, expected);
    }
}

#[tokio::test]
async fn forward_auth_to_another_stack_needs_a_permission() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    let open = routed("bank_web", &["bank.test,request-header=Remote-User:"]);
    assert_eq!(create(&root, open).await, "");
    assert_eq!(create(&root, routed("sso_login", &[])).await, "");
    testing::allow(&root, "shop", "auth-target=sso_login").await;

    // Any client can send this request to the bank, but only through its middleware.
    let bypass = routed("shop_web", &["a.test,forward-auth=http://bank_web/"]);
    assert_contains(&create(&operator, bypass).await, "--allow auth-target=bank_web shop");

    let allowed = routed("shop_web", &["a.test,forward-auth=http://sso_login"]);
    assert_eq!(create(&operator, allowed).await, "");
    assert!(stored::<Service>(&root, "sso_login").needs_ingress_network());
}

#[tokio::test]
async fn stack_diff_hides_password_hashes() {
    let (_, operator) = root_and_operator(&["shop"]).await;
    let user = format!("ann:{HASH}");
    let mut protected =
        with_labels("shop_web", &[("http.middlewares.a.basicauth.users", user.as_str())]);
    protected.routes = vec![parse(&format!("a.test,basic-auth-user={user}")).unwrap()];
    let [before, after] = [routed("shop_web", &[]), protected].map(|spec| StackManifest {
        services: vec![Service { spec: Some(spec), ..Service::default() }],
        ..StackManifest::default()
    });
    let count_hashes = |client: Option<&ApiClient>| {
        let changes =
            swarm_control::stack::diff::between_manifests(client, "shop", [&before, &after]);
        format!("{changes:?}").matches(HASH).count()
    };
    assert_eq!([count_hashes(None), count_hashes(operator.client.as_ref())], [2, 0]);
}

#[tokio::test]
async fn one_of_two_concurrent_stacks_gets_the_host() {
    let context = test_context().await;
    let (exact, wildcard) = tokio::join!(
        create(&context, routed("shop_web", &["A.apps.test./api"])),
        create(&context, routed("blog_web", &["*.apps.test"])),
    );
    assert_ne!(exact.is_empty(), wildcard.is_empty(), "{exact} {wildcard}");
    for name in ["shop_web", "blog_web"] {
        assert_contains(&format!("{exact}{wildcard}"), name);
    }
}

#[tokio::test]
async fn labels_are_translated_atomically_and_follow_shared_middleware() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    assert_eq!(create(&root, with_router("blog_web", "Host(`a.test`)", "auth")).await, "");
    assert_eq!(create(&root, with_router("wiki_web", "Host(`a.test`)", "")).await, "");
    assert_eq!(create(&operator, with_router("shop_web", "PathPrefix(`/`)", "")).await, "");
    assert_contains(&set_http(&root, traefik(true)).await.unwrap_err(), "wiki_web");
    assert!(routes_of(&root, "blog_web").is_empty());
    service::remove(&root, RemoveServiceRequest { service: "wiki_web".into() }).await.unwrap();
    set_http(&root, traefik(true)).await.unwrap();
    assert!(routes_of(&root, "shop_web").is_empty(), "an operator cannot match every host");
    let is_disabled = || routes_of(&root, "blog_web")[0].disabled_reason().is_some();
    assert!(is_disabled());
    assert_contains(
        &route_status::problems::Routes.problems(&root.store.view(), UnixTime::EPOCH)[0].cause,
        "disabled",
    );

    let users = format!("ann:{HASH}");
    let definition = [("http.middlewares.auth.basicauth.users", users.as_str())];
    assert_eq!(create(&operator, with_labels("shop_auth", &definition)).await, "");
    assert!(is_disabled(), "an operator's middleware applies only to its stack");
    assert_eq!(create(&root, with_labels("auth", &definition)).await, "");
    assert!(!is_disabled());
    let mut listed = service::list(&operator, ListServicesRequest::default()).await.unwrap();
    redact::response(&mut listed, operator.client.as_ref());
    let encoded = prost::Message::encode_to_vec(&listed);
    assert!(!String::from_utf8_lossy(&encoded).contains(HASH));
    set_http(&root, traefik(false)).await.unwrap();
    assert!(routes_of(&root, "blog_web").is_empty());
}

#[tokio::test]
async fn labels_are_not_served_until_an_admin_waives_the_configuration_file() {
    let proxy = |labels: &[(&str, &str)]| {
        let mut spec = routed("edge", &[]);
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        spec.annotations.as_mut().unwrap().labels.extend(labels);
        spec.task.as_mut().unwrap().container.as_mut().unwrap().image = "traefik:v3".into();
        let ports = vec![PortConfig { published: 80, target: 80, ..Default::default() }];
        ServiceSpec { endpoint: Some(EndpointSpec { ports, ..Default::default() }), ..spec }
    };
    let root = test_context().await;
    assert_eq!(create(&root, proxy(&[])).await, "");
    assert_eq!(create(&root, with_router("blog_web", "Host(`a.test`)", "")).await, "");
    assert_contains(&set_http(&root, traefik(true)).await.unwrap_err(), "would become public");

    service::remove(&root, RemoveServiceRequest { service: "edge".into() }).await.unwrap();
    set_http(&root, traefik(true)).await.unwrap();
    assert_contains(&create(&root, proxy(&[])).await, "would become public");
    assert_eq!(create(&root, proxy(&[("swarm.traefik-config-file", "ignore")])).await, "");
    assert_eq!(routes_of(&root, "blog_web").len(), 1);
}

#[tokio::test]
async fn open_route_does_not_replace_a_protected_router() {
    let root = test_context().await;
    set_http(&root, traefik(true)).await.unwrap();
    let converted = |routes: &[&str]| {
        let routes = routes.iter().map(|text| parse(text).unwrap()).collect();
        let spec = ServiceSpec { routes, ..with_router("shop_web", "Host(`a.test`)", "auth") };
        shop_with(|stack| stack.services = vec![declare(spec)])
    };
    deploy(&root, converted(&[])).await.unwrap();
    assert_contains(&deploy(&root, converted(&["a.test"])).await.unwrap_err(), "restrict access");
    deploy(&root, converted(&["a.test,allow=10.0.0.0/8"])).await.unwrap();
}

#[tokio::test]
async fn only_an_empty_list_reports_ignored_labels() {
    let context = test_context().await;
    let hints = async || {
        let response = route_status::list(&context, ListRoutesRequest::default()).await.unwrap();
        response.warnings
    };
    assert_eq!(create(&context, routed("plain", &[])).await, "");
    assert!(hints().await.is_empty());
    assert_eq!(create(&context, with_router("blog_web", "Host(`a.test`)", "")).await, "");
    assert_contains(&hints().await[0], "--traefik-labels");
    assert_eq!(create(&context, routed("web", &["b.test"])).await, "");
    assert!(hints().await.is_empty());
}

#[tokio::test]
async fn settings_and_lists_report_each_warning_once() {
    let context = test_context().await;
    assert_eq!(create(&context, with_router("blog_web", "Host(`a.test`)", "missing")).await, "");

    let mut spec = context.store.view().cluster().unwrap().spec.clone().unwrap();
    spec.http = Some(HttpSettings { constraints: vec!["node.id==none".into()], ..traefik(true) });
    let request = UpdateClusterRequest { spec: Some(spec), ..Default::default() };
    let updated = cluster::update(&context, request).await.unwrap();
    let listed = route_status::list(&context, ListRoutesRequest::default()).await.unwrap();

    let reason = routes_of(&context, "blog_web")[0].disabled_reason().unwrap().to_owned();
    for warnings in [&updated.warnings, &listed.warnings, &listed.routes[0].warnings] {
        for expected in [reason.as_str(), "no node matches"] {
            assert_eq!(warnings.concat().matches(expected).count(), 1, "{warnings:?}");
        }
    }

    let request = ListRoutesRequest { service_ids: vec!["other".into()], ..Default::default() };
    let other = route_status::list(&context, request).await.unwrap();
    assert!(other.routes.is_empty() && other.warnings.is_empty());
}

#[tokio::test]
async fn warns_about_a_domain_that_no_node_serves() {
    let context = test_context().await;
    let entry = swarm_api::DomainConstraint {
        domain: "bank.test".into(),
        constraint: "node.id==none".into(),
    };
    let mut spec = context.store.view().cluster().unwrap().spec.clone().unwrap();
    spec.http = Some(HttpSettings { domain_constraints: vec![entry], ..HttpSettings::default() });

    let request = UpdateClusterRequest { spec: Some(spec), ..Default::default() };
    let warnings = cluster::update(&context, request).await.unwrap().warnings;
    assert!(warnings.concat().contains("constraints of bank.test"), "{warnings:?}");
}

#[tokio::test]
async fn constraint_of_a_domain_cannot_depend_on_the_claims_of_workers() {
    let context = test_context().await;
    let entry = swarm_api::DomainConstraint {
        domain: "bank.test".into(),
        constraint: "engine.labels.zone==safe".into(),
    };
    let mut spec = context.store.view().cluster().unwrap().spec.clone().unwrap();
    spec.http = Some(HttpSettings { domain_constraints: vec![entry], ..HttpSettings::default() });

    let request = UpdateClusterRequest { spec: Some(spec), ..Default::default() };
    let error = cluster::update(&context, request).await.unwrap_err();
    assert!(error.to_string().contains("each worker reports that attribute"), "{error}");
}

#[tokio::test]
async fn restricted_stack_cannot_route_the_host_of_the_web_ui() {
    let (root, operator) = root_and_operator(&["shop"]).await;
    let enable_ui = async |host: &str| {
        let settings = RemoteAccess { ui_port: 8443, ui_host: host.into(), ..Default::default() };
        let spec = root.store.view().cluster().unwrap().spec.clone().unwrap();
        let spec = Some(ClusterSpec { remote_access: Some(settings), ..spec });
        let request = UpdateClusterRequest { spec, ..Default::default() };
        cluster::update(&root, request).await.map(drop).map_err(|error| error.to_string())
    };

    assert_eq!(create(&operator, routed("shop_web", &["shop.test"])).await, "");
    assert_contains(&enable_ui("shop.test").await.unwrap_err(), "hostname of the web UI");

    enable_ui("ui.ops.test").await.unwrap();
    for route in ["ui.ops.test/login", "*.ops.test"] {
        let error = create(&operator, routed("shop_evil", &[route])).await;
        assert_contains(&error, "hostname of the web UI");
    }
    assert_eq!(create(&root, routed("docs", &["ui.ops.test"])).await, "");
}

#[tokio::test]
async fn new_sign_in_needs_the_web_ui_and_an_existing_one_is_reported() {
    let context = test_context().await;
    let set_ui_port = async |ui_port: u32| {
        let mut cluster = context.store.view().cluster().unwrap().clone();
        let access = RemoteAccess { ui_host: "ui.test".into(), ui_port, ..Default::default() };
        cluster.spec.get_or_insert_default().remote_access = Some(access);
        context.store.transact(UnixTime::EPOCH, |tx| tx.update(cluster.clone())).await.unwrap();
    };
    let site = |option: &str| routed("web", &[&format!("a.test,{option}")]);
    assert_contains(&create(&context, site("sign-in=true")).await, "swarmctl ui enable");

    set_ui_port(8443).await;
    assert_contains(&create(&context, site("sign-in-group=staff")).await, "swarmctl sso set");
    assert_eq!(create(&context, site("sign-in=true")).await, "");

    set_ui_port(0).await;
    let change =
        update_request(&stored::<Service>(&context, "web"), site("sign-in=true,compress=true"));
    service::update(&context, change).await.unwrap();
    let listed = route_status::list(&context, ListRoutesRequest::default()).await.unwrap();
    assert_eq!(listed.routes[0].state(), RouteState::Disabled);
}
