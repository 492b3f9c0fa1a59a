//! Reconciliation of the cluster registry and the caches.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_ca::http::parse_certificate;

use super::*;
use crate::deployment::{cache, controller};

const DAY: Duration = Duration::from_secs(24 * 3600);

fn options(port: u32) -> Option<RegistryServiceOptions> {
    let image = "registry:2".to_owned();
    Some(RegistryServiceOptions { image, replicas: 1, port, ..Default::default() })
}

async fn create(context: &ControlContext, names: &[&str]) -> Result<String, ApiError> {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    let request = CreateRegistryRequest { options: options(5000), names };
    Ok(deployment::create(context, request).await?.service_id)
}

async fn create_cache(
    context: &ControlContext,
    upstream: &str,
    url: &str,
    port: u32,
) -> Result<String, ApiError> {
    let (upstream, url, options) = (upstream.to_owned(), url.to_owned(), options(port));
    let request = CreateRegistryCacheRequest { options, upstream, url, ..Default::default() };
    Ok(cache::create(context, request).await?.service_id)
}

async fn reconcile(context: &ControlContext) {
    controller::reconcile(context, "registry").await.unwrap();
}

async fn write(
    context: &ControlContext,
    change: impl FnMut(&mut Transaction) -> Result<(), StoreError> + Send,
) {
    context.store.transact(UnixTime::EPOCH, change).await.unwrap();
}

async fn add_manager(context: &ControlContext, hostname: &str) {
    let mut node = Node {
        id: hostname.into(),
        description: Some(NodeDescription { hostname: hostname.into(), ..Default::default() }),
        ..Node::default()
    };
    node.set_role(NodeRole::Manager);
    write(context, |tx| tx.create(node.clone())).await;
}

/// Changes the registry's service as an admin or the orchestrator would.
async fn edit_service(context: &ControlContext, edit: fn(&mut Service)) {
    let mut service = context.store.view().resolve::<Service>("registry").unwrap().clone();
    edit(&mut service);
    write(context, |tx| tx.update(service.clone())).await;
}

fn stored(context: &ControlContext) -> ClusterRegistry {
    context.store.view().cluster().unwrap().registry.clone().unwrap()
}

fn spec(context: &ControlContext) -> ServiceSpec {
    context.store.view().resolve::<Service>("registry").unwrap().spec.clone().unwrap()
}

fn secret_names(context: &ControlContext) -> Vec<String> {
    let view = context.store.view();
    let mut names: Vec<String> = view.all::<Secret>().map(|s| s.name().to_owned()).collect();
    names.sort();
    names
}

/// Returns the certificate that new tasks of the registry receive.
fn served(context: &ControlContext) -> IssuedCertificate {
    let (view, spec) = (context.store.view(), spec(context));
    let mut secrets = spec.container().unwrap().secrets.iter();
    let secret = secrets.find(|s| s.file.as_ref().unwrap().name == "registry.pem").unwrap();
    let data = &view.get::<Secret>(secret.secret_id()).unwrap().spec.as_ref().unwrap().data;
    parse_certificate(data, data).unwrap()
}

/// Adds a running task with the current spec of the registry.
async fn start_task(context: &ControlContext) {
    let service_id = context.store.view().resolve::<Service>("registry").unwrap().id.clone();
    let spec = spec(context).task.map(Into::into);
    let task = Task { id: "t1".into(), service_id, spec, ..Task::default() };
    write(context, |tx| tx.create(task.clone())).await;
}

