//! Volume credentials in specs, and the total size of a task's files.

use swarm_api::object::Stored;
use swarm_spec::volume_credentials;

use super::*;
use crate::redact;

const CREDENTIALS: &str = "username=u,password=hunter2";

fn container_mut(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.as_mut().unwrap().container.as_mut().unwrap()
}

fn spec_with_cifs_volume(name: &str) -> ServiceSpec {
    let options = [("type", "cifs"), ("device", "//server/share"), ("o", CREDENTIALS)];
    let mut spec = spec(name);
    container_mut(&mut spec).mounts.push(Mount {
        r#type: mount::Type::Volume.into(),
        source: "share".into(),
        target: "/share".into(),
        volume_driver_opts: options.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        ..Mount::default()
    });
    spec
}

fn client(role: ClientRole) -> ApiClient {
    ApiClient { role: role.into(), ..ApiClient::default() }
}

#[tokio::test]
async fn only_admins_can_read_volume_credentials() {
    let context = test_context().await;
    let created = create_service(&context, spec_with_cifs_volume("web")).await.unwrap();
    let mut changed = spec_with_cifs_volume("web");
    container_mut(&mut changed).image = "nginx:2".into();
    let service =
        service::update(&context, update_request(&created, changed)).await.unwrap().service;
    let task = Task { spec: spec_with_cifs_volume("web").task.map(Into::into), ..Task::default() };
    for role in [ClientRole::Viewer, ClientRole::Operator, ClientRole::Admin] {
        let (service, tasks) = (service.clone(), vec![task.clone()]);
        let objects = [service.clone().unwrap().into_object(), task.clone().into_object()];
        let events = objects.map(|object| redact::object(&object, Some(&client(role))));
        let mut response = ExplainPlacementResponse { service, tasks, ..Default::default() };
        redact::response(&mut response, Some(&client(role)));
        for output in [format!("{response:?}"), format!("{events:?}")] {
            assert_eq!(output.contains("hunter2"), role == ClientRole::Admin, "{output}");
        }
    }
}

#[tokio::test]
async fn restores_redacted_credentials_only_for_same_mount() {
    let context = test_context().await;
    let mut service = create_service(&context, spec_with_cifs_volume("web")).await.unwrap();
    volume_credentials::redact_service(&mut service);
    let redacted = service.spec.clone().unwrap();

    let mut redirected = redacted.clone();
    let options = &mut container_mut(&mut redirected).mounts[0].volume_driver_opts;
    options.insert("device".into(), "//attacker/share".into());
    let error = service::update(&context, update_request(&service, redirected)).await.unwrap_err();
    assert!(error.to_string().contains("contain <redacted>"), "{error}");
    let copy = ServiceSpec { annotations: annotations("copy"), ..redacted.clone() };
    let error = create_service(&context, copy).await.unwrap_err();
    assert!(error.to_string().contains("contain <redacted>"), "{error}");

    let updated = service::update(&context, update_request(&service, redacted)).await.unwrap();
    let mut stored = updated.service.unwrap().spec.unwrap();
    assert_eq!(container_mut(&mut stored).mounts[0].volume_driver_opts["o"], CREDENTIALS);
}

#[tokio::test]
async fn rejects_excessive_total_config_size() {
    let context = test_context().await;
    let data = vec![b'x'; 1_000_000];
    let large = ConfigSpec { annotations: annotations("large"), data, ..ConfigSpec::default() };
    config::create(&context, CreateConfigRequest { spec: Some(large) }).await.unwrap();
    let with_references = |name: &str, count: usize| {
        let reference = |index| ConfigReference {
            config_name: "large".into(),
            file: Some(FileTarget { name: format!("/c{index}"), ..FileTarget::default() }),
            ..ConfigReference::default()
        };
        let mut spec = spec(name);
        container_mut(&mut spec).configs = (0..count).map(reference).collect();
        spec
    };
    create_service(&context, with_references("few", 16)).await.unwrap();
    let error =
        create_service(&context, with_references("many", 1000)).await.unwrap_err().to_string();
    assert!(error.contains("secrets and configs total 1000000000 bytes"), "{error}");
}
