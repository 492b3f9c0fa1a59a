//! Admission of canary releases, and requests that change one in progress.

use super::*;

fn canary_spec(image: &str, replicas: u64) -> ServiceSpec {
    let mut spec = spec("web");
    spec.task.as_mut().unwrap().container.as_mut().unwrap().image = image.into();
    spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));
    spec.routes = vec![swarm_spec::route::parse("web.example.com:80").unwrap()];
    spec.canary = Some(CanaryConfig::default());
    spec
}

async fn update(context: &ControlContext, spec: ServiceSpec) -> (Service, Vec<String>) {
    let stored = context.store.view().resolve::<Service>("web").unwrap().clone();
    let response = service::update(context, update_request(&stored, spec)).await.unwrap();
    (response.service.unwrap(), response.warnings)
}

fn image(spec: Option<&ServiceSpec>) -> &str {
    &spec.unwrap().container().unwrap().image
}

#[tokio::test]
async fn stable_spec_remains_the_rollback_target() {
    let context = test_context().await;
    let created = create_service(&context, canary_spec("app:1", 2)).await.unwrap();
    assert_eq!(created.canary_config(), Some(&CanaryConfig::standard()));
    assert_eq!(update(&context, canary_spec("app:1", 3)).await.0.canary, None);
    let (first, _) = update(&context, canary_spec("app:2", 3)).await;
    let split = swarm_api::service::canary::traffic_split(&first).unwrap();
    assert_eq!((split.spec_version, split.percent), (first.spec_version, 0));
    let (scaled, _) = update(&context, canary_spec("app:2", 5)).await;
    assert_eq!(scaled.canary, first.canary);
    let (second, _) = update(&context, canary_spec("app:3", 5)).await;
    assert_eq!(second.canary.as_ref().unwrap().spec_version, second.spec_version);
    assert_eq!(second.previous_spec_version, created.spec_version);

    let promote = |spec_version| {
        let request = PromoteServiceRequest { service: "web".into(), spec_version };
        crate::canary::handlers::promote(&context, request)
    };
    let error = promote(Some(first.spec_version)).await.unwrap_err().to_string();
    assert!(error.contains("another version is under test"), "{error}");
    let request = update_request(&second, ServiceSpec::default());
    let response = service::update(&context, UpdateServiceRequest { rollback: true, ..request });
    let restored = response.await.unwrap().service.unwrap();
    assert_eq!((image(restored.spec.as_ref()), restored.replicas()), ("app:1", Some(5)));
    let error = promote(None).await.unwrap_err().to_string();
    assert!(error.contains("has no canary release in progress"), "{error}");
}

#[tokio::test]
async fn update_without_a_version_to_compare_starts_no_release() {
    let context = test_context().await;
    create_service(&context, spec("web")).await.unwrap();
    let (service, warnings) = update(&context, canary_spec("app:1", 1)).await;
    assert!(service.canary.is_none());
    assert!(warnings.concat().contains("the previous version had no route"), "{warnings:?}");
    let mut forced = canary_spec("app:1", 1);
    forced.task.as_mut().unwrap().force_update = 1;
    assert!(update(&context, forced).await.0.canary.is_none());
    assert!(update(&context, canary_spec("app:2", 1)).await.0.canary.is_some());
    assert!(update(&context, canary_spec("app:1", 1)).await.0.canary.is_none());
    assert!(update(&context, canary_spec("app:2", 0)).await.0.canary.is_none());
}

#[tokio::test]
async fn rejects_routes_that_cannot_be_compared() {
    let context = test_context().await;
    let unrouted = ServiceSpec { routes: Vec::new(), ..canary_spec("app:1", 1) };
    let mut passthrough = canary_spec("app:1", 1);
    passthrough.routes[0].set_protocol(BackendProtocol::TlsPassthrough);
    passthrough.routes[0].set_scheme(RouteScheme::Https);
    for spec in [unrouted, passthrough] {
        let error = create_service(&context, spec).await.unwrap_err().to_string();
        assert!(error.contains("requires a route that is not a TLS passthrough"), "{error}");
    }
    let created = create_service(&context, canary_spec("app:1", 1)).await.unwrap();
    let mut moved = canary_spec("app:2", 1);
    moved.routes[0].port = 81;
    let error = service::update(&context, update_request(&created, moved)).await.unwrap_err();
    assert!(error.to_string().contains("must listen on the port of the route"), "{error}");
}

#[tokio::test]
async fn update_of_a_sleeping_service_warns_and_starts_no_release() {
    let context = test_context().await;
    let autoscale = Some(Autoscale { min: 0, max: 1, ..Autoscale::default() });
    let sleeping = |image| ServiceSpec { autoscale, ..canary_spec(image, 0) };
    create_service(&context, ServiceSpec { autoscale, ..canary_spec("app:1", 1) }).await.unwrap();
    assert!(update(&context, sleeping("app:1")).await.0.is_sleeping());
    let (service, warnings) = update(&context, sleeping("app:2")).await;
    assert!(service.canary.is_none());
    assert!(warnings.concat().contains("the service is sleeping"), "{warnings:?}");
}