#[tokio::test]
async fn certificate_follows_managers_under_same_ca() {
    let context = test_context().await;
    add_manager(&context, "m1").await;
    create(&context, &["Registry.example", "FD00:0::1"]).await.unwrap();
    let (first, version) = (stored(&context), context.store.view().version());
    reconcile(&context).await;
    assert_eq!(context.store.view().version(), version, "an unchanged registry causes no write");

    start_task(&context).await;
    add_manager(&context, "m2").await;
    reconcile(&context).await;
    let names = ["localhost", "127.0.0.1", "registry.example", "fd00::1", "m1", "m2"];
    assert_eq!(served(&context).names, names);
    assert_eq!(stored(&context).hosts.last().unwrap(), "m2:5000");
    assert_eq!(stored(&context).certificate_pem, first.certificate_pem);
    assert_eq!(stored(&context).auth, first.auth);
    assert_eq!(secret_names(&context).len(), 4, "the running task keeps its certificate");
    write(&context, |tx| tx.remove::<Task>(Id::new("t1"))).await;
    reconcile(&context).await;
    assert_eq!(secret_names(&context), ["registry.pem-2", "registry.users", "registry.yml"]);
}

#[tokio::test]
async fn keeps_name_of_former_manager_only_while_in_use() {
    let context = test_context().await;
    for name in ["m1", "m2", "m3"] {
        add_manager(&context, name).await;
    }
    create(&context, &[]).await.unwrap();
    let container = Some(ContainerSpec { image: "m1:5000/web:1".into(), ..Default::default() });
    let task = Some(TaskSpec { container, ..TaskSpec::default() });
    let spec = Some(ServiceSpec { annotations: annotations("web"), task, ..Default::default() });
    let mut cluster = context.store.view().cluster().unwrap().clone();
    let rule = TrustRule { prefix: "m2:5000/prod".into(), ..TrustRule::default() };
    cluster.trust_policy.get_or_insert_default().rules.push(rule);
    write(&context, |tx| {
        tx.create(Service { id: "web".into(), spec: spec.clone(), ..Service::default() })?;
        tx.update(cluster.clone())?;
        ["m1", "m2", "m3"].into_iter().try_for_each(|id| tx.remove::<Node>(Id::new(id)))
    })
    .await;
    reconcile(&context).await;
    assert_eq!(stored(&context).hosts[2..], ["m1:5000", "m2:5000"]);
    write(&context, |tx| tx.remove::<Service>(Id::new("web"))).await;
    reconcile(&context).await;
    assert_eq!(served(&context).names, ["localhost", "127.0.0.1", "m2"]);
}

#[tokio::test]
async fn renews_certificate_before_expiry() {
    let mut context = test_context().await;
    create(&context, &[]).await.unwrap();

    // The renewal replaces the tasks, which this rule would forbid for any other service.
    let mut cluster = context.store.view().cluster().unwrap().clone();
    let rule = TrustRule { prefix: "*".into(), deny: true, ..TrustRule::default() };
    cluster.trust_policy.get_or_insert_default().rules.push(rule);
    write(&context, |tx| tx.update(cluster.clone())).await;

    let (start, first, registry) =
        (context.clock.system_time(), served(&context), stored(&context));
    for (days, is_renewed) in [(480, false), (490, true)] {
        context.clock = Clock::new(move || start + days * DAY);
        reconcile(&context).await;
        assert_eq!(served(&context).serial != first.serial, is_renewed, "day {days}");
    }
    assert_eq!(stored(&context).certificate_expires_at, served(&context).not_after);
    assert_eq!(stored(&context).certificate_pem, registry.certificate_pem);
}

#[tokio::test]
async fn certificate_from_a_clock_that_is_ahead_is_valid_at_both_times() {
    let mut context = test_context().await;
    create(&context, &[]).await.unwrap();

    let now = context.clock.now();
    let time = std::sync::Arc::new(parking_lot::Mutex::new(now));
    let source = time.clone();
    context.clock = Clock::with_steps(move || (*source.lock()).into());

    *time.lock() = now + DAY * 900;
    reconcile(&context).await;
    let extended = served(&context);
    assert!(extended.valid_from() < now && extended.expires_at() > now + DAY * 900);

    reconcile(&context).await;
    assert_eq!(served(&context).serial, extended.serial, "it is not due again");

    *time.lock() = now;
    reconcile(&context).await;
    assert!(served(&context).expires_at() < now + DAY * 731, "the corrected clock replaces it");
}

#[tokio::test]
async fn restores_service_and_secrets_with_changes_of_admin() {
    let context = test_context().await;
    let id = create(&context, &[]).await.unwrap();
    edit_service(&context, |service| {
        let spec = service.spec.as_mut().unwrap();
        spec.endpoint = None;
        let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
        container.env.push("A=1".into());
        container.secrets.pop();
    })
    .await;
    reconcile(&context).await;
    service::remove(&context, RemoveServiceRequest { service: id }).await.unwrap();
    for secret in secret_names(&context) {
        secret::remove(&context, RemoveSecretRequest { secret, may_remove_stack: false })
            .await
            .unwrap();
    }
    reconcile(&context).await;
    let spec = spec(&context);
    assert_eq!(spec.container().unwrap().env, ["A=1"]);
    assert_eq!((spec.container().unwrap().secrets.len(), spec.ports()[0].published), (3, 5000));

    deployment::remove(&context, RemoveRegistryRequest {}).await.unwrap();
    reconcile(&context).await;
    assert_eq!(context.store.view().all::<Service>().count() + secret_names(&context).len(), 0);
}

#[tokio::test]
async fn stores_single_registry_and_redacts_password() {
    let context = test_context().await;
    create(&context, &[]).await.unwrap();

    let response = deployment::get(&context, GetRegistryRequest {}).await.unwrap();
    assert!(!response.registry.unwrap().auth.unwrap().password.is_empty());
    let cluster = cluster::get(&context, GetClusterRequest {}).await.unwrap().cluster.unwrap();
    assert!(cluster.registry.unwrap().auth.unwrap().password.is_empty());

    let error = create(&context, &[]).await.unwrap_err().to_string();
    assert!(error.contains("already has a registry at localhost:5000"), "{error}");

    deployment::remove(&context, RemoveRegistryRequest {}).await.unwrap();
    create(&context, &[]).await.unwrap();
}

#[tokio::test]
async fn failed_creation_leaves_nothing() {
    let context = test_context().await;
    create_cache(&context, "docker.io", "", 5000).await.unwrap();
    let secrets = secret_names(&context);
    for (names, expected) in [(&[][..], "5000"), (&["a:1"], "invalid registry hostname")] {
        let error = create(&context, names).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(secret_names(&context), secrets);
    assert_eq!(context.store.view().cluster().unwrap().registry, None);
}

#[tokio::test]
async fn caches_are_validated_redacted_and_removed_independently() {
    let context = test_context().await;
    create(&context, &[]).await.unwrap();
    create_cache(&context, "docker.io", "", 5001).await.unwrap();
    for (upstream, url, expected) in [
        ("docker.io", "", "already exists"),
        ("localhost:5000", "", "is the cluster registry"),
        ("library", "", "invalid registry"),
        ("ghcr.io", "https://user:hidden@ghcr.io", "invalid URL"),
        ("ghcr.io", "https://a\"}", "invalid URL"),
    ] {
        let error = create_cache(&context, upstream, url, 5002).await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
    }
    let cluster = cluster::get(&context, GetClusterRequest {}).await.unwrap().cluster.unwrap();
    let hub = &cluster.registry_caches[0];
    assert_eq!(hub.url, "https://registry-1.docker.io");
    assert!(hub.auth.as_ref().unwrap().password.is_empty() && cluster.keys.is_none());

    deployment::remove(&context, RemoveRegistryRequest {}).await.unwrap();
    let expected = ["pem", "users", "yml"].map(|suffix| format!("{}.{suffix}", hub.service));
    assert_eq!(secret_names(&context), expected);
    let request = RemoveRegistryCacheRequest { upstream: "docker.io".into() };
    cache::remove(&context, request.clone()).await.unwrap();
    assert_eq!(context.store.view().all::<Service>().count() + secret_names(&context).len(), 0);
    assert!(matches!(cache::remove(&context, request).await, Err(ApiError::NotFound(_))));
}
